//! The parcels that a shard has received. It remembers them for good, because a sender may be away for any time.
//!
//! Parcels may overtake each other, but all of them arrive. So the numbers of a lane are a mark, and a few above it.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::command::{Lane, ParcelId};
use rivermark_types::StreamKey;

use crate::stream::Stream;

#[derive(Clone, Debug, Default)]
pub(crate) struct Inbox {
    /// For each lane, the lowest number that has not arrived.
    pub marks: BTreeMap<Lane, u64>,
    /// Parcels that have arrived ahead of their lane's mark.
    pub ahead: BTreeSet<ParcelId>,
    pub arriving: BTreeMap<ParcelId, ArrivingStream>,
}

/// A stream of which only some pieces are here. Clients do not see it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArrivingStream {
    pub pieces: u64,
    /// The beginning of a record whose end is in a later piece.
    pub waiting: Vec<u8>,
    /// What the complete records describe.
    pub stream: Option<(StreamKey, Stream)>,
}

impl Inbox {
    pub fn has(&self, parcel: ParcelId) -> bool {
        self.marks.get(&parcel.lane).is_some_and(|mark| parcel.number < *mark) || self.ahead.contains(&parcel)
    }

    /// Notes a parcel that was not here before.
    pub fn add(&mut self, parcel: ParcelId) {
        self.ahead.insert(parcel);
        let mark = self.marks.entry(parcel.lane).or_default();
        while self.ahead.remove(&ParcelId { number: *mark, ..parcel }) {
            *mark = mark.saturating_add(1);
        }
    }
}
