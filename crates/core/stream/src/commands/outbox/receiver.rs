//! The steps of the shard that receives parts of transactions, reservations and streams.
//!
//! Invariant: between commands, no queued message can be applied. The head of each queue lacks its predecessor, or is a part
//! that concerns a reserved key. Reservations and pieces never wait for a key, so every wait ends.

use bytes::Bytes;
use rivermark_commands::command::{
    DeliveryPath, IfExists, InboxMessage, MemoryCheck, MessageId, QueueCommand, Reservation, ShardPair,
    Transaction,
};
use rivermark_commands::limit::Limit;
use rivermark_commands::{BlobResult, Outcome, Rejection};
use rivermark_types::{StreamKey, versions};

use super::sender::post_barrier;
use crate::commands::queue::dead_letters;
use crate::commands::rename::put;
use crate::commands::{Change, transaction};
use crate::keyspace::object::Object;
use crate::outbox::inbox::ArrivingStream;
use crate::outbox::sharing::shared_stream;
use crate::queries::integer;
use crate::snapshot::RestoreError;

pub(super) fn deliver(
    change: &mut Change<'_>,
    message_id: MessageId,
    message: &InboxMessage,
    via: DeliveryPath,
) -> BlobResult<Outcome> {
    let is_cancel = *message == InboxMessage::Cancel;
    let inbox = &mut change.cross_shard.inbox;
    if inbox.has(message_id) {
        if is_cancel && change.cross_shard.reservations.remove(message_id) {
            apply_all_queued(change)?;
        }
        return Ok(duplicate_outcome(change, message_id, message, via));
    }
    if let InboxMessage::Barrier { is_answer } = *message {
        return take_barrier(change, message_id, is_answer);
    }
    if inbox.next_of(message_id.shard_pair) == message_id
        && let Some(outcome) = apply(change, message_id, message)?
    {
        apply_queued(change, message_id.shard_pair)?;
        return Ok(return_or_keep(change, message_id, message, outcome, via));
    }
    if is_cancel || !change.cross_shard.inbox.is_queued(message_id) {
        change.cross_shard.inbox.enqueue(message_id, message);
    }
    Ok(Outcome::Waiting { progress: 0 })
}

/// Handles a barrier. The sender is done with all earlier moves, so whatever is left of them here belongs to lost log entries.
fn take_barrier(change: &mut Change<'_>, barrier: MessageId, is_answer: bool) -> BlobResult<Outcome> {
    let state = &*change.cross_shard;
    let ShardPair { from, to } = barrier.shard_pair;
    if state.inbox.is_queued(barrier) {
        return Ok(Outcome::Nil);
    }
    let moves = state.reservations.iter().map(|(id, _)| id).chain(state.inbox.arriving.keys().copied());
    for id in moves.filter(|id| id.shard_pair == barrier.shard_pair && *id < barrier).collect::<Vec<_>>() {
        change.sharing.provisional.remove(&id);
        change.cross_shard.reservations.remove(id);
        if let Some((_, object)) = change.cross_shard.inbox.arriving.remove(&id).and_then(|it| it.object) {
            change.keyspace.count_garbage(object.view());
        }
    }
    change.cross_shard.record_move(barrier);
    change.cross_shard.reservations.count_as_reserved(barrier);
    change.cross_shard.inbox.enqueue(barrier, &InboxMessage::Barrier { is_answer });
    if !is_answer {
        post_barrier(change, ShardPair { from: to, to: from }, true);
    }
    apply_all_queued(change).map(|()| Outcome::Nil)
}

pub(super) fn receive(
    change: &mut Change<'_>,
    message_id: MessageId,
    part: &Bytes,
    via: DeliveryPath,
) -> BlobResult<Outcome> {
    let message = InboxMessage::Part(part.clone());
    if change.cross_shard.inbox.has(message_id) {
        return Ok(duplicate_outcome(change, message_id, &message, via));
    }
    let Some(outcome) = apply(change, message_id, &message)? else {
        change.cross_shard.inbox.enqueue(message_id, &message);
        return Ok(Outcome::Nil);
    };
    apply_queued(change, message_id.shard_pair)?;
    Ok(return_or_keep(change, message_id, &message, outcome, via))
}

