//! A node's side of backups and restores. It is served on the RPC port, whose listener has authenticated the caller.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use rivermark_cluster::archive::{ArchiveChange, ArchiveProgress, ArchiveState};
use rivermark_cluster::{self as metadata, Topology};
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::{Load, Merge, MergeRefusal, MergeResult};
use rivermark_commands::point::PointError;
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_raft::Caller;
use rivermark_raft::RaftNode;
use rivermark_raft::check_upgrade_window;
use rivermark_standby::messages::{self, PointRequest};
use rivermark_stream::records_version;
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMMAND_BYTES_MAX, PEER_MESSAGE_BYTES_MAX};
use rivermark_types::{EntryId, ShardId, UnixMillis, versions};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::backup_server::{Backup, BackupServer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::access::{NoPoint, ShardAccess};
use crate::archive::inventory_from_wire;
use crate::export::{Export, ExportResult};
use crate::listing::{decoded, encoded};
use crate::point::{CANNOT_READ, STILL_MIGRATING, WRITE_PAUSE_MAX};
use crate::previous_release::steps;

/// An entry of the maximum size, plus space for the stream metadata in a load.
const LOAD_BYTES_MAX: usize = COMMAND_BYTES_MAX + BATCH_BYTES_TARGET / 2;
const PIECES_AHEAD: usize = 2;
const QUERIES_IN_FLIGHT: usize = 64;
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Reply<T> = Result<Response<T>, Status>;

pub struct Service {
    raft: Arc<RaftNode>,
    shards: Arc<dyn ShardAccess>,
}

pub fn service(raft: Arc<RaftNode>, shards: Arc<dyn ShardAccess>) -> BackupServer<Service> {
    BackupServer::new(Service { raft, shards }).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

impl Service {
    fn check_cluster(&self, cluster: &[u8]) -> Result<(), Status> {
        let topology = Arc::clone(&self.raft.topology().borrow());
        match topology.cluster_id() {
            Some(own) if own.to_be_bytes() == cluster => {
                check_upgrade_window(&topology).map_err(Status::unavailable)
            }
            _ => Err(Status::unavailable("the node does not belong to this cluster")),
        }
    }

    fn require(&self, version: u32) -> Result<(), Status> {
        if self.raft.topology().borrow().version() >= version {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this needs cluster version {version}: upgrade all nodes, and run `rivermark cluster finish-upgrade`"
        )))
    }

    async fn check_time(&self) -> Result<(), Status> {
        match self.shards.shard_ahead().await {
            None => Ok(()),
            Some(shard) => Err(Status::failed_precondition(format!(
                "the time of shard {shard} is ahead, so restored keys could expire at once: run `rivermark cluster reset-time` first"
            ))),
        }
    }

    async fn propose(&self, commands: impl Iterator<Item = Command>) -> Result<Vec<Outcome>, Status> {
        self.check_time().await?;
        let commands: Vec<_> = commands.collect();
        propose_in_order(&*self.shards, || Arc::clone(&self.raft.topology().borrow()), &commands).await
    }

    fn accept_point_request<T: WireValue>(&self, request: &wire::PointRequest) -> Result<T, Status> {
        self.check_cluster(&request.cluster)?;
        self.check_may_be_archived()?;
        messages::open(&request.sealed).ok_or_else(|| Status::data_loss("a request was damaged on its way"))
    }

    fn check_may_be_archived(&self) -> Result<(), Status> {
        if self.raft.topology().borrow().standby().is_read_only() {
            return Err(Status::failed_precondition(
                "the cluster is a standby, whose shards do not show one instant until it is promoted: archive its source",
            ));
        }
        Ok(())
    }

    fn accept_merges(&self, request: Request<wire::MergeRequest>) -> Result<Vec<Merge>, Status> {
        self.check_cluster(&request.get_ref().cluster)?;
        let merges: Vec<Merge> =
            request.get_ref().merges.iter().map(decoded).collect::<Result<_, _>>().map_err(invalid)?;
        self.require(merges.iter().map(Merge::version).fold(0, u32::max))?;
        Ok(merges)
    }
}

#[tonic::async_trait]
impl Backup for Service {
    type ExportStream = ReceiverStream<ExportResult>;

    async fn take_backup_point(
        &self,
        request: Request<wire::BackupPointRequest>,
    ) -> Reply<wire::BackupPoint> {
        self.check_cluster(&request.get_ref().cluster)?;
        if self.raft.topology().borrow().version() < versions::BACKUPS_FROM_POINTS {
            return Err(Status::unavailable("the node has outdated metadata"));
        }
        let point = self.shards.take_backup_point(request.into_inner()).await;
        point.map(Response::new).map_err(|failure| Status::unavailable(explain(failure)))
    }

