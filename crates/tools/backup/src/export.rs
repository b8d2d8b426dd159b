//! The leader's side of reading one shard. `backup.proto` lists the steps, and `capture.rs` is the caller's side.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::command::{MessageId, OutboxCommand, Scope, ShardPair};
use rivermark_commands::{Blobs, Outcome, Rejection, StateMachine};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{HeldImage, PinnedBlobs, RaftNode, ReadColdError, Replica, is_offloading_disabled};
use rivermark_stream::{Machine, OutboxMessage};
use rivermark_types::limits::MOVE_LEASE_MS;
use rivermark_types::{ShardId, Stamp, UnixMillis};
use rivermark_wire::backup::export_response::{Confirmed, End, Outbox, Part, Prepared};
use rivermark_wire::backup::{self as wire, Step};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};

use crate::access::ShardAccess;
use crate::coverage::{STILL_MIGRATING, describe, held_dead_letter_id};
use crate::listing::decode_listing;
use crate::loads::split_into_calls;
use crate::packing::{Damage, cut};

/// The longest that one attempt blocks a write, even if the caller stops or dies.
pub(crate) const WRITE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Leaves the other shards' leases time for the remaining steps.
const MOVES_TIMEOUT: Duration = Duration::from_millis(MOVE_LEASE_MS * 2 / 3);
const MOVES_POLL_INTERVAL: Duration = Duration::from_millis(5);

const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(50);
const SHORT_OF_MEMORY: &str =
    "is too low on memory to keep the data that was overwritten since the backup began";

pub(crate) type ExportResult = Result<wire::ExportResponse, Status>;

pub(crate) struct Export {
    pub raft: Arc<RaftNode>,
    pub shards: Arc<dyn ShardAccess>,
    pub replica: Arc<Replica>,
    pub requests: Streaming<wire::ExportRequest>,
    pub out: mpsc::Sender<ExportResult>,
}

/// A copy of the machine, and when it was made.
struct Image {
    machine: Machine,
    /// Keeps the history files that the copy refers to.
    blobs: PinnedBlobs,
    moment: UnixMillis,
    _held: HeldImage,
}

/// Blocks moves from and to a shard until it is dropped or expires.
struct MoveLease {
    shards: Arc<dyn ShardAccess>,
    shard: ShardId,
    id: u64,
}

impl Drop for MoveLease {
    fn drop(&mut self) {
        // A release is valid at any slot epoch.
        drop(self.shards.submit(
            self.shard,
            0,
            OutboxCommand::Release { shard: self.shard, id: self.id }.into(),
        ));
    }
}

impl Export {
    /// Serves the call after its first request. The replica has passed a read barrier since `began`.
    pub async fn run(mut self, first: Step, began: Stamp) -> Result<(), Status> {
        let image = match first {
            Step::Prepare => self.capture().await?,
            _ => self.send_image(began).await?,
        };
        let mut incoming = BTreeMap::new();
        let known = loop {
            // The caller reads only a few shards at a time, so this may take long.
            let request =
                unless_short_of_memory(&self.raft, &self.replica, &image, self.requests.message()).await??;
            let Some(request) = request else { return Ok(()) };
            if request.parts.is_empty() {
                break request.known;
            }
            incoming.extend(request.parts.into_iter().map(from_wire));
        };
        if mutants::is_on(Mutant::SkipCompletion) {
            incoming.clear();
        }
        if is_offloading_disabled() {
            return self.send_inline(image, incoming, known).await;
        }
        let runtime = Handle::current();
        let Self { mut requests, out, raft, replica, .. } = self;
        let shard = replica.shard();
        rivermark_fs::spawn_in_background("backup", move || {
            let next_known = || {
                runtime
                    .block_on(unless_short_of_memory(&raft, &replica, &image, requests.message()))
                    .ok()?
                    .ok()?
            };
            let known =
                std::iter::once(known).chain(std::iter::from_fn(next_known).map(|request| request.known));
            let mut send = |part| {
                let sent = runtime.block_on(unless_short_of_memory(
                    &raft,
                    &replica,
                    &image,
                    out.send(Ok(response(part))),
                ));
                sent.map_err(|status| io::Error::other(status.message()))?.map_err(io::Error::other)
            };
            let blobs = image.blobs.clone().repairing(runtime.clone());
            if let Err(error) = send_pieces(&image, &blobs, incoming, known, &mut send) {
                let status = runtime.block_on(failure(error, &image.blobs, &raft, shard));
                // A slow caller may take long to get to the error.
                drop((blobs, image));
                drop(out.blocking_send(Err(status)));
            }
        })?;
        Ok(())
    }

