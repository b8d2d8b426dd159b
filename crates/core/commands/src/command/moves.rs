//! RENAME, RENAMENX and COPY to a key of another shard.
//!
//! A move first reserves its target key. The sender then decides it in one log entry, in which it takes the stream or
//! cancels. That entry is the linearization point of the move, because every request for a reserved key waits for the
//! stream.

use rivermark_types::{DatabaseIndex, ShardId, StreamKey};

use super::{IfExists, ShardPair};
use crate::codec::{wire_enum, wire_struct};
use crate::outcome::Rejection;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub from: StreamKey,
    pub to: StreamKey,
    pub kind: MoveKind,
    pub if_exists: IfExists,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveKind {
    Rename,
    Copy,
}

/// Whether a shard that is out of memory refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryCheck {
    Skip,
    Enforce,
}

/// A move's request to reserve its target key. The receiver answers it before the stream is taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    pub key: StreamKey,
    /// The size of the stream when the move began.
    pub bytes: u64,
    pub memory: MemoryCheck,
}

/// The receiver's response to a [`Reservation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTarget {
    Missing,
    Exists,
    Refused(Rejection),
}

/// The keys that a lease protects from moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    Keys(Vec<StreamKey>),
    Database(DatabaseIndex),
    All,
}

impl Scope {
    pub fn contains(&self, key: &StreamKey) -> bool {
        match self {
            Self::Keys(keys) => keys.contains(key),
            Self::Database(database) => key.database() == *database,
            Self::All => true,
        }
    }
}

/// The progress of moves at one end of a shard pair while that shard answered some queries. Both numbers are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveWatermarks {
    pub shard_pair: ShardPair,
    /// The other end may show the moves below this number: the sender has decided them, or the receiver has seen their
    /// reservations.
    pub low: u64,
    /// This end may show the moves below this number: the sender has taken their streams, or the receiver has stored them.
    pub high: u64,
}

impl MoveWatermarks {
    /// The watermarks for queries that were answered between two readings.
    pub fn between(before: &[Self], mut after: Vec<Self>) -> Vec<Self> {
        for marks in &mut after {
            marks.low = low_of(before, marks.shard_pair);
        }
        after
    }

    /// Whether the answers of these shards show each move between them on both sides or on neither.
    pub fn are_consistent(shards: &[(ShardId, Vec<Self>)]) -> bool {
        shards.iter().all(|(shard, own)| {
            own.iter().all(|marks| {
                let peer =
                    if marks.shard_pair.from == *shard { marks.shard_pair.to } else { marks.shard_pair.from };
                let theirs = shards.iter().find(|(other, _)| *other == peer);
                theirs.is_none_or(|(_, theirs)| marks.high <= low_of(theirs, marks.shard_pair))
            })
        })
    }
}

fn low_of(all: &[MoveWatermarks], shard_pair: ShardPair) -> u64 {
    all.iter().find(|marks| marks.shard_pair == shard_pair).map_or(0, |marks| marks.low)
}

wire_struct! {
    Move { from, to, kind, if_exists }
    Reservation { key, bytes, memory }
    MoveWatermarks { shard_pair, low, high }
}

wire_enum! {
    MoveKind { 0 => Rename, 1 => Copy }
    MemoryCheck { 0 => Skip, 1 => Enforce }
    MoveTarget { 0 => Missing, 1 => Exists, 2 => Refused(rejection) }
    Scope { 0 => Keys(keys), 1 => Database(database), 2 => All }
}
