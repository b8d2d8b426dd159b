//! The outbox relay: delivers the outbox messages of the shards that this node leads to their receivers.
//!
//! Moves and dead letters are relayed immediately. Transaction parts are left to the router that posted them, unless it is late.
//! Receivers apply each message once, so it is harmless if the router or a former leader delivers the same one
//! concurrently.

mod streams;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rivermark_commands::command::{
    DeliveryPath, InboxMessage, MemoryCheck, MessageId, MoveTarget, OutboxCommand, Reservation,
};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_shards::{Unavailable, pause_after};
use rivermark_stream::{Machine, OutboxMessage, PendingMove};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use self::streams::DiskRoom;
use self::streams::{Transfer, sender};
use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::Shards;

/// A router is late if its message is in the outbox in two consecutive rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// If a message is queued at its receiver for this long, the router of an earlier one has probably died.
pub const OVERDUE_AFTER: Duration = Duration::from_millis(50);
/// A smaller stream can exceed a limit by no more than an ordinary write does.
const RECHECKED_BYTES_MIN: u64 = 64 * 1024;
/// How many messages per shard pair may be in flight.
const MESSAGES_IN_FLIGHT_MAX: usize = 4096;

/// Runs until the node stops.
pub async fn run(
    cluster: Arc<ClusterHandle>,
    shards: Arc<Shards>,
    disk_room: DiskRoom,
    stopping: CancellationToken,
) {
    let mut rounds = cluster.raft.ticks(ROUND_INTERVAL);
    let mut schedule = Schedule::default();
    let mut deliveries = FuturesUnordered::new();
    loop {
        let due = tokio::select! {
            _ = rounds.tick() => schedule.round(pending_messages(&shards)),
            () = shards.host.stream_posted.notified() => schedule.take(pending_messages(&shards), |_| false),
            () = shards.host.parts_overdue.notified() => schedule.take(pending_messages(&shards), |_| true),
            Some((message_id, was_dead_letter)) = deliveries.next() => {
                schedule.in_flight.remove(&message_id);
                // There may be more dead letters than fit in flight, and nothing else announces them.
                if !(was_dead_letter && schedule.in_flight.is_empty()) {
                    continue;
                }
                schedule.take(pending_messages(&shards), |_| false)
            }
            () = stopping.cancelled() => return,
        };
        let transfer =
            |message_id| Transfer { cluster: &cluster, shards: &shards, disk_room: &disk_room, message_id };
        deliveries.extend(due.into_iter().map(|(id, message)| try_deliver(transfer(id), message)));
    }
}

type Messages = Vec<(MessageId, OutboxMessage)>;

fn pending_messages(shards: &Shards) -> Messages {
    let led_replicas = shards.host.led_replicas().into_iter();
    led_replicas
        .flat_map(|replica| {
            replica.with_machine(|machine: &Machine| machine.pending_messages(MESSAGES_IN_FLIGHT_MAX))
        })
        .collect()
}

#[derive(Default)]
struct Schedule {
    /// The messages that were pending in the last round.
    seen: BTreeSet<MessageId>,
    in_flight: BTreeSet<MessageId>,
}

impl Schedule {
    fn round(&mut self, pending: Messages) -> Messages {
        let late = std::mem::replace(&mut self.seen, pending.iter().map(|(id, _)| *id).collect());
        self.take(pending, |id| late.contains(id))
    }

    fn take(&mut self, mut pending: Messages, is_late: impl Fn(&MessageId) -> bool) -> Messages {
        pending.retain(|(id, message)| {
            let has_router = || matches!(message, OutboxMessage::Part(_)) && message.letter().is_none();
            !self.in_flight.contains(id) && (is_late(id) || !has_router()) && self.in_flight.insert(*id)
        });
        pending
    }
}

/// Also returns whether a dead letter was delivered.
async fn try_deliver(transfer: Transfer<'_>, message: OutboxMessage) -> (MessageId, bool) {
    let id = transfer.message_id;
    let is_dead_letter = message.letter().is_some();
    let result = deliver(transfer, message).await.inspect_err(|error| {
        tracing::debug!(message_id = ?id, %error, "could not deliver outbox message; retrying in the next round");
    });
    (id, is_dead_letter && result.is_ok())
}