/// The outcome of a message that was applied before.
fn duplicate_outcome(
    change: &mut Change<'_>,
    message_id: MessageId,
    message: &InboxMessage,
    via: DeliveryPath,
) -> Outcome {
    match (message, via) {
        (InboxMessage::Part(_), DeliveryPath::Router) => {
            change.cross_shard.receipts.remove(&message_id).map_or(Outcome::Nil, |receipt| receipt.outcome)
        }
        (InboxMessage::Reserve(_), _) => match change.cross_shard.reservations.key_of(message_id).cloned() {
            Some(key) => Outcome::Integer(change.exists(&key).into()),
            // The reason is not stored. The router starts over, and gets it again if it still applies.
            None => Outcome::Rejected(Rejection::MoveContended),
        },
        _ => Outcome::Nil,
    }
}

/// Returns the outcome of a part, or keeps it. Only the router needs the outcome of a part. If the outbox relay delivered the part,
/// the outcome is kept for the router.
fn return_or_keep(
    change: &mut Change<'_>,
    message_id: MessageId,
    message: &InboxMessage,
    outcome: Outcome,
    via: DeliveryPath,
) -> Outcome {
    let has_router =
        matches!(message, InboxMessage::Part(part) if QueueCommand::unpack_dead_letter(part).is_none());
    if via == DeliveryPath::Router || !has_router {
        return outcome;
    }
    change.cross_shard.keep_receipt(message_id, outcome, change.stamp);
    Outcome::Nil
}

/// Applies a message and records it as applied, unless it must wait for a reserved key.
fn apply(
    change: &mut Change<'_>,
    message_id: MessageId,
    message: &InboxMessage,
) -> BlobResult<Option<Outcome>> {
    let outcome = match message {
        InboxMessage::Part(part) => match Transaction::unpack(part) {
            Ok(part) if change.cross_shard.reservations.blocking_transaction(&part).is_some() => {
                return Ok(None);
            }
            Ok(part) => transaction::apply_admitted(change, &part)?,
            Err(_) => Outcome::Rejected(Rejection::PayloadInvalid),
        },
        InboxMessage::Reserve(reservation) if !change.cross_shard.inbox.has_barrier_after(message_id) => {
            reserve(change, message_id, reservation)
        }
        InboxMessage::Reserve(_) | InboxMessage::Cancel | InboxMessage::Barrier { .. } => Outcome::Nil,
    };
    change.cross_shard.inbox.add(message_id);
    Ok(Some(outcome))
}

fn reserve(change: &mut Change<'_>, message_id: MessageId, reservation: &Reservation) -> Outcome {
    let Reservation { key, bytes, memory } = reservation;
    if !change.bounds.own(std::iter::once(key)) {
        return Outcome::Rejected(Rejection::ForeignSlot);
    }
    let needed = (change.memory_bytes() as u64).saturating_add(*bytes);
    if *memory == MemoryCheck::Enforce
        && let Some(rejection) = change.bounds.shortage(needed, change.stamp)
    {
        return Outcome::Rejected(rejection);
    }
    if *memory == MemoryCheck::Enforce
        && change
            .bounds
            .room_in(change.keyspace, key.database(), Limit::Disk)
            .is_some_and(|room| *bytes > room)
    {
        return Outcome::Rejected(Rejection::DatabaseFull(key.database(), Limit::Disk));
    }
    let cross_shard = &mut *change.cross_shard;
    if !cross_shard.leases.admit_move(key, change.stamp)
        || !cross_shard.reservations.insert(message_id, key, *bytes)
    {
        return Outcome::Rejected(Rejection::MoveContended);
    }
    Outcome::Integer(change.exists(key).into())
}

fn apply_queued(change: &mut Change<'_>, shard_pair: ShardPair) -> BlobResult<()> {
    while let Some((message_id, message)) = change.cross_shard.inbox.advance(shard_pair) {
        // A step of a queued part is none of the current command.
        let applied =
            apply(change, message_id, &message).inspect_err(|_| change.context.note_failed_step(None));
        let Some(outcome) = applied? else { break };
        return_or_keep(change, message_id, &message, outcome, DeliveryPath::OutboxRelay);
    }
    Ok(())
}

