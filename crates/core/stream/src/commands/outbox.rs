//! The steps of work over several shards: posted by one shard, received by another, and settled by the first.

mod receiver;
mod sender;

use rivermark_commands::command::{ParcelId, Transfer};
use rivermark_commands::{Effect, Outcome, Rejection};

use super::Change;
use crate::outbox::outgoing::Parcel;

pub(super) fn apply(change: &mut Change<'_>, transfer: &Transfer) -> Outcome {
    match transfer {
        Transfer::Post { from, own, others } => sender::post(change, *from, own, others),
        Transfer::BeginMove { lane, moved, memory } => sender::begin_move(change, *lane, moved, *memory),
        Transfer::PostStream(lane, moved) => sender::post_stream(change, *lane, moved),
        Transfer::Decide { parcel, target } => sender::decide(change, *parcel, target),
        Transfer::Settle { parcel, rejection } => sender::settle(change, *parcel, rejection.as_ref()),
        Transfer::Deliver { parcel, message, carrier } => {
            receiver::deliver(change, *parcel, message, *carrier)
        }
        Transfer::Receive { parcel, part, carrier } => receiver::receive(change, *parcel, part, *carrier),
        Transfer::ReceivePiece { parcel, index, piece, occupied } => {
            receiver::receive_piece(change, *parcel, *index, piece, *occupied)
        }
        Transfer::Collect { parcel, .. } => collect(change, *parcel),
        Transfer::Expedite(_) => {
            change.effects.push(Effect::PartsOverdue);
            Outcome::Done
        }
        Transfer::Lease { id, scope, .. } => {
            change.transfers.leases.grant(*id, scope, change.stamp);
            let reserved = change.transfers.reservations.in_scope(scope);
            reserved.map_or(Outcome::Done, |parcel| Outcome::Rejected(Rejection::Reserved(parcel)))
        }
        Transfer::Release { id, .. } if change.transfers.leases.release(*id) => Outcome::Done,
        Transfer::Release { .. } => Outcome::Nil,
    }
}

fn collect(change: &mut Change<'_>, parcel: ParcelId) -> Outcome {
    let transfers = &mut *change.transfers;
    if transfers.inbox.is_queued(parcel) {
        // Any stream may be the one that the head of the queue waits for.
        let pieces = transfers.inbox.arriving.values().map(|arriving| arriving.pieces);
        return Outcome::Waiting { progress: pieces.max().unwrap_or(0) };
    }
    match transfers.outbox.get(parcel) {
        Some(Parcel::Move(_) | Parcel::Stream(_)) => Outcome::Waiting { progress: 0 },
        _ => transfers.receipts.remove(&parcel).map_or(Outcome::Nil, |receipt| receipt.outcome),
    }
}