    async fn capture(&mut self) -> Result<Image, Status> {
        let replica = Arc::clone(&self.replica);
        let shard = self.replica.shard();
        let lease = stop_moves(&self.shards, &replica).await?;
        self.send(Part::Prepared(Prepared {})).await?;
        self.expect(Step::Capture).await?;
        let stamp = replica.stamp();
        let (pause, applied) = replica.pause_writes(WRITE_PAUSE_MAX).await.map_err(|_| self.leaderless())?;
        let image = self.send_image(stamp).await?;
        self.expect(Step::Confirm).await?;
        let is_unchanged = replica.is_unchanged_since(applied).await.map_err(|_| self.leaderless())?;
        drop((pause, lease));
        if !is_unchanged {
            return Err(Status::unavailable(format!(
                "shard {shard} changed before all shards were captured, which may take {} ms: run the backup closer to the \
                 nodes, or at a time with less load",
                WRITE_PAUSE_MAX.as_millis()
            )));
        }
        let parts = image.machine.pending_messages(usize::MAX).into_iter().filter_map(to_wire);
        let parts = parts.chain(image.machine.held_dead_letters().into_iter().enumerate().map(
            |(index, (slot, packed))| wire::TransactionPart {
                slot: Some(slot.get().into()),
                ..part_to_wire(held_dead_letter_id(shard, index), packed)
            },
        ));
        let chunks: Vec<_> = split_into_calls(parts, |part| part.packed.len()).collect();
        for parts in chunks {
            self.send(Part::Outbox(Outbox { parts })).await?;
        }
        self.send(Part::Confirmed(Confirmed {})).await?;
        Ok(image)
    }

    async fn send_image(&mut self, stamp: Stamp) -> Result<Image, Status> {
        let (machine, blobs) = self.replica.with_pinned(Machine::clone);
        // At a time from before a reset, keys would count as expired.
        let moment =
            if stamp.epoch == machine.greatest_stamp().epoch { stamp.at } else { machine.last_stamp() };
        self.send(Part::Image(describe(&machine, moment))).await?;
        Ok(Image { machine, blobs, moment, _held: self.raft.images().hold() })
    }

    /// A simulation has no threads, so all pieces are made before the first is sent.
    async fn send_inline(
        mut self,
        image: Image,
        incoming: BTreeMap<MessageId, OutboxMessage>,
        first_known: Bytes,
    ) -> Result<(), Status> {
        let mut known = vec![first_known];
        let mut parts = Vec::new();
        while let Some(request) = self.requests.message().await? {
            known.push(request.known);
        }
        let made = send_pieces(&image, &image.blobs, incoming, known.into_iter(), &mut |part| {
            parts.push(part);
            Ok(())
        });
        if let Err(error) = made {
            return Err(failure(error, &image.blobs, &self.raft, self.replica.shard()).await);
        }
        for part in parts {
            self.send(part).await?;
        }
        Ok(())
    }

    async fn send(&mut self, part: Part) -> Result<(), Status> {
        self.out
            .send(Ok(response(part)))
            .await
            .map_err(|_| Status::cancelled("the backup client disconnected"))
    }

    async fn expect(&mut self, step: Step) -> Result<(), Status> {
        match self.requests.message().await? {
            Some(request) if request.step() == step => Ok(()),
            Some(_) => Err(Status::invalid_argument(format!("unexpected export step: expected {step:?}"))),
            None => Err(Status::cancelled("the backup client disconnected")),
        }
    }

    fn leaderless(&self) -> Status {
        Status::unavailable(self.raft.why_leaderless(self.replica.shard()))
    }
}

