//! The steps of the shard that receives parts of transactions, reservations and streams.
//!
//! Invariant: between commands, no queued message can be applied. The head of each queue lacks its predecessor, or is a part
//! that concerns a reserved key. Reservations and pieces never wait for a key, so every wait ends.

use bytes::Bytes;
use rivermark_commands::command::{
    Carrier, Lane, MemoryCheck, Message, Occupied, ParcelId, Reservation, Transaction,
};
use rivermark_commands::{Outcome, Rejection};

use crate::commands::rename::put;
use crate::commands::{Change, integer, transaction};

pub(super) fn deliver(
    change: &mut Change<'_>,
    parcel: ParcelId,
    message: &Message,
    carrier: Carrier,
) -> Outcome {
    let is_cancel = *message == Message::Cancel;
    let inbox = &mut change.transfers.inbox;
    if inbox.has(parcel) {
        if is_cancel && change.transfers.reservations.remove(parcel) {
            apply_all_queued(change);
        }
        return repeated(change, parcel, message, carrier);
    }
    if inbox.next_of(parcel.lane) == parcel
        && let Some(outcome) = apply(change, parcel, message)
    {
        apply_queued(change, parcel.lane);
        return for_carrier(change, parcel, message, outcome, carrier);
    }
    if is_cancel || !change.transfers.inbox.is_queued(parcel) {
        change.transfers.inbox.enqueue(parcel, message);
    }
    Outcome::Waiting { progress: 0 }
}

pub(super) fn receive(change: &mut Change<'_>, parcel: ParcelId, part: &Bytes, carrier: Carrier) -> Outcome {
    let message = Message::Part(part.clone());
    if change.transfers.inbox.has(parcel) {
        return repeated(change, parcel, &message, carrier);
    }
    let Some(outcome) = apply(change, parcel, &message) else {
        change.transfers.inbox.enqueue(parcel, &message);
        return Outcome::Nil;
    };
    apply_queued(change, parcel.lane);
    for_carrier(change, parcel, &message, outcome, carrier)
}

/// The outcome of a message that was applied before.
fn repeated(change: &mut Change<'_>, parcel: ParcelId, message: &Message, carrier: Carrier) -> Outcome {
    match (message, carrier) {
        (Message::Part(_), Carrier::Router) => {
            change.transfers.receipts.remove(&parcel).map_or(Outcome::Nil, |receipt| receipt.outcome)
        }
        (Message::Reserve(_), _) => match change.transfers.reservations.key_of(parcel).cloned() {
            Some(key) => Outcome::Integer(change.exists(&key).into()),
            // The reason is not kept. The router begins again, and learns it if it still holds.
            None => Outcome::Rejected(Rejection::MoveContended),
        },
        _ => Outcome::Nil,
    }
}

/// Only the router has a use for the outcome of a part.
fn for_carrier(
    change: &mut Change<'_>,
    parcel: ParcelId,
    message: &Message,
    outcome: Outcome,
    carrier: Carrier,
) -> Outcome {
    if carrier == Carrier::Router || !matches!(message, Message::Part(_)) {
        return outcome;
    }
    change.transfers.keep_receipt(parcel, outcome, change.stamp);
    Outcome::Nil
}

/// Applies a message and notes that, unless it must wait for a reserved key.
fn apply(change: &mut Change<'_>, parcel: ParcelId, message: &Message) -> Option<Outcome> {
    let outcome = match message {
        Message::Part(part) => match Transaction::unpack(part) {
            Ok(part) if change.transfers.reservations.blocking_transaction(&part).is_some() => return None,
            Ok(part) => transaction::apply(change, &part),
            Err(_) => Outcome::Rejected(Rejection::PayloadInvalid),
        },
        Message::Reserve(reservation) => reserve(change, parcel, reservation),
        Message::Cancel => Outcome::Nil,
    };
    change.transfers.inbox.add(parcel);
    Some(outcome)
}

fn reserve(change: &mut Change<'_>, parcel: ParcelId, reservation: &Reservation) -> Outcome {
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
    let transfers = &mut *change.transfers;
    if !transfers.leases.let_move(key, change.stamp) || !transfers.reservations.insert(parcel, key, *bytes) {
        return Outcome::Rejected(Rejection::MoveContended);
    }
    Outcome::Integer(change.exists(key).into())
}

fn apply_queued(change: &mut Change<'_>, lane: Lane) {
    while let Some((parcel, message)) = change.transfers.inbox.head(lane) {
        let Some(outcome) = apply(change, parcel, &message) else { return };
        for_carrier(change, parcel, &message, outcome, Carrier::Courier);
    }
}

fn apply_all_queued(change: &mut Change<'_>) {
    for lane in change.transfers.inbox.queued_lanes() {
        apply_queued(change, lane);
    }
}

pub(super) fn receive_piece(
    change: &mut Change<'_>,
    parcel: ParcelId,
    index: u64,
    piece: &[u8],
    occupied: Occupied,
) -> Outcome {
    let is_reserved = change.transfers.reservations.key_of(parcel).is_some();
    if !is_reserved && change.transfers.inbox.has(parcel) {
        return change.transfers.outcome_of_move(parcel);
    }
    let arriving = change.transfers.inbox.arriving.entry(parcel).or_default();
    let complete = if index == arriving.pieces { arriving.push(piece) } else { Ok(None) };
    let outcome = match complete {
        Ok(None) => return integer(arriving.pieces),
        Ok(Some((key, _))) if !is_reserved && occupied == Occupied::Keep && change.exists(&key) => {
            Outcome::Rejected(Rejection::KeyExists)
        }
        Ok(Some((key, stream))) => {
            put(change, &key, stream);
            Outcome::Done
        }
        Err(_) => Outcome::Rejected(Rejection::PayloadInvalid),
    };
    change.transfers.inbox.arriving.remove(&parcel);
    if change.transfers.reservations.remove(parcel) {
        change.transfers.note_moved(parcel);
    } else {
        change.transfers.inbox.add(parcel);
    }
    change.transfers.end_move(parcel, outcome.clone());
    apply_all_queued(change);
    outcome
}
