//! The steps of the shard that decides a transaction or a move.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{
    IfExists, MemoryCheck, MessageId, Move, MoveKind, MoveTarget, Reservation, ShardPair, Transaction,
};
use rivermark_commands::{BlobResult, Effect, Outcome, Rejection};
use rivermark_types::{ShardId, Slot, StreamKey};

use crate::commands::rename::put;
use crate::commands::{Change, transaction};
use crate::outbox::outgoing::{LeavingStream, OutboxMessage, PendingMove};
use crate::queries::integer;

pub(super) fn post(
    change: &mut Change<'_>,
    from: ShardId,
    own: &Transaction,
    others: &[(ShardId, Bytes)],
) -> BlobResult<Outcome> {
    if let Some((to, _)) =
        others.iter().find(|(to, _)| change.cross_shard.outbox.is_full(ShardPair { from, to: *to }))
    {
        return Ok(Outcome::Rejected(Rejection::OutboxFull(*to)));
    }
    let own = match transaction::apply(change, own)? {
        Outcome::Transaction(outcomes) => outcomes,
        refusal => return Ok(refusal),
    };
    // Copied, because a part that has to wait would keep the whole log entry in memory.
    let enqueue = |(to, part): &(ShardId, Bytes)| {
        change
            .cross_shard
            .outbox
            .post(ShardPair { from, to: *to }, OutboxMessage::Part(Bytes::copy_from_slice(part)))
    };
    Ok(Outcome::Posted { numbers: others.iter().map(enqueue).collect(), own })
}

pub(super) fn begin_move(
    change: &mut Change<'_>,
    shard_pair: ShardPair,
    moved: &Move,
    memory: MemoryCheck,
) -> Outcome {
    let Some(bytes) = size_of_source(change, moved) else { return Outcome::Rejected(Rejection::NoSuchKey) };
    if let Some((first, last)) =
        change.keyspace.get(&moved.from).and_then(|stream| stream.remaining_damage().next())
    {
        return Outcome::Rejected(Rejection::EntriesDamaged(first, last));
    }
    if !change.cross_shard.leases.admit_move(&moved.from, change.stamp) {
        return Outcome::Rejected(Rejection::MoveContended);
    }
    let moved = detached(moved);
    let reservation = Reservation { key: moved.to.clone(), bytes, memory };
    let number = change
        .cross_shard
        .outbox
        .post(shard_pair, OutboxMessage::Move(Arc::new(PendingMove { moved, reservation })));
    change.effects.push(Effect::StreamPosted);
    Outcome::Posted { numbers: vec![number], own: Vec::new() }
}

pub(super) fn decide(change: &mut Change<'_>, message_id: MessageId, target: &MoveTarget) -> Outcome {
    let moved = match change.cross_shard.outbox.get(message_id) {
        Some(OutboxMessage::Move(pending)) => pending.moved.clone(),
        Some(OutboxMessage::Stream(_)) => return Outcome::Done,
        _ => {
            return change
                .cross_shard
                .receipts
                .get(&message_id)
                .map_or(Outcome::Nil, |kept| kept.outcome.clone());
        }
    };
    let (next, outcome) = match check(change, &moved, target).and_then(|()| take(change, moved)) {
        Ok(stream) => {
            change.cross_shard.record_move(message_id);
            (stream, Outcome::Done)
        }
        Err(rejection) => (OutboxMessage::Cancel, Outcome::Rejected(rejection)),
    };
    change.cross_shard.outbox.remove(message_id);
    change.cross_shard.outbox.insert(message_id, next);
    change.cross_shard.keep_receipt(message_id, outcome.clone(), change.stamp);
    change.effects.push(Effect::StreamPosted);
    outcome
}

/// A move has a reservation by now, so it must not wait for another one: two moves in opposite directions would
/// deadlock. It is cancelled instead, and its router starts over.
fn check(change: &mut Change<'_>, moved: &Move, target: &MoveTarget) -> Result<(), Rejection> {
    if let MoveTarget::Refused(rejection) = target {
        return Err(rejection.clone());
    }
    let is_reserved = change.cross_shard.reservations.of_key(&moved.from).is_some();
    if is_reserved || !change.cross_shard.leases.admit_move(&moved.from, change.stamp) {
        return Err(Rejection::MoveContended);
    }
    if !change.exists(&moved.from) {
        return Err(Rejection::NoSuchKey);
    }
    match (target, moved.if_exists) {
        (MoveTarget::Exists, IfExists::Keep) => Err(Rejection::KeyExists),
        _ => Ok(()),
    }
}