/// Gives up the work once the node cannot afford what the image keeps alive.
async fn unless_short_of_memory<T>(
    raft: &RaftNode,
    replica: &Replica,
    image: &Image,
    work: impl Future<Output = T>,
) -> Result<T, Status> {
    let shortage = async {
        loop {
            raft.images().over_limit().await;
            // Until a key changes, giving up would free nothing.
            if replica.with_machine(Machine::changes) != image.machine.changes() {
                return;
            }
            sleep(MEMORY_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = shortage => Err(Status::unavailable(format!("node {} {SHORT_OF_MEMORY}", raft.node_id()))),
        done = work => Ok(done),
    }
}

pub(crate) fn is_short_of_memory(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.message().ends_with(SHORT_OF_MEMORY)
}

/// Returns once no stream is moving from or to the shard.
///
/// A migration's fence refuses the lease until the slots have arrived, and the lease keeps the next migration from beginning.
async fn stop_moves(shards: &Arc<dyn ShardAccess>, replica: &Replica) -> Result<MoveLease, Status> {
    let shard = replica.shard();
    let id = rand::random();
    let mut is_migrating = false;
    let lease = MoveLease { shards: Arc::clone(shards), shard, id };
    let drained = async {
        // A retired shard has no stream that could move.
        while let Some(slot_epoch) = replica.with_machine(slot_epoch_unless_retired) {
            let request = OutboxCommand::Lease { shard, id, scope: Scope::All };
            let outcome = shards.submit(shard, slot_epoch, request.into()).await?;
            is_migrating = matches!(outcome, Outcome::Rejected(Rejection::Fenced | Rejection::Resharded));
            if outcome == Outcome::Done {
                break;
            }
            sleep(MOVES_POLL_INTERVAL).await;
        }
        while replica.with_machine(Machine::move_balance).is_none() {
            sleep(MOVES_POLL_INTERVAL).await;
        }
        Ok::<(), String>(())
    };
    match timeout(MOVES_TIMEOUT, drained).await {
        Ok(drained) => drained.map(|()| lease).map_err(Status::unavailable),
        Err(_) if is_migrating => Err(Status::unavailable(STILL_MIGRATING)),
        Err(_) => {
            Err(Status::unavailable("RENAME or COPY is still moving a stream into or out of the shard"))
        }
    }
}

fn slot_epoch_unless_retired(machine: &Machine) -> Option<u64> {
    Some(machine.slot_epoch()).filter(|epoch| *epoch == 0 || !machine.bounds().slots.is_empty())
}

fn send_pieces(
    image: &Image,
    blobs: &dyn Blobs,
    incoming: BTreeMap<MessageId, OutboxMessage>,
    known: impl Iterator<Item = Bytes>,
    send: &mut dyn FnMut(Part) -> io::Result<()>,
) -> io::Result<()> {
    let damaged = |missing| io::Error::other(Damage::in_machine(&image.machine, missing, blobs));
    let snapshot = image.machine.clone().complete(image.moment, incoming, blobs).map_err(damaged)?.snapshot;
    // A listing that does not arrive only makes the backup larger.
    let known = known.flat_map(decode_listing).map_while(Result::ok);
    cut(snapshot.stream_images(), known, blobs, &mut |piece| {
        send(Part::Piece(wire::Piece {
            checksum: piece.checksum(),
            data: piece.data,
            listing: piece.listing,
        }))
    })?;
    send(Part::End(End {}))
}

/// The caller tries again, unless entries are lost.
async fn failure(error: io::Error, blobs: &PinnedBlobs, raft: &RaftNode, shard: ShardId) -> Status {
    let Some(damage) = Damage::behind(&error) else { return Status::unavailable(error.to_string()) };
    match blobs.read(damage.blob, |blob, blobs| blobs.get(*blob)).await {
        // The replica's files were deleted with it, and the entries are on another node or in another shard.
        _ if raft.replica(shard).is_none() => {
            Status::unavailable(format!("a replica of shard {shard} was removed while it was read"))
        }
        Ok(_) => Status::unavailable(format!("{damage} had to be repaired")),
        Err(ReadColdError::Unavailable) => {
            Status::unavailable(format!("{damage} are damaged, and no replica that has them responds"))
        }
        Err(ReadColdError::Lost(..)) => Status::failed_precondition(format!(
            "{damage} are damaged on every replica: restore or trim them, or delete them with XDELDAMAGED, and back up again. To save everything else as it \
             is, stop the nodes and use --folder with --partial"
        )),
    }
}

fn response(part: Part) -> wire::ExportResponse {
    wire::ExportResponse { part: Some(part) }
}

fn to_wire((id, message): (MessageId, OutboxMessage)) -> Option<wire::TransactionPart> {
    let OutboxMessage::Part(packed) = message else { return None };
    Some(part_to_wire(id, packed))
}

fn part_to_wire(MessageId { shard_pair, number }: MessageId, packed: Bytes) -> wire::TransactionPart {
    wire::TransactionPart {
        from_shard: shard_pair.from.get(),
        to_shard: shard_pair.to.get(),
        number,
        packed,
        slot: None,
    }
}

fn from_wire(part: wire::TransactionPart) -> (MessageId, OutboxMessage) {
    let shard_pair = ShardPair { from: ShardId::new(part.from_shard), to: ShardId::new(part.to_shard) };
    (MessageId { shard_pair, number: part.number }, OutboxMessage::Part(part.packed))
}
