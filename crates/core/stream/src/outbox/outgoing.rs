//! The parcels that a shard owes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{Lane, Move, MoveKind, Occupied, ParcelId, Reservation};
use rivermark_types::limits::LANE_BYTES_MAX;

use crate::sizes;
use crate::stream::Stream;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub enum Parcel {
    /// A part of a transaction, packed.
    Part(Bytes),
    /// A move that is not decided. It becomes one of the next two.
    Move(Arc<PendingMove>),
    Stream(Arc<LeavingStream>),
    Cancel,
}

#[derive(Clone, Debug)]
pub struct PendingMove {
    pub(crate) moved: Move,
    pub reservation: Reservation,
}

/// A stream on its way to another shard.
#[derive(Clone, Debug)]
pub struct LeavingStream {
    pub(crate) moved: Move,
    pub(crate) stream: Stream,
}

impl LeavingStream {
    /// What the receiver does if the new key exists.
    pub fn occupied(&self) -> Occupied {
        self.moved.occupied
    }
}

impl Parcel {
    /// What counts against [`LANE_BYTES_MAX`].
    fn part_bytes(&self) -> usize {
        if let Self::Part(part) = self { part.len() } else { 0 }
    }

    /// A copy shares its memory with the original.
    fn memory_bytes(&self) -> usize {
        sizes::OUTBOX_MESSAGE
            + match self {
                Self::Stream(leaving) if leaving.moved.kind == MoveKind::Rename => {
                    leaving.stream.memory_bytes()
                }
                other => other.part_bytes(),
            }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    lanes: BTreeMap<Lane, Owed>,
    memory_bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Owed {
    next: u64,
    parcels: BTreeMap<u64, Parcel>,
    /// The numbers of the moves that are not decided.
    undecided: BTreeSet<u64>,
    bytes: usize,
}

impl Outbox {
    /// An empty outbox that goes on with these numbers.
    pub fn continuing(next: Vec<ParcelId>) -> Self {
        let lane = |next: ParcelId| (next.lane, Owed { next: next.number, ..Owed::default() });
        Self { lanes: next.into_iter().map(lane).collect(), memory_bytes: 0 }
    }

    /// The id that the next parcel of each lane gets.
    pub fn next_ids(&self) -> Vec<ParcelId> {
        self.lanes.iter().map(|(lane, owed)| ParcelId { lane: *lane, number: owed.next }).collect()
    }

    pub fn next_number(&self, lane: Lane) -> u64 {
        self.lanes.get(&lane).map_or(0, |owed| owed.next)
    }

    pub fn is_full(&self, lane: Lane) -> bool {
        self.lanes.get(&lane).is_some_and(|owed| owed.bytes >= LANE_BYTES_MAX)
    }

    /// Returns the parcel's number.
    pub fn post(&mut self, lane: Lane, parcel: Parcel) -> u64 {
        let owed = self.lanes.entry(lane).or_default();
        let number = owed.next;
        owed.next = number.saturating_add(1);
        self.insert(ParcelId { lane, number }, parcel);
        number
    }

    /// False if the number was never given out, or is taken.
    pub fn insert(&mut self, id: ParcelId, parcel: Parcel) -> bool {
        let Some(owed) = self.lanes.get_mut(&id.lane).filter(|owed| id.number < owed.next) else {
            return false;
        };
        owed.bytes += parcel.part_bytes();
        owed.undecided.extend(matches!(parcel, Parcel::Move(_)).then_some(id.number));
        self.memory_bytes += parcel.memory_bytes();
        owed.parcels.insert(id.number, parcel).is_none()
    }

    pub fn get(&self, id: ParcelId) -> Option<&Parcel> {
        self.lanes.get(&id.lane)?.parcels.get(&id.number)
    }

    pub fn remove(&mut self, id: ParcelId) -> Option<Parcel> {
        let owed = self.lanes.get_mut(&id.lane)?;
        let parcel = owed.parcels.remove(&id.number)?;
        owed.bytes -= parcel.part_bytes();
        owed.undecided.remove(&id.number);
        self.memory_bytes -= parcel.memory_bytes();
        Some(parcel)
    }

    pub fn first_undecided(&self, lane: Lane) -> Option<u64> {
        self.lanes.get(&lane)?.undecided.first().copied()
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The oldest parcels of each lane, at most `count` of each.
    pub fn oldest(&self, count: usize) -> impl Iterator<Item = (ParcelId, &Parcel)> {
        self.lanes.iter().flat_map(move |(&lane, owed)| {
            owed.parcels.iter().take(count).map(move |(&number, parcel)| (ParcelId { lane, number }, parcel))
        })
    }
}
