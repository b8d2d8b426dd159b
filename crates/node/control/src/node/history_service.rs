//! A node's side of moves that share files, and of [erasures](crate::erasure). It is served on the RPC port.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rivermark_commands::command::Erase;
use rivermark_commands::{Blobs, Command, Outcome, Rejection, Tiered};
use rivermark_raft::Caller;
use rivermark_raft::{EraseError, ReadColdError, Replica, check_upgrade_window, offload};
use rivermark_server::cluster::shards::Shards;
use rivermark_shards::link::peer::check_hello;
use rivermark_stream::Machine;
use rivermark_stream::erasure::{self, Remains};
use rivermark_types::{GroupName, ShardId, StreamKey};
use rivermark_wire::peer as wire;
use rivermark_wire::peer::history_server::History;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Request, Response, Status};

use crate::health::monitor::HealthMonitor;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Routers fetch their outcomes within moments, and a client whose outcome is erased first gets an error instead.
const OUTCOMES_KEPT_FOR: Duration = Duration::from_secs(2);
/// What one log entry may rewrite.
const BLOCKS_PER_STEP: usize = 1024;
/// More than a century would overflow the deadline.
const TIMEOUT_MS_MAX: u64 = 1000 * u32::MAX as u64;

type Reply<T> = Result<Response<T>, Status>;

pub struct HistoryService {
    pub health_monitor: Arc<HealthMonitor>,
    pub shards: Arc<Shards>,
}

// A large future inside `async_trait` takes the compiler many seconds to prove `Send`, so the bodies are ordinary methods.
#[tonic::async_trait]
impl History for HistoryService {
    async fn link_stream(
        &self,
        request: Request<wire::LinkStreamRequest>,
    ) -> Reply<wire::LinkStreamResponse> {
        self.serve_link_stream(request).await
    }

    async fn erase_shard(
        &self,
        request: Request<wire::EraseShardRequest>,
    ) -> Reply<wire::EraseShardResponse> {
        self.serve_erase_shard(request).await
    }

    async fn erase_files(
        &self,
        request: Request<wire::EraseFilesRequest>,
    ) -> Reply<wire::EraseFilesResponse> {
        self.serve_erase_files(request).await
    }
}

impl HistoryService {
    fn serve_link_stream(
        &self,
        request: Request<wire::LinkStreamRequest>,
    ) -> BoxFuture<'_, Reply<wire::LinkStreamResponse>> {
        Box::pin(async move {
            let wire::LinkStreamRequest { hello, sender, receiver, attempt } = request.into_inner();
            self.check(hello)?;
            let is_linked = self.replica(receiver)?.link_provisional(ShardId::new(sender), attempt).await;
            Ok(Response::new(wire::LinkStreamResponse { is_linked }))
        })
    }

    fn serve_erase_shard(
        &self,
        request: Request<wire::EraseShardRequest>,
    ) -> BoxFuture<'_, Reply<wire::EraseShardResponse>> {
        Box::pin(async move {
            let caller = Caller::of(&request);
            let wire::EraseShardRequest { hello, shard, timeout_ms } = request.into_inner();
            self.check(hello)?;
            let replica = self.replica(shard)?;
            let mut erasure = ShardErasure { replica: &replica, shards: &self.shards, awaited: "its log" };
            check_upgrade_window(&self.shards.topology()).map_err(Status::failed_precondition)?;
            let event = caller.audit("erase-deleted", &format!("shard {shard}"));
            let erased = timeout_at(deadline_after(timeout_ms), erasure.run()).await;
            let late = |_| Status::deadline_exceeded(format!("it still waits for {}", erasure.awaited));
            let erased = erased.map_err(late).flatten();
            event.finish(erased.as_ref().err().map(Status::message));
            erased.map(Response::new)
        })
    }

    fn serve_erase_files(
        &self,
        request: Request<wire::EraseFilesRequest>,
    ) -> BoxFuture<'_, Reply<wire::EraseFilesResponse>> {
        Box::pin(async move {
            let wire::EraseFilesRequest { hello, applied, last_attach, timeout_ms } = request.into_inner();
            self.check(hello)?;
            let raft = &self.health_monitor.cluster.raft;
            let applied = applied.into_iter().map(|(shard, index)| (ShardId::new(shard), index)).collect();
            let kept =
                raft.erase_files(applied, deadline_after(timeout_ms)).await.map_err(|error| match error {
                    EraseError::Stopped(_) => Status::aborted(error.to_string()),
                    EraseError::TimedOut(_) => Status::deadline_exceeded(error.to_string()),
                    EraseError::DiskFull
                    | EraseError::NoRoom(_)
                    | EraseError::Damaged(..)
                    | EraseError::Failed(_) => Status::failed_precondition(error.to_string()),
                })?;
            for replica in raft.replicas() {
                let shard = replica.shard();
                let own = replica.with_machine(<Machine as Tiered>::last_attach);
                if last_attach.get(&shard.get()).is_some_and(|erased| *erased != own) {
                    return Err(Status::aborted(format!(
                        "shard {shard} has taken over files of another shard"
                    )));
                }
            }
            let kept_files =
                kept.into_iter().map(|path| std::path::absolute(&path).unwrap_or(path).display().to_string());
            Ok(Response::new(wire::EraseFilesResponse { kept_files: kept_files.collect() }))
        })
    }

    fn check(&self, hello: Option<wire::Hello>) -> Result<(), Status> {
        let cluster = &self.health_monitor.cluster;
        check_hello(&hello.unwrap_or_default(), cluster.id(), cluster.topology().cluster_id())
    }

    fn replica(&self, shard: u32) -> Result<Arc<Replica>, Status> {
        let replica = self.health_monitor.cluster.raft.replica(ShardId::new(shard));
        replica.ok_or_else(|| Status::unavailable(format!("it has no replica of shard {shard}")))
    }
}