async fn deliver(transfer: Transfer<'_>, mut contents: OutboxMessage) -> Result<(), Unavailable> {
    let Transfer { shards, message_id, .. } = transfer;
    let began = Instant::now();
    let notify = async |message| {
        let command = OutboxCommand::Deliver { message_id, message, via: DeliveryPath::OutboxRelay };
        shards.transfer(command).await.map(|_| None)
    };
    let rejection = loop {
        match contents {
            // Only a recovered shard can have missed that its receiver took all messages, and was removed.
            _ if shards.topology().is_shard_removed(message_id.shard_pair.to) => break None,
            OutboxMessage::Part(part) => {
                break shards
                    .deliver_part(message_id, part, DeliveryPath::OutboxRelay)
                    .await
                    .map(|_| None)?;
            }
            OutboxMessage::Cancel => break notify(InboxMessage::Cancel).await?,
            OutboxMessage::Barrier { is_answer } => {
                break notify(InboxMessage::Barrier { is_answer }).await?;
            }
            OutboxMessage::Stream(_) => {
                // The stream is taken again, because only files that were pinned with it are certain to have its blobs.
                let Some(replica) = sender(shards, message_id) else { return Ok(()) };
                let (message, blobs) =
                    replica.with_pinned(|machine: &Machine| machine.outbox_message(message_id));
                let Some(OutboxMessage::Stream(stream)) = message else { return Ok(()) };
                break Box::pin(transfer.deliver(stream, &blobs)).await?;
            }
            OutboxMessage::Move(pending) => match reserve(transfer, &pending).await? {
                Some(target) => drop(shards.transfer(OutboxCommand::Decide { message_id, target }).await?),
                None => {
                    if began.elapsed() >= OVERDUE_AFTER {
                        shards.host.parts_overdue.notify_one();
                    }
                    sleep(pause_after(began.elapsed())).await;
                }
            },
        }
        // The router may have cancelled the move, and only the log determines which decision came first.
        match sender(shards, message_id)
            .and_then(|replica| replica.with_machine(|machine: &Machine| machine.outbox_message(message_id)))
        {
            Some(now) => contents = now,
            None => return Ok(()),
        }
    };
    shards.transfer(OutboxCommand::Acknowledge { message_id, rejection }).await.map(drop)
}

/// `None` while the reservation is queued.
async fn reserve(transfer: Transfer<'_>, pending: &PendingMove) -> Result<Option<MoveTarget>, Unavailable> {
    let Transfer { shards, message_id, .. } = transfer;
    let wanted = &pending.reservation;
    let shard = message_id.shard_pair.to;
    let memory = wanted.memory;
    // A stream that stays on the same nodes is already counted in the outbox. Counting it twice would make other keys
    // fail with OOM.
    let bytes = if memory == MemoryCheck::Enforce { wanted.bytes } else { 0 };
    let message = InboxMessage::Reserve(Reservation { bytes, ..wanted.clone() });
    let target = match shards
        .transfer(OutboxCommand::Deliver { message_id, message, via: DeliveryPath::OutboxRelay })
        .await?
    {
        Outcome::Integer(0) => MoveTarget::Missing,
        Outcome::Integer(_) => MoveTarget::Exists,
        Outcome::Rejected(rejection) => return Ok(Some(MoveTarget::Refused(rejection))),
        _ => return Ok(None),
    };
    if let Some(rejection) = transfer.lack_of_space(pending.kind(), wanted.bytes).await {
        return Ok(Some(MoveTarget::Refused(rejection)));
    }
    // Other shards on the receiver's node may have reserved the same free memory. The last one to check sees all
    // reservations.
    let admission = Query::Admission { shard, keys: Vec::new(), memory };
    let fits = bytes < RECHECKED_BYTES_MIN
        || shards.query_shard(&shards.topology(), shard, admission).await? == Outcome::Done;
    Ok(Some(if fits { target } else { MoveTarget::Refused(Rejection::MoveContended) }))
}

#[cfg(test)]
mod tests {
    use rivermark_commands::command::ShardPair;
    use rivermark_types::ShardId;

    use super::*;

    #[test]
    fn a_part_is_relayed_in_its_second_round_and_again_if_delivery_failed() {
        let id = |number| MessageId {
            shard_pair: ShardPair { from: ShardId::new(1), to: ShardId::new(2) },
            number,
        };
        let round = |schedule: &mut Schedule, pending: &[u64]| -> Vec<u64> {
            let pending =
                pending.iter().map(|number| (id(*number), OutboxMessage::Part("".into()))).collect();
            schedule.round(pending).iter().map(|(id, _)| id.number).collect()
        };
        let mut schedule = Schedule::default();
        assert!(round(&mut schedule, &[0, 1]).is_empty());
        assert_eq!(round(&mut schedule, &[1, 2]), [1]);
        assert_eq!(round(&mut schedule, &[1, 2]), [2]);
        schedule.in_flight.remove(&id(1));
        assert_eq!(round(&mut schedule, &[1, 2]), [1]);
    }
}