/// Applies what may have waited for a reservation that has ended.
fn apply_all_queued(change: &mut Change<'_>) -> BlobResult<()> {
    dead_letters::send_held(change)?;
    change
        .cross_shard
        .inbox
        .queued_pairs()
        .into_iter()
        .try_for_each(|shard_pair| apply_queued(change, shard_pair))
}

/// Adds a piece to an arriving stream. An empty piece says that the sender cannot read the stream. The move is then refused, unless
/// the stream has arrived.
pub(super) fn receive_piece(
    change: &mut Change<'_>,
    message_id: MessageId,
    index: u64,
    piece: &[u8],
    if_exists: IfExists,
) -> BlobResult<Outcome> {
    let is_reserved = change.cross_shard.reservations.key_of(message_id).is_some();
    if !is_reserved && change.cross_shard.inbox.has(message_id) {
        return Ok(change.cross_shard.outcome_of_move(message_id));
    }
    if let Some((_, object)) = take_provisional(change, message_id) {
        change.keyspace.count_garbage(object.view());
    }
    let arriving = change.cross_shard.inbox.arriving.entry(message_id).or_default();
    let complete = match piece {
        [] => Err(RestoreError::Incomplete),
        _ if index == arriving.pieces => arriving.push(piece, change.context),
        _ => Ok(None),
    };
    let outcome = match complete {
        Ok(None) => return Ok(integer(arriving.pieces)),
        Ok(Some((key, _))) if !is_reserved && if_exists == IfExists::Keep && change.exists(&key) => {
            Outcome::Rejected(Rejection::KeyExists)
        }
        Ok(Some((key, object))) => {
            put(change, &key, object);
            Outcome::Done
        }
        Err(error) => error.into_rejection()?,
    };
    end_move(change, message_id, outcome)
}

pub(super) fn attach(change: &mut Change<'_>, message_id: MessageId, records: &Bytes) -> Outcome {
    let state = &*change.cross_shard;
    let is_reserved = state.reservations.key_of(message_id).is_some();
    if !is_reserved && state.inbox.has(message_id) {
        return state.outcome_of_move(message_id);
    }
    if let Some(attempt) = change.sharing.provisional.get(&message_id) {
        return integer(*attempt);
    }
    let may_attach = is_reserved
        && !state.inbox.arriving.contains_key(&message_id)
        && change.version() >= versions::ACCOUNTS;
    let Some((key, stream)) = may_attach.then(|| shared_stream(records).ok()).flatten() else {
        return Outcome::Nil;
    };
    change.attach_blobs(stream.entries.blocks.highest_id());
    change.sharing.attempts += 1;
    let attempt = change.migration.last_attach + change.sharing.attempts;
    change.sharing.provisional.insert(message_id, attempt);
    let arriving = ArrivingStream { object: Some((key, stream.into())), ..ArrivingStream::default() };
    change.cross_shard.inbox.arriving.insert(message_id, arriving);
    integer(attempt)
}

pub(super) fn commit(change: &mut Change<'_>, message_id: MessageId, attempt: u64) -> BlobResult<Outcome> {
    let state = &*change.cross_shard;
    if state.reservations.key_of(message_id).is_none() && state.inbox.has(message_id) {
        return Ok(state.outcome_of_move(message_id));
    }
    let is_provisional = change.sharing.provisional.get(&message_id) == Some(&attempt);
    let Some((key, stream)) = is_provisional.then(|| take_provisional(change, message_id)).flatten() else {
        return Ok(Outcome::Nil);
    };
    put(change, &key, stream);
    end_move(change, message_id, Outcome::Done)
}

fn take_provisional(change: &mut Change<'_>, message_id: MessageId) -> Option<(StreamKey, Object)> {
    change.sharing.provisional.remove(&message_id)?;
    change.cross_shard.inbox.arriving.remove(&message_id)?.object
}

fn end_move(change: &mut Change<'_>, message_id: MessageId, outcome: Outcome) -> BlobResult<Outcome> {
    change.cross_shard.inbox.arriving.remove(&message_id);
    if change.cross_shard.reservations.remove(message_id) {
        change.cross_shard.record_move(message_id);
    } else {
        change.cross_shard.inbox.add(message_id);
    }
    change.cross_shard.end_move(message_id, outcome.clone());
    apply_all_queued(change)?;
    Ok(outcome)
}
