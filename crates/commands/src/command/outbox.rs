//! What a shard owes to another one, and how that gets there exactly once.
//!
//! A shard numbers a *parcel* and keeps it in its outbox, in the same step in which it applies its own share of the work.
//! Anybody may then take the parcel to its receiver, any number of times: the receiver applies each number once. Finally the
//! parcel is settled, which removes it from the outbox.

use bytes::Bytes;
use rivermark_types::{ShardId, StreamKey};

use super::{Occupied, Transaction};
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

/// A step on the way of a parcel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// For the sender: applies its own part of a transaction, and owes the others, each an encoded [`Transaction`].
    Post { from: ShardId, own: Transaction, others: Vec<(ShardId, Bytes)> },
    /// For the sender: owes a stream. Its own outcome is the size of the stream in bytes.
    PostStream(Lane, Move),
    /// For the receiver: applies a part of a transaction, unless it has done so before. The outcome is that of the part, or
    /// `Nil` if it is forgotten.
    Receive { parcel: ParcelId, part: Bytes, carrier: Carrier },
    /// For the receiver: takes a piece of a stream if it is the next one. The outcome is the number of pieces so far; after the
    /// last one it is `Done`, or the rejection of the stream.
    ReceivePiece { parcel: ParcelId, index: u64, piece: Bytes, occupied: Occupied },
    /// For the sender: the parcel has arrived. A renamed stream that was rejected gets its key back.
    Settle { parcel: ParcelId, rejection: Option<Rejection> },
}

impl Transfer {
    /// The shard that takes this step.
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Post { from, .. } => *from,
            Self::PostStream(lane, _) => lane.from,
            Self::Receive { parcel, .. } | Self::ReceivePiece { parcel, .. } => parcel.lane.to,
            Self::Settle { parcel, .. } => parcel.lane.from,
        }
    }

    pub(super) fn keys(&self) -> Keys<'_> {
        match self {
            Self::Post { own, .. } => own.keys(),
            Self::PostStream(_, moved) => Keys::One(Some(&moved.from)),
            Self::Receive { .. } | Self::ReceivePiece { .. } | Self::Settle { .. } => Keys::One(None),
        }
    }
}

/// RENAME, RENAMENX or COPY to a key of another shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub from: StreamKey,
    pub to: StreamKey,
    pub kind: MoveKind,
    pub occupied: Occupied,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveKind {
    Rename,
    Copy,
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
    Move { from, to, kind, occupied }
}

wire_enum! {
    Transfer {
        1 => Post { from, own, others },
        2 => PostStream(lane, moved),
        3 => Receive { parcel, part, carrier },
        4 => ReceivePiece { parcel, index, piece, occupied },
        5 => Settle { parcel, rejection },
    }
    MoveKind { 0 => Rename, 1 => Copy }
    Carrier { 0 => Router, 1 => Courier }
}
