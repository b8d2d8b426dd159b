//! The parcels that a shard owes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{Lane, Move, Occupied, ParcelId};
use rivermark_types::limits::LANE_BYTES_MAX;

use crate::stream::Stream;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub enum Parcel {
    /// A part of a transaction, packed.
    Part(Bytes),
    Stream(Arc<LeavingStream>),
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
    /// A stream takes no more memory in the outbox than it did before, so it does not count.
    fn counted_bytes(&self) -> usize {
        match self {
            Self::Part(part) => part.len(),
            Self::Stream(_) => 0,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    lanes: BTreeMap<Lane, Owed>,
}

#[derive(Clone, Debug, Default)]
struct Owed {
    next: u64,
    parcels: BTreeMap<u64, Parcel>,
    bytes: usize,
}

impl Outbox {
    /// An empty outbox that goes on with these numbers.
    pub fn continuing(next: Vec<ParcelId>) -> Self {
        let lane = |next: ParcelId| (next.lane, Owed { next: next.number, ..Owed::default() });
        Self { lanes: next.into_iter().map(lane).collect() }
    }

    /// The id that the next parcel of each lane gets.
    pub fn next_ids(&self) -> Vec<ParcelId> {
        self.lanes.iter().map(|(lane, owed)| ParcelId { lane: *lane, number: owed.next }).collect()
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
        owed.bytes += parcel.counted_bytes();
        owed.parcels.insert(id.number, parcel).is_none()
    }

    pub fn owes(&self, id: ParcelId) -> bool {
        self.lanes.get(&id.lane).is_some_and(|owed| owed.parcels.contains_key(&id.number))
    }

    pub fn remove(&mut self, id: ParcelId) -> Option<Parcel> {
        let owed = self.lanes.get_mut(&id.lane)?;
        owed.parcels.remove(&id.number).inspect(|parcel| owed.bytes -= parcel.counted_bytes())
    }

    /// The oldest parcels of each lane, at most `count` of each.
    pub fn oldest(&self, count: usize) -> impl Iterator<Item = (ParcelId, &Parcel)> {
        self.lanes.iter().flat_map(move |(&lane, owed)| {
            owed.parcels.iter().take(count).map(move |(&number, parcel)| (ParcelId { lane, number }, parcel))
        })
    }
}
