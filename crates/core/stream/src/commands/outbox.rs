//! Applies outbox commands. A message is posted by one shard, received by another, and acknowledged at the first.

mod receiver;
mod sender;

use rivermark_commands::command::{MessageId, OutboxCommand};
use rivermark_commands::{BlobResult, Effect, Outcome, Rejection};

use super::Change;
use crate::outbox::outgoing::OutboxMessage;

pub(super) fn apply(change: &mut Change<'_>, command: &OutboxCommand) -> BlobResult<Outcome> {
    Ok(match command {
        OutboxCommand::Post { from, own, others } => sender::post(change, *from, own, others)?,
        OutboxCommand::BeginMove { shard_pair, moved, memory } => {
            sender::begin_move(change, *shard_pair, moved, *memory)
        }
        OutboxCommand::PostStream(shard_pair, moved) => sender::post_stream(change, *shard_pair, moved),
        OutboxCommand::Decide { message_id, target } => sender::decide(change, *message_id, target),
        OutboxCommand::Acknowledge { message_id, rejection } => {
            sender::acknowledge(change, *message_id, rejection.as_ref())
        }
        OutboxCommand::Deliver { message_id, message, via } => {
            receiver::deliver(change, *message_id, message, *via)?
        }
        OutboxCommand::Receive { message_id, part, via } => {
            receiver::receive(change, *message_id, part, *via)?
        }
        OutboxCommand::ReceivePiece { message_id, index, piece, if_exists } => {
            receiver::receive_piece(change, *message_id, *index, piece, *if_exists)?
        }
        OutboxCommand::Collect { message_id, .. } => collect(change, *message_id),
        OutboxCommand::Expedite(_) => {
            change.effects.push(Effect::PartsOverdue);
            Outcome::Done
        }
        OutboxCommand::Lease { id, scope, .. } => {
            change.cross_shard.leases.grant(*id, scope, change.stamp);
            let reserved = change.cross_shard.reservations.in_scope(scope);
            reserved.map_or(Outcome::Done, |message_id| Outcome::Rejected(Rejection::Reserved(message_id)))
        }
        OutboxCommand::Release { id, .. } if change.cross_shard.leases.release(*id) => Outcome::Done,
        OutboxCommand::Release { .. } => Outcome::Nil,
    })
}

fn collect(change: &mut Change<'_>, message_id: MessageId) -> Outcome {
    let cross_shard = &mut *change.cross_shard;
    if cross_shard.inbox.is_queued(message_id) {
        // Any stream may be the one that the head of the queue waits for.
        let pieces = cross_shard.inbox.arriving.values().map(|arriving| arriving.pieces);
        return Outcome::Waiting { progress: pieces.max().unwrap_or(0) };
    }
    match cross_shard.outbox.get(message_id) {
        Some(OutboxMessage::Move(_) | OutboxMessage::Stream(_)) => Outcome::Waiting { progress: 0 },
        _ => cross_shard.receipts.remove(&message_id).map_or(Outcome::Nil, |receipt| receipt.outcome),
    }
}