    async fn export(&self, request: Request<Streaming<wire::ExportRequest>>) -> Reply<Self::ExportStream> {
        let caller = Caller::of(&request);
        let mut requests = request.into_inner();
        let first = requests
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the export request does not specify a shard"))?;
        self.check_cluster(&first.cluster)?;
        let shard = ShardId::new(first.shard);
        let (out, responses) = mpsc::channel(PIECES_AHEAD);
        let raft = Arc::clone(&self.raft);
        let shards = Arc::clone(&self.shards);
        let mut export = Export { raft: Arc::clone(&raft), shard, requests, out: out.clone() };
        let event = caller.audit("backup read", &format!("shard {shard}"));
        tokio::spawn(async move {
            let serve = async {
                let point = if first.point == 0 {
                    Box::pin(steps::capture(&mut export, &shards, &first)).await?
                } else {
                    export.claim(&shards, first.point).await?
                };
                export.run(point).await
            };
            let served = tokio::select! {
                biased;
                served = serve => served,
                // The lease and the pause end at once.
                () = out.closed() => Ok(()),
            };
            event.finish(served.as_ref().err().map(Status::message));
            if let Err(status) = served {
                // If this fails too, the caller is gone.
                drop(out.send(Err(status)).await);
            }
            end_at_stall(&raft, out).await;
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }

    async fn enable(&self, request: Request<wire::EnableRequest>) -> Reply<wire::EnableResponse> {
        self.check_cluster(&request.get_ref().cluster)?;
        Ok(Response::new(wire::EnableResponse {}))
    }

    async fn count(&self, request: Request<wire::CountRequest>) -> Reply<wire::CountResponse> {
        let wire::CountRequest { cluster, keys } = request.into_inner();
        self.check_cluster(&cluster)?;
        let keys: Vec<_> = keys.iter().map(decoded).collect::<Result<_, _>>().map_err(invalid)?;
        let query = if keys.is_empty() { Query::KeyCount(None) } else { Query::Exists(keys) };
        match self.shards.query(query).await.map_err(Status::unavailable)? {
            Outcome::Integer(count) => Ok(Response::new(wire::CountResponse { count: count.unsigned_abs() })),
            other => Err(unexpected(&other)),
        }
    }

    async fn load(&self, request: Request<wire::LoadRequest>) -> Reply<wire::LoadResponse> {
        let wire::LoadRequest { cluster, loads } = request.into_inner();
        self.check_cluster(&cluster)?;
        if loads.iter().any(|load| load.len() > LOAD_BYTES_MAX) {
            return Err(invalid(format!(
                "an entry or a member and the name of its key take more than {LOAD_BYTES_MAX} bytes"
            )));
        }
        let loads: Vec<Load> = loads.iter().map(decoded).collect::<Result<_, _>>().map_err(invalid)?;
        self.require(loads.iter().map(|load| records_version(&load.records)).fold(0, u32::max))?;
        let outcomes = self.propose(loads.into_iter().map(Command::Load)).await?;
        Ok(Response::new(wire::LoadResponse { held: outcomes.iter().map(held).collect::<Result<_, _>>()? }))
    }

    async fn prepare_merge(&self, request: Request<wire::MergeRequest>) -> Reply<wire::PrepareMergeResponse> {
        let merges = self.accept_merges(request)?;
        self.propose(merges.iter().map(|merge| Command::Delete(vec![merge.from.clone()]))).await?;
        let first_id = async |merge: Merge| {
            let start = EntryId::MIN;
            let end = EntryId::MAX;
            let direction = Direction::Forward;
            let first = XRange { key: merge.to, start, end, count: Some(1), direction };
            Ok::<_, Status>(encoded(&match self
                .shards
                .query(Query::XRange(first))
                .await
                .map_err(Status::unavailable)?
            {
                Outcome::Entries(entries) => entries.iter().next().map(|entry| entry.id),
                // The merge refuses a stream whose first entries are damaged.
                Outcome::Rejected(Rejection::EntriesDamaged(first, _)) => Some(first),
                Outcome::Rejected(Rejection::WrongType(_)) => None,
                other => return Err(unexpected(&other)),
            }))
        };
        let first_ids = stream::iter(merges).map(first_id).buffered(QUERIES_IN_FLIGHT).try_collect().await?;
        Ok(Response::new(wire::PrepareMergeResponse { first_ids }))
    }

    async fn merge(&self, request: Request<wire::MergeRequest>) -> Reply<wire::MergeResponse> {
        let caller = Caller::of(&request);
        let merges = self.accept_merges(request)?;
        let is_dry_run = merges.iter().all(|merge| merge.mode.is_dry_run());
        let event = caller.audit("restore merge", if is_dry_run { "dry run" } else { "" });
        let event = event.with_details(merges.iter().map(|merge| &merge.to.name()[..]));
        let outcomes = self.propose(merges.into_iter().map(|merge| Command::Merge(merge.into()))).await;
        event.finish(outcomes.as_ref().err().map(Status::message));
        let result = |outcome| match outcome {
            Outcome::Bytes(result) => Ok(result),
            Outcome::Rejected(Rejection::EntriesDamaged(..)) => {
                Ok(encoded(&MergeResult::Refused(MergeRefusal::Suspended)))
            }
            other if other.is_deferred() => Err(Status::unavailable("a stream is moving between shards")),
            other => Err(unexpected(&other)),
        };
        let results = outcomes?.into_iter().map(result).collect::<Result<_, _>>()?;
        Ok(Response::new(wire::MergeResponse { results }))
    }

    async fn inspect_lists(
        &self,
        request: Request<wire::InspectListsRequest>,
    ) -> Reply<wire::InspectListsResponse> {
        let wire::InspectListsRequest { cluster, queries } = request.into_inner();
        self.check_cluster(&cluster)?;
        self.require(versions::JOINED_COLLECTIONS)?;
        let answer = async |query: Bytes| {
            let query @ (Query::ListEnd(_) | Query::ListHashes { .. }) = decoded(&query).map_err(invalid)?
            else {
                return Err(invalid("the query is not about a list"));
            };
            match self.shards.query(query).await.map_err(Status::unavailable)? {
                Outcome::Bytes(answer) => Ok(answer),
                other => Err(unexpected(&other)),
            }
        };
        let answers = stream::iter(queries).map(answer).buffered(QUERIES_IN_FLIGHT).try_collect().await?;
        Ok(Response::new(wire::InspectListsResponse { answers }))
    }

    async fn take_point(&self, request: Request<wire::PointRequest>) -> Reply<wire::PointResponse> {
        let wanted: PointRequest = self.accept_point_request(request.get_ref())?;
        let sealed = self.shards.take_point(wanted).await.map_err(Status::unavailable)?;
        let latest = Arc::clone(&self.raft.topology().borrow());
        let topology =
            if latest.epoch() > request.get_ref().epoch { latest.encode() } else { Default::default() };
        Ok(Response::new(wire::PointResponse { sealed, topology }))
    }

    async fn read_point(&self, request: Request<wire::PointRequest>) -> Reply<wire::PointResponse> {
        let wanted = self.accept_point_request(request.get_ref())?;
        let sealed = self.shards.read_point(wanted).await.map_err(Status::unavailable)?;
        Ok(Response::new(wire::PointResponse { sealed, ..Default::default() }))
    }

    async fn report_archive(
        &self,
        request: Request<wire::ArchiveReport>,
    ) -> Reply<wire::ArchiveReportResponse> {
        let caller = Caller::of(&request);
        let report = request.into_inner();
        self.check_cluster(&report.cluster)?;
        // An archiver that runs must be able to report why it stores nothing.
        if report.is_first {
            self.check_may_be_archived()?;
        }
        let action =
            if report.is_first { Some("archive begin") } else { report.is_last.then_some("archive end") };
        let event = action.map(|action| caller.audit(action, &report.location));
        let state = ArchiveState {
            inventory: report.inventory.map(inventory_from_wire),
            unchecked_ms: report.unchecked_ms,
            ..ArchiveState::default()
        };
        let progress = ArchiveProgress {
            archiver: report.archiver,
            is_stopped: report.is_last,
            location: report.location,
            interval_ms: report.interval_ms,
            reported_at: self.raft.now(),
            complete_at: report.complete_at_ms.map(UnixMillis::new),
            lag_ms: report.lag_ms,
            problem: report.problem,
            warning: report.warning,
            state: if self.require(versions::ARCHIVE_INVENTORY).is_ok() {
                state
            } else {
                ArchiveState::default()
            },
        };
        let change = ArchiveChange::Report { progress, replaces: report.replaces.map(UnixMillis::new) };
        let outcome = self.raft.propose_metadata(metadata::Command::Archive(change)).await;
        let result =
            outcome.map_err(|_| Status::unavailable("the metadata shard has no leader"))?.into_result();
        if let Some(event) = event {
            event.finish(result.as_ref().err().map(ToString::to_string).as_deref());
        }
        let other = match result {
            Ok(_) => None,
            Err(metadata::Rejection::OtherArchiver { location, reported_at }) => {
                Some(wire::OtherArchiver { location, reported_at_ms: reported_at.get() })
            }
            Err(rejection) => return Err(Status::unavailable(rejection.to_string())),
        };
        Ok(Response::new(wire::ArchiveReportResponse { other }))
    }

    async fn report_failed_start(
        &self,
        request: Request<wire::FailedStart>,
    ) -> Reply<wire::FailedStartResponse> {
        let wire::FailedStart { cluster, location, problem } = request.into_inner();
        self.check_cluster(&cluster)?;
        self.check_may_be_archived()?;
        self.require(versions::ARCHIVE_INVENTORY)?;
        let change = ArchiveChange::FailStart { location, problem, now: self.raft.now() };
        let outcome = self.raft.propose_metadata(metadata::Command::Archive(change)).await;
        outcome.map_err(|_| Status::unavailable("the metadata shard has no leader"))?;
        Ok(Response::new(wire::FailedStartResponse {}))
    }
}

fn explain(failure: NoPoint) -> String {
    match failure {
        NoPoint::ShardDown(shard, reason) => format!("{CANNOT_READ} {shard}: {reason}"),
        NoPoint::Point(PointError::Migrating) => STILL_MIGRATING.to_owned(),
        NoPoint::Point(PointError::PauseEnded | PointError::PointGone) => format!(
            "a shard changed its leader, or took more than {} ms to pause its writes: back up at a time with less load",
            WRITE_PAUSE_MAX.as_millis()
        ),
        NoPoint::Point(error) => error.to_string(),
        NoPoint::Other(reason) => reason,
    }
}

/// Ends an export when the disk hangs, which the thread that waits for it cannot say. The caller then turns to the shard's next leader.
async fn end_at_stall(raft: &RaftNode, out: mpsc::Sender<ExportResult>) {
    let watched = out.downgrade();
    drop(out);
    while let Some(out) = watched.upgrade().filter(|out| !out.is_closed()) {
        if let Some(stall) = raft.disk_stall() {
            return drop(
                out.send(Err(Status::unavailable(format!("node {}: {stall}", raft.node_id())))).await,
            );
        }
        drop(out);
        tokio::time::sleep(STALL_CHECK_INTERVAL).await;
    }
}

/// Plans the commands again that a migration has refused. A shard that refuses one also refuses all later ones with the same slot
/// epoch, so each stream's loads keep their order.
pub(crate) async fn propose_in_order(
    shards: &dyn ShardAccess,
    topology: impl Fn() -> Arc<Topology>,
    commands: &[Command],
) -> Result<Vec<Outcome>, Status> {
    const REFUSED: Outcome = Outcome::Rejected(Rejection::Resharded);
    let mut outcomes = vec![REFUSED; commands.len()];
    loop {
        let topology = topology();
        let shard_of = |command: &Command| {
            command
                .keys()
                .find_map(|key| topology.shard_of(key.slot()))
                .expect("every slot of a cluster has an owner")
        };
        let pending: Vec<_> =
            commands.iter().zip(&mut outcomes).filter(|(_, outcome)| **outcome == REFUSED).collect();
        let submit = |command: &Command| {
            let shard = shard_of(command);
            shards.submit(shard, topology.slot_epoch(shard), command.clone())
        };
        let submitted: Vec<_> = pending.iter().map(|(command, _)| submit(command)).collect();
        let responses = try_join_all(submitted).await.map_err(Status::unavailable)?;
        for ((_, outcome), response) in pending.into_iter().zip(responses) {
            *outcome = response;
        }
        if !outcomes.contains(&REFUSED) {
            return Ok(outcomes);
        }
        if !shards.slot_map_changed(&topology).await {
            return Err(Status::unavailable(STILL_MIGRATING));
        }
    }
}

fn held(outcome: &Outcome) -> Result<i64, Status> {
    match outcome {
        Outcome::Integer(held) => Ok(*held),
        // The caller has checked the records, so they can only conflict with a client's change to the stream.
        Outcome::Rejected(Rejection::KeyExists | Rejection::PayloadInvalid) => Ok(-1),
        Outcome::Rejected(Rejection::OutOfMemory) => {
            Err(Status::resource_exhausted("a node has reached `maxmemory`: raise it"))
        }
        Outcome::Rejected(Rejection::DatabaseFull(database, limit)) => {
            Err(Status::resource_exhausted(format!(
                "database {} has reached its {} limit: raise it with `rivermark limits set`",
                database.get(),
                limit.name()
            )))
        }
        Outcome::Rejected(Rejection::MemoryShort) => Err(Status::resource_exhausted(
            "a node's machine or container is low on memory: give it more memory",
        )),
        Outcome::Rejected(Rejection::DiskShort) => Err(Status::resource_exhausted(
            "a node's disk is nearly full: give it more space. `rivermark cluster status` names the node",
        )),
        other => Err(unexpected(other)),
    }
}

fn invalid(reason: impl ToString) -> Status {
    Status::invalid_argument(reason.to_string())
}

fn unexpected(outcome: &Outcome) -> Status {
    Status::failed_precondition(format!("unexpected response from a shard: {outcome:?}"))
}
