//! What a shard owes to another one, and how that gets there exactly once and in order.
//!
//! A shard numbers a *parcel* and keeps it in its outbox, in the same step in which it applies its own share of the work.
//! Anybody may then take the parcel to its receiver, any number of times: the receiver applies each number once, after all
//! lower ones. Finally the parcel is settled, which removes it from the outbox.

use bytes::Bytes;
use rivermark_types::ShardId;

use super::{MemoryCheck, Move, MoveTarget, Occupied, Reservation, Scope, Transaction};
use crate::codec::{wire_enum, wire_struct};
use crate::outcome::Rejection;
use crate::request_keys::Keys;

/// The way from one shard to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    pub from: ShardId,
    pub to: ShardId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ParcelId {
    pub lane: Lane,
    /// The parcels of a lane are numbered from 0, without gaps.
    pub number: u64,
}

/// A step in work that involves several shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// For the sender: applies its own part of a transaction, and owes the others, each an encoded [`Transaction`].
    Post { from: ShardId, own: Transaction, others: Vec<(ShardId, Bytes)> },
    /// For the sender: owes the reservation of a move's target key. The stream stays in service until [`Self::Decide`].
    BeginMove { lane: Lane, moved: Move, memory: MemoryCheck },
    /// For the receiver: takes a message, unless it has done so before. The outcome is `Waiting` while the message is queued.
    /// After that it is the outcome of a part (`Nil` if that is forgotten), or for a reservation whether the key exists.
    Deliver { parcel: ParcelId, message: Message, carrier: Carrier },
    /// For the sender: takes the stream of a move, or cancels the move. Only the first decision counts, and it is the outcome
    /// of every later one.
    Decide { parcel: ParcelId, target: MoveTarget },
    /// For the receiver: takes a piece of a stream if it is the next one. The outcome is the number of pieces so far; after the
    /// last one it is `Done`, or the rejection of the stream.
    ReceivePiece { parcel: ParcelId, index: u64, piece: Bytes, occupied: Occupied },
    /// For the sender: the parcel has arrived. A renamed stream that was rejected gets its key back.
    Settle { parcel: ParcelId, rejection: Option<Rejection> },
    /// Returns and forgets the outcome of a queued part at its receiver, or of a move at its sender. It is `Waiting` until
    /// there is one, and `Nil` if it is forgotten.
    Collect { shard: ShardId, parcel: ParcelId },
    /// For the sender: a receiver waits for an earlier message, so the leader should not wait for routers any longer.
    Expedite(Lane),
    /// Keeps new moves away from some keys for a while. Like any command for these keys, it is refused while one is reserved,
    /// but the lease is in force all the same, so that a series of moves cannot starve it.
    Lease { shard: ShardId, id: u64, scope: Scope },
    /// Ends a lease. The outcome is `Done`, or `Nil` if it had run out and a move may have passed.
    Release { shard: ShardId, id: u64 },
    /// What version 2 has in place of [`Self::BeginMove`]: takes the stream at once. Its own outcome is the stream's size.
    PostStream(Lane, Move),
    /// What version 2 has in place of [`Self::Deliver`]: applies a part whether or not earlier ones have arrived.
    Receive { parcel: ParcelId, part: Bytes, carrier: Carrier },
}

impl Transfer {
    /// The shard that takes this step.
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Post { from: shard, .. }
            | Self::Collect { shard, .. }
            | Self::Lease { shard, .. }
            | Self::Release { shard, .. } => *shard,
            Self::PostStream(lane, _) | Self::BeginMove { lane, .. } | Self::Expedite(lane) => lane.from,
            Self::Deliver { parcel, .. }
            | Self::Receive { parcel, .. }
            | Self::ReceivePiece { parcel, .. } => parcel.lane.to,
            Self::Decide { parcel, .. } | Self::Settle { parcel, .. } => parcel.lane.from,
        }
    }

    pub(super) fn keys(&self) -> Keys<'_> {
        match self {
            Self::Post { own, .. } => own.keys(),
            Self::PostStream(_, moved) | Self::BeginMove { moved, .. } => Keys::One(Some(&moved.from)),
            _ => Keys::One(None),
        }
    }
}

/// What a receiver applies in the order of its lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A part of a transaction, packed.
    Part(Bytes),
    Reserve(Reservation),
    /// The move is cancelled. This undoes its reservation, or takes its place if it has not been applied yet.
    Cancel,
}

/// Who brings a part of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carrier {
    /// The node whose client waits for the outcome.
    Router,
    /// The sender's leader, because the router is late. The receiver keeps the outcome in case the router still comes.
    Courier,
}

wire_struct! {
    Lane { from, to }
    ParcelId { lane, number }
}

wire_enum! {
    Transfer {
        1 => Post { from, own, others },
        2 => PostStream(lane, moved),
        3 => Receive { parcel, part, carrier },
        4 => ReceivePiece { parcel, index, piece, occupied },
        5 => Settle { parcel, rejection },
        6 => BeginMove { lane, moved, memory },
        7 => Deliver { parcel, message, carrier },
        8 => Decide { parcel, target },
        9 => Collect { shard, parcel },
        10 => Expedite(lane),
        11 => Lease { shard, id, scope },
        12 => Release { shard, id },
    }
    Message { 0 => Part(part), 1 => Reserve(reservation), 2 => Cancel }
    Carrier { 0 => Router, 1 => Courier }
}
