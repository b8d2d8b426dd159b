//! The steps of a parcel: posted by one shard, received by another, and settled by the first.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{Carrier, Lane, Move, MoveKind, Occupied, ParcelId, Transaction, Transfer};
use rivermark_commands::{Effect, Outcome, Rejection};
use rivermark_types::limits::RECEIPT_MS_MAX;
use rivermark_types::{ShardId, Slot, StreamKey, UnixMillis};

use super::rename::put;
use super::{Change, integer, transaction};
use crate::stream::Stream;
use crate::transfers::Receipt;
use crate::transfers::outbox::{LeavingStream, Parcel};

pub(super) fn apply(change: &mut Change<'_>, transfer: &Transfer) -> Outcome {
    match transfer {
        Transfer::Post { from, own, others } => post(change, *from, own, others),
        Transfer::PostStream(lane, moved) => post_stream(change, *lane, moved),
        Transfer::Receive { parcel, part, carrier } => receive(change, *parcel, part, *carrier),
        Transfer::ReceivePiece { parcel, index, piece, occupied } => {
            receive_piece(change, *parcel, *index, piece, *occupied)
        }
        Transfer::Settle { parcel, rejection } => settle(change, *parcel, rejection.as_ref()),
    }
}

fn post(change: &mut Change<'_>, from: ShardId, own: &Transaction, others: &[(ShardId, Bytes)]) -> Outcome {
    if let Some((to, _)) =
        others.iter().find(|(to, _)| change.transfers.outbox.is_full(Lane { from, to: *to }))
    {
        return Outcome::Rejected(Rejection::OutboxFull(*to));
    }
    let own = match transaction::apply(change, own) {
        Outcome::Transaction(outcomes) => outcomes,
        refusal => return refusal,
    };
    // Copied, because a part that has to wait would keep the whole log entry in memory.
    let owe = |(to, part): &(ShardId, Bytes)| {
        change.transfers.outbox.post(Lane { from, to: *to }, Parcel::Part(Bytes::copy_from_slice(part)))
    };
    Outcome::Posted { numbers: others.iter().map(owe).collect(), own }
}

fn receive(change: &mut Change<'_>, parcel: ParcelId, part: &Bytes, carrier: Carrier) -> Outcome {
    if change.transfers.inbox.has(parcel) {
        let kept = (carrier == Carrier::Router).then(|| change.transfers.receipts.remove(&parcel)).flatten();
        return kept.map_or(Outcome::Nil, |receipt| receipt.outcome);
    }
    change.transfers.inbox.add(parcel);
    let outcome = match Transaction::unpack(part) {
        Ok(part) => transaction::apply(change, &part),
        Err(_) => Outcome::Rejected(Rejection::PayloadInvalid),
    };
    if carrier == Carrier::Router {
        return outcome;
    }
    let until = Some(UnixMillis::new(change.stamp.get().saturating_add(RECEIPT_MS_MAX)));
    change.transfers.receipts.insert(parcel, Receipt { outcome, until });
    Outcome::Nil
}

/// A renamed stream loses its key at once. If it kept it until it has arrived, what is added meanwhile would be lost.
fn post_stream(change: &mut Change<'_>, lane: Lane, moved: &Move) -> Outcome {
    let stream = match moved.kind {
        MoveKind::Rename => {
            let taken = change.keyspace.take(&moved.from);
            taken.inspect(|_| change.effects.push(Effect::KeyRemoved(moved.from.clone())))
        }
        MoveKind::Copy => {
            let found = change.keyspace.get(&moved.from);
            change.tally.count_lookup(found.is_some());
            found.map(Stream::copied)
        }
    };
    let Some(stream) = stream else { return Outcome::Rejected(Rejection::NoSuchKey) };
    let own = vec![integer(stream.memory_bytes() as u64)];
    let moved = Move { from: moved.from.detached(), to: moved.to.detached(), ..*moved };
    let number =
        change.transfers.outbox.post(lane, Parcel::Stream(Arc::new(LeavingStream { moved, stream })));
    change.effects.push(Effect::StreamPosted);
    Outcome::Posted { numbers: vec![number], own }
}

fn receive_piece(
    change: &mut Change<'_>,
    parcel: ParcelId,
    index: u64,
    piece: &[u8],
    occupied: Occupied,
) -> Outcome {
    if change.transfers.inbox.has(parcel) {
        return change.transfers.outcome_of_move(parcel);
    }
    let arriving = change.transfers.inbox.arriving.entry(parcel).or_default();
    let complete = if index == arriving.pieces { arriving.push(piece) } else { Ok(None) };
    let outcome = match complete {
        Ok(None) => return integer(arriving.pieces),
        Ok(Some((key, _))) if occupied == Occupied::Keep && change.exists(&key) => {
            Outcome::Rejected(Rejection::KeyExists)
        }
        Ok(Some((key, stream))) => {
            put(change, &key, stream);
            Outcome::Done
        }
        Err(_) => Outcome::Rejected(Rejection::PayloadInvalid),
    };
    change.transfers.inbox.arriving.remove(&parcel);
    change.transfers.inbox.add(parcel);
    change.transfers.end_move(parcel, outcome.clone());
    outcome
}

fn settle(change: &mut Change<'_>, parcel: ParcelId, rejection: Option<&Rejection>) -> Outcome {
    let Some(Parcel::Stream(leaving)) = change.transfers.outbox.remove(parcel) else { return Outcome::Done };
    let mut rejection = rejection.cloned();
    if rejection.is_some() && leaving.moved.kind == MoveKind::Rename {
        let mut key = leaving.moved.from.clone();
        while change.exists(&key) {
            key = displaced(&key);
            rejection = Some(Rejection::Displaced(key.clone()));
        }
        put(change, &key, leaving.stream.clone());
    }
    change.transfers.end_move(parcel, rejection.map_or(Outcome::Done, Outcome::Rejected));
    Outcome::Done
}

/// Another key of the same slot.
fn displaced(key: &StreamKey) -> StreamKey {
    let mut tags = (0u32..).map(|number| format!("{{{number}}}"));
    let tag =
        tags.find(|tag| Slot::of(tag.as_bytes()) == key.slot()).expect("some number hashes to each slot");
    StreamKey::new(key.database(), [tag.as_bytes(), b"displaced:", key.name()].concat().into())
}