pub(super) fn post_stream(change: &mut Change<'_>, shard_pair: ShardPair, moved: &Move) -> Outcome {
    let own = size_of_source(change, moved).map(integer).into_iter().collect();
    take(change, detached(moved)).map_or_else(Outcome::Rejected, |stream| {
        change.effects.push(Effect::StreamPosted);
        Outcome::Posted { numbers: vec![change.cross_shard.outbox.post(shard_pair, stream)], own }
    })
}

fn size_of_source(change: &mut Change<'_>, moved: &Move) -> Option<u64> {
    let bytes = change.keyspace.object(&moved.from).map(|object| object.memory_bytes() as u64);
    if moved.kind == MoveKind::Copy {
        change.tally.count_lookup(bytes.is_some());
    }
    bytes
}

fn detached(moved: &Move) -> Move {
    Move { from: moved.from.detached(), to: moved.to.detached(), ..*moved }
}

/// A renamed stream loses its key at once. If it kept the key until it has arrived, entries added meanwhile would be
/// lost.
fn take(change: &mut Change<'_>, moved: Move) -> Result<OutboxMessage, Rejection> {
    let object = match moved.kind {
        MoveKind::Rename => {
            let taken = change.keyspace.take(&moved.from);
            if taken.is_some() {
                change.effects.push(Effect::KeyRemoved(moved.from.clone()));
            }
            // A follower then learns both names at once, however long the stream is in transit.
            if let Some(identity) = taken.as_ref().and_then(|object| object.stream()?.identity) {
                change.keyspace.recent.record_rename(&moved.to, identity.uid);
            }
            taken
        }
        MoveKind::Copy => {
            change.note_shared_blobs();
            change.keyspace.object(&moved.from).map(|object| object.copied(change.version()))
        }
    };
    let object = object.ok_or(Rejection::NoSuchKey)?;
    Ok(OutboxMessage::Stream(Arc::new(LeavingStream { moved, object })))
}

pub(super) fn acknowledge(
    change: &mut Change<'_>,
    message_id: MessageId,
    rejection: Option<&Rejection>,
) -> Outcome {
    let Some(OutboxMessage::Stream(leaving)) = change.cross_shard.outbox.remove(message_id) else {
        return Outcome::Done;
    };
    change.keyspace.count_garbage(leaving.object.view());
    let mut rejection = rejection.cloned();
    if rejection.is_some() && leaving.moved.kind == MoveKind::Rename {
        let mut key = leaving.moved.from.clone();
        while change.exists(&key) || change.cross_shard.reservations.of_key(&key).is_some() {
            key = displaced(&key);
            rejection = Some(Rejection::Displaced(key.clone()));
        }
        put(change, &key, leaving.object.clone());
    }
    change.cross_shard.end_move(message_id, rejection.map_or(Outcome::Done, Outcome::Rejected));
    Outcome::Done
}

/// Another key of the same slot.
fn displaced(key: &StreamKey) -> StreamKey {
    let mut tags = (0u32..).map(|number| format!("{{{number}}}"));
    let tag =
        tags.find(|tag| Slot::of(tag.as_bytes()) == key.slot()).expect("some number hashes to each slot");
    StreamKey::new(key.database(), [tag.as_bytes(), b"displaced:", key.name()].concat().into())
}

/// A barrier is delivered after all earlier messages, and the reservation of an undecided move would wait for the barrier.
pub(super) fn post_barrier(change: &mut Change<'_>, shard_pair: ShardPair, is_answer: bool) {
    cancel_undecided(change, shard_pair);
    let number = change.cross_shard.outbox.post(shard_pair, OutboxMessage::Barrier { is_answer });
    // Reads over several shards compare how far the moves have come at both ends.
    change.cross_shard.record_move(MessageId { shard_pair, number });
    change.effects.push(Effect::StreamPosted);
}

pub(in crate::commands) fn cancel_undecided_moves(change: &mut Change<'_>) {
    for next in change.cross_shard.outbox.next_ids() {
        cancel_undecided(change, next.shard_pair);
    }
}

fn cancel_undecided(change: &mut Change<'_>, shard_pair: ShardPair) {
    while let Some(number) = change.cross_shard.outbox.first_undecided(shard_pair) {
        decide(change, MessageId { shard_pair, number }, &MoveTarget::Refused(Rejection::MoveContended));
    }
}
