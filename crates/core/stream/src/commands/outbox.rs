//! Applies outbox commands. A message is posted by one shard, received by another, and acknowledged at the first.

mod receiver;
mod recovery;
mod sender;

use bytes::Bytes;
use rivermark_commands::command::{InboxMessage, MessageId, OutboxCommand, Scope, Transaction};
use rivermark_commands::table;
use rivermark_commands::{BlobResult, Effect, Outcome, Rejection};

pub(super) use self::sender::cancel_undecided_moves;
use super::Change;
use super::transaction;
use crate::cost;
use crate::needs::access::Accesses;
use crate::outbox::outgoing::OutboxMessage;
use crate::sizes::{steps_of_bytes, steps_of_records};
use crate::view::View;

const QUEUED_EXAMINED_MAX: usize = 4;
const QUEUED_BYTES_EXAMINED_MAX: usize = 64 * 1024;

table! {
    columns {
        pub(super) fn apply(change: &mut Change<'_>, command: &OutboxCommand) -> BlobResult<Outcome>;
        pub(super) fn steps(view: &View<'_>, command: &OutboxCommand) -> u64;
        /// Lists what a command accesses, without the parts that it delivers, which must be decoded first.
        pub(super) fn access<'a>(view: &View<'_>, accesses: &mut Accesses<'a>, command: &'a OutboxCommand) -> ();
    }
    match command {
        OutboxCommand::Post { from, own, others } =>
            sender::post(change, *from, own, others), transaction::steps(view, own),
            transaction::access(view, accesses, &own.steps);
        OutboxCommand::BeginMove { shard_pair, moved, memory } =>
            Ok(sender::begin_move(change, *shard_pair, moved, *memory)), 1, ();
        OutboxCommand::BeginFollowerMove { shard_pair, moved, memory, .. } =>
            Ok(sender::begin_move(change, *shard_pair, moved, *memory)), 1, ();
        OutboxCommand::PostStream(shard_pair, moved) => Ok(sender::post_stream(change, *shard_pair, moved)), 1, ();
        OutboxCommand::Decide { message_id, target } => Ok(sender::decide(change, *message_id, target)), 1, ();
        // A refused stream, which may be cold, returns to its key.
        OutboxCommand::Acknowledge { message_id, rejection } =>
            Ok(sender::acknowledge(change, *message_id, rejection.as_ref())), 1, accesses.is_unknown |= rejection.is_some();
        OutboxCommand::Receive { message_id, part, via } =>
            receiver::receive(change, *message_id, part, *via), delivery_steps(view, Some(part)), ();
        // Held dead letters may wait for the reservation that these two end. A piece may also continue a cold stream.
        OutboxCommand::Deliver { message_id, message, via } =>
            receiver::deliver(change, *message_id, message, *via), delivery_steps(view, command.part()),
            accesses.is_unknown |= (*message == InboxMessage::Cancel && !view.cross_shard.held.is_empty())
                || matches!(message, InboxMessage::Barrier { .. });
        OutboxCommand::ReceivePiece { message_id: id, index, piece, if_exists } =>
            receiver::receive_piece(change, *id, *index, piece, *if_exists),
            delivery_steps(view, None) + steps_of_records(piece.len()),
            accesses.is_unknown |= view.cross_shard.inbox.arriving.contains_key(id) || !view.cross_shard.held.is_empty();
        OutboxCommand::AttachStream { message_id, records } =>
            Ok(receiver::attach(change, *message_id, records)), steps_of_bytes(records.len()), ();
        // The stream is cold, and what has waited for its key may read it.
        OutboxCommand::CommitStream { message_id, attempt } =>
            receiver::commit(change, *message_id, *attempt), delivery_steps(view, None), accesses.is_unknown = true;
        OutboxCommand::Resume(resume) =>
            recovery::resume(change, resume), steps_of_bytes(view.keyspace.memory_bytes()), accesses.is_unknown = true;
        OutboxCommand::Collect { message_id, .. } => Ok(collect(change, *message_id)), 1, ();
        OutboxCommand::Expedite(_) => { change.effects.push(Effect::PartsOverdue); Ok(Outcome::Done) }, 1, ();
        OutboxCommand::Lease { id, scope, .. } => Ok(lease(change, *id, scope)), 1, ();
        OutboxCommand::Release { id, .. } =>
            Ok(if change.cross_shard.leases.release(*id) { Outcome::Done } else { Outcome::Nil }), 1, ();
    }
}

/// Estimates the cost of a delivery. Any delivery may unblock all messages queued in the inbox. Only a short queue is examined;
/// otherwise its size is the estimate.
fn delivery_steps(view: &View<'_>, part: Option<&Bytes>) -> u64 {
    let inbox = &view.cross_shard.inbox;
    let of_part = |part: &Bytes| Transaction::unpack(part).map_or(0, |part| transaction::steps(view, &part));
    let examined = inbox.queued().take(QUEUED_EXAMINED_MAX).map(|(_, message)| match message {
        InboxMessage::Part(part) if inbox.queued_bytes() <= QUEUED_BYTES_EXAMINED_MAX => of_part(part),
        _ => 0,
    });
    let own = part.map_or_else(|| cost::of_held(view), of_part);
    examined.chain([own]).fold(steps_of_bytes(inbox.queued_bytes()), u64::saturating_add)
}

fn lease(change: &mut Change<'_>, id: u64, scope: &Scope) -> Outcome {
    change.cross_shard.leases.grant(id, scope, change.stamp);
    let reserved = change.cross_shard.reservations.in_scope(scope);
    reserved.map_or(Outcome::Done, |message_id| Outcome::Rejected(Rejection::Reserved(message_id)))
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
