//! A leader's side of the steps that `backup.proto` lists.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_cluster::standby::{CopyProgress, StandbyChange};
use rivermark_cluster::{self as metadata};
use rivermark_commands::command::{MessageId, OutboxCommand, Role, Scope, ShardPair};
use rivermark_commands::point::{CommittedPoint, held_dead_letter_id};
use rivermark_commands::{Outcome, Rejection};
use rivermark_raft::{Holder, RaftNode, Replica};
use rivermark_shards::{BackupShard, Image};
use rivermark_standby::messages::open_completion;
use rivermark_stream::{Machine, OutboxMessage};
use rivermark_types::ShardId;
use rivermark_types::limits::MOVE_LEASE_MS;
use rivermark_wire::backup::export_response::{Confirmed, Outbox, Part, Prepared};
use rivermark_wire::backup::{self as wire, Step};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::coverage::describe;
use crate::access::ShardAccess;
use crate::export::{DISCONNECTED, Export};
use crate::loads::split_into_calls;
use crate::point::{NOT_ONE_INSTANT, STILL_MIGRATING, WRITE_PAUSE_MAX};

/// Leaves the other shards' leases time for the remaining steps.
const MOVES_TIMEOUT: Duration = Duration::from_millis(MOVE_LEASE_MS * 2 / 3);
const MOVES_POLL_INTERVAL: Duration = Duration::from_millis(5);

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

/// Serves the steps up to the confirmation, after the call's first request.
pub(crate) async fn capture(
    export: &mut Export,
    shards: &Arc<dyn ShardAccess>,
    first: &wire::ExportRequest,
) -> Result<BackupShard, Status> {
    if first.step() != Step::Prepare {
        return Err(Status::failed_precondition(
            "the backup command is too old for this cluster: upgrade it",
        ));
    }
    let raft = Arc::clone(&export.raft);
    let shard = export.shard;
    let leaderless = || Status::unavailable(raft.why_leaderless(shard));
    let replica = raft.replica(shard).ok_or_else(leaderless)?;
    replica.read_barrier().await.map_err(|_| leaderless())?;
    let lease = stop_moves(shards, &replica).await?;
    export.send(Part::Prepared(Prepared {})).await?;
    expect(export, Step::Capture).await?;
    let began = replica.stamp();
    let (pause, applied) = replica.pause_writes(WRITE_PAUSE_MAX).await.map_err(|_| leaderless())?;
    let mut captured = BackupShard::new(Image::of(&replica, Holder::Backup), began);
    let image = Arc::clone(&captured.image);
    let mut info = describe(&image.machine, captured.moment);
    info.has_values = captured.may_have_values();
    let point = show_committed_point(&raft, &mut captured, &mut info, first.may_be_partial).await?;
    export.send(Part::Image(info)).await?;
    expect(export, Step::Confirm).await?;
    let mut is_unchanged = replica.is_unchanged_since(applied).await.map_err(|_| leaderless())?;
    // The times in which the shards of a standby see their points overlap, so all see the same one.
    if point != 0 {
        is_unchanged &= progress(&raft).await?.point == point;
    }
    drop((pause, lease));
    if !is_unchanged {
        return Err(Status::unavailable(format!(
            "shard {shard} changed before all shards were captured, which may take {} ms: run the backup closer to the nodes, or at \
             a time with less load",
            WRITE_PAUSE_MAX.as_millis()
        )));
    }
    let parts = image.machine.pending_messages(usize::MAX).into_iter().filter_map(to_wire);
    let held = image.machine.held_dead_letters().into_iter().enumerate().map(|(index, (slot, packed))| {
        wire::TransactionPart {
            slot: Some(slot.get().into()),
            ..part_to_wire(held_dead_letter_id(ShardPair { from: shard, to: shard }, index), packed)
        }
    });
    let chunks: Vec<_> = split_into_calls(parts.chain(held), |part| part.packed.len()).collect();
    for parts in chunks {
        export.send(Part::Outbox(Outbox { parts })).await?;
    }
    export.send(Part::Confirmed(Confirmed {})).await?;
    Ok(captured)
}

/// Makes the shard of a standby show its source at the last committed point. Returns that point, or 0 if there is none.
async fn show_committed_point(
    raft: &RaftNode,
    captured: &mut BackupShard,
    info: &mut wire::Image,
    may_be_partial: bool,
) -> Result<u64, Status> {
    let machine = &captured.image.machine;
    if machine.role().role == Role::Primary {
        return Ok(0);
    }
    let progress = match progress(raft).await {
        Err(_) if may_be_partial => return Ok(0),
        progress => progress?,
    };
    if let Some(time) = progress.complete_at {
        info.moment_ms = time.get();
    }
    if progress.point == 0 {
        return if may_be_partial { Ok(0) } else { Err(Status::failed_precondition(NOT_ONE_INSTANT)) };
    }
    let mut completion = open_completion(&progress.completion)
        .ok_or_else(|| Status::data_loss("the standby's metadata is damaged"))?;
    completion.retain(|fragment| machine.owns(&fragment.key));
    captured.committed = CommittedPoint { point: progress.point, completion };
    info.is_committed_point = true;
    Ok(progress.point)
}

async fn progress(raft: &RaftNode) -> Result<CopyProgress, Status> {
    match raft.propose_metadata(metadata::Command::Standby(StandbyChange::Read)).await {
        Ok(metadata::Outcome::Progress { progress, .. }) => Ok(progress),
        _ => Err(Status::unavailable("the metadata shard has no leader")),
    }
}

async fn expect(export: &mut Export, step: Step) -> Result<(), Status> {
    match export.requests.message().await? {
        Some(request) if request.step() == step => Ok(()),
        Some(_) => Err(Status::invalid_argument(format!("unexpected export step: expected {step:?}"))),
        None => Err(Status::cancelled(DISCONNECTED)),
    }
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
