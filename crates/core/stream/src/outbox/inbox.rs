//! The parcels that a shard has received. It remembers them for good, because a sender may be away for any time.
//!
//! Parcels may overtake each other on their way, but all of them arrive. One that is early is queued. Version 2 applies it at
//! once, so the numbers of a lane that were applied are a mark, and a few above it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::command::{Lane, Message, ParcelId, Reservation};
use rivermark_types::StreamKey;

use crate::sizes;
use crate::stream::Stream;

#[derive(Clone, Debug, Default)]
pub(crate) struct Inbox {
    /// For each lane, the lowest number that has not been applied.
    pub marks: BTreeMap<Lane, u64>,
    /// Parcels that were applied ahead of their lane's mark.
    pub ahead: BTreeSet<ParcelId>,
    pub arriving: BTreeMap<ParcelId, ArrivingStream>,
    queued: BTreeMap<ParcelId, Message>,
    queued_bytes: usize,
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

    /// The parcel whose turn it is.
    pub fn next_of(&self, lane: Lane) -> ParcelId {
        ParcelId { lane, number: self.marks.get(&lane).copied().unwrap_or(0) }
    }

    /// The queued message whose turn it is.
    pub fn head(&self, lane: Lane) -> Option<(ParcelId, Message)> {
        let next = self.next_of(lane);
        self.queued.get(&next).map(|message| (next, message.clone()))
    }

    /// Replaces what is queued under the same number.
    pub fn enqueue(&mut self, parcel: ParcelId, message: &Message) {
        // Copied, because it would keep the whole log entry in memory.
        let message = match message {
            Message::Part(part) => Message::Part(Bytes::copy_from_slice(part)),
            Message::Reserve(reservation) => {
                Message::Reserve(Reservation { key: reservation.key.detached(), ..*reservation })
            }
            Message::Cancel => Message::Cancel,
        };
        self.queued_bytes += bytes_of(&message);
        self.queued_bytes -= self.queued.insert(parcel, message).as_ref().map_or(0, bytes_of);
    }

    pub fn is_queued(&self, parcel: ParcelId) -> bool {
        self.queued.contains_key(&parcel)
    }

    pub fn get_queued(&self, parcel: ParcelId) -> Option<&Message> {
        self.queued.get(&parcel)
    }

    pub fn queued(&self) -> impl Iterator<Item = (ParcelId, &Message)> {
        self.queued.iter().map(|(parcel, message)| (*parcel, message))
    }

    pub fn queued_lanes(&self) -> BTreeSet<Lane> {
        self.queued.keys().map(|parcel| parcel.lane).collect()
    }

    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Notes that a parcel has been applied.
    pub fn add(&mut self, parcel: ParcelId) {
        self.queued_bytes -= self.queued.remove(&parcel).as_ref().map_or(0, bytes_of);
        self.ahead.insert(parcel);
        let mark = self.marks.entry(parcel.lane).or_default();
        while self.ahead.remove(&ParcelId { number: *mark, ..parcel }) {
            *mark = mark.saturating_add(1);
        }
    }
}

fn bytes_of(message: &Message) -> usize {
    sizes::OUTBOX_MESSAGE + if let Message::Part(part) = message { part.len() } else { 0 }
}