fn deadline_after(timeout_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(timeout_ms.min(TIMEOUT_MS_MAX))
}

/// The leader's part of an erasure.
struct ShardErasure<'a> {
    replica: &'a Replica,
    shards: &'a Shards,
    /// For people.
    awaited: &'static str,
}

impl ShardErasure<'_> {
    async fn run(&mut self) -> Result<wire::EraseShardResponse, Status> {
        self.read_barrier().await?;
        // From here on, deleted values are overwritten at once.
        self.propose(Erase::default()).await?;
        let began = Instant::now();
        let last_attach = self.replica.with_machine(<Machine as Tiered>::last_attach);
        // First, because a job may become a dead letter behind the scan.
        let machine = self.replica.with_machine(Machine::clone);
        let jobs = offload(move || erasure::kept_jobs(&machine))
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let remains = self.await_messages().await;
        // A stream may be renamed between its block being found and being erased.
        let letters = loop {
            if let Some(letters) = self.erase_blocks().await? {
                break letters;
            }
        };
        self.await_messages().await;
        self.awaited = "its log";
        if remains.outcomes != Erase::default() {
            tokio::time::sleep_until(began + OUTCOMES_KEPT_FOR).await;
        }
        self.propose(remains.outcomes).await?;
        Ok(to_wire(last_attach, &jobs, &letters))
    }

    /// Returns what the shard held for others, once the messages among it are delivered.
    async fn await_messages(&mut self) -> Remains {
        self.awaited = "a move, a transaction or a migration to end";
        let remains = self.replica.with_machine(erasure::remains);
        while self.replica.with_machine(|machine: &Machine| erasure::is_still_sending(machine, &remains)) {
            sleep(POLL_INTERVAL).await;
        }
        remains
    }

    /// Reads all blocks. Returns how many dead letters each stream has, or `None` if any block had values of deleted entries.
    async fn erase_blocks(&mut self) -> Result<Option<BTreeMap<StreamKey, u64>>, Status> {
        self.awaited = "its entries to be read";
        let (mut machine, blobs) = self.replica.with_pinned(Machine::clone);
        let mut from = None;
        let mut letters = BTreeMap::new();
        let mut is_clean = true;
        loop {
            let scan = move |machine: &mut Machine, blobs: &dyn Blobs| {
                erasure::scan_for_erasure(machine, from.as_ref(), BLOCKS_PER_STEP, blobs)
            };
            let found;
            (machine, found) = blobs.read(machine, scan).await.map_err(|error| match error {
                ReadColdError::Lost(..) => damaged(),
                ReadColdError::Unavailable => Status::unavailable("it cannot read its history"),
            })?;
            for (key, count) in found.letters {
                *letters.entry(key).or_default() += count;
            }
            if !found.blocks.is_empty() {
                is_clean = false;
                self.propose(Erase { blocks: found.blocks, ..Erase::default() }).await?;
            }
            from = found.next;
            if from.is_none() {
                return Ok(is_clean.then_some(letters));
            }
        }
    }

    /// Returns once the machine shows it.
    async fn propose(&self, erase: Erase) -> Result<(), Status> {
        let outcome = self.shards.clients.propose(self.replica.shard(), Command::Erase(erase.into())).await;
        match outcome.map_err(|error| Status::unavailable(error.to_string()))? {
            Outcome::Done => self.read_barrier().await,
            Outcome::Rejected(Rejection::EntriesDamaged(..)) => Err(damaged()),
            other => Err(Status::unavailable(format!("it answered {other:?}"))),
        }
    }

    async fn read_barrier(&self) -> Result<(), Status> {
        self.replica.read_barrier().await.map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn damaged() -> Status {
    Status::failed_precondition(
        "it has entries that are damaged on every replica, and `rivermark cluster status` names them: restore or trim them, or \
         delete them with XDELDAMAGED",
    )
}

fn to_wire(
    last_attach: u64,
    jobs: &[(StreamKey, GroupName, u64)],
    letters: &BTreeMap<StreamKey, u64>,
) -> wire::EraseShardResponse {
    let copies = |key: &StreamKey, group: &[u8], count: &u64| wire::KeptCopies {
        database: key.database().get().into(),
        key: key.name().clone(),
        group: group.to_vec().into(),
        count: *count,
    };
    wire::EraseShardResponse {
        last_attach,
        jobs: jobs.iter().map(|(key, group, count)| copies(key, group.as_bytes(), count)).collect(),
        dead_letters: letters.iter().map(|(key, count)| copies(key, b"", count)).collect(),
    }
}
