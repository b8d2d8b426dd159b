//! A group's pending entries (its PEL), ordered by id and also by when they may be claimed.
//!
//! Entries released by XNACK may be claimed first, in the order of their release, then those that a policy has
//! left waiting, then all others, longest idle first. Under a policy, these three are *ready*, *waiting* and *leased*.
//! All changes of records go through [`Pending::insert`], [`Pending::insert_unowned`], [`Pending::update`] and
//! [`Pending::remove`], which maintain both orders.

use std::num::NonZeroU64;

use rivermark_types::{EntryId, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::sizes;
use crate::stream::consumer::ConsumerId;

/// The greatest delivery count.
pub(crate) const DELIVERY_COUNT_MAX: u64 = i64::MAX.cast_unsigned();

/// The end of the wait of a parked entry: one that was given up, but cannot become a letter.
pub(crate) const NEVER: UnixMillis = UnixMillis::new(u64::MAX);
/// A pending entry counts as failed once it has been delivered this often.
const FAILED_DELIVERIES: u64 = 5;

/// The consumer that has a pending entry, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Consumer(ConsumerId),
    /// The entry was released; `sequence` is its position among the released entries.
    Released {
        sequence: u64,
    },
    /// The entry is released at this time, if the group still has a policy.
    Waiting {
        until: UnixMillis,
    },
}

/// An entry that was delivered and is not yet acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingRecord {
    pub owner: Owner,
    /// When the entry was last delivered; 0 if it was released by XNACK.
    pub delivery_time: UnixMillis,
    pub delivery_count: u64,
    /// The client connection that got the entry, while it is open and the group has a policy.
    pub connection: Option<NonZeroU64>,
}

/// A record's sort key in the order of claiming.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ClaimKey {
    Unowned(u64, EntryId),
    Waiting(UnixMillis, EntryId),
    Delivered(UnixMillis, EntryId),
}

/// The pending entries of a group. Code that moves a record between consumers must also update the consumers'
/// own lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pending {
    by_id: ChunkMap<EntryId, PendingRecord>,
    by_claim_order: ChunkMap<ClaimKey, ()>,
    /// Derived from the records, so it is in no snapshot or digest.
    failed: ChunkMap<EntryId, ()>,
    unowned: u64,
    waiting: u64,
    next_sequence: u64,
}

impl PendingRecord {
    pub fn unowned(owner: Owner, delivery_count: u64) -> Self {
        Self { owner, delivery_time: UnixMillis::default(), delivery_count, connection: None }
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.owner, Owner::Released { .. })
    }

    pub fn consumer(&self) -> Option<ConsumerId> {
        match self.owner {
            Owner::Consumer(id) => Some(id),
            Owner::Released { .. } | Owner::Waiting { .. } => None,
        }
    }

    /// Time since the last delivery. An entry that was released by XNACK counts as delivered in 1970.
    pub fn idle_ms(&self, now: UnixMillis) -> u64 {
        now.since_ms(self.delivery_time)
    }

    /// Whether the entry may be claimed with this minimum idle time. An entry that was released by XNACK always may.
    pub fn is_idle_for(&self, min_idle_ms: u64, now: UnixMillis) -> bool {
        self.consumer().is_none() || self.idle_ms(now) >= min_idle_ms
    }

    fn has_failed(&self) -> bool {
        self.delivery_count >= FAILED_DELIVERIES
    }

    fn claim_key(&self, id: EntryId) -> ClaimKey {
        match self.owner {
            Owner::Released { sequence } => ClaimKey::Unowned(sequence, id),
            Owner::Waiting { until } => ClaimKey::Waiting(until, id),
            Owner::Consumer(_) => ClaimKey::Delivered(self.delivery_time, id),
        }
    }
}

impl ClaimKey {
    fn id(self) -> EntryId {
        match self {
            Self::Unowned(_, id) | Self::Waiting(_, id) | Self::Delivered(_, id) => id,
        }
    }
}

impl Pending {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The number of records without a consumer.
    pub fn unowned(&self) -> u64 {
        self.unowned
    }

    pub fn owned(&self) -> u64 {
        self.len() as u64 - self.unowned
    }

    pub fn waiting(&self) -> u64 {
        self.waiting
    }

    pub fn ready(&self) -> u64 {
        self.unowned - self.waiting
    }

    pub fn failed(&self) -> &ChunkMap<EntryId, ()> {
        &self.failed
    }

    /// The earliest delivery time among the records that have a consumer.
    pub fn oldest_delivery(&self) -> Option<UnixMillis> {
        self.first_owned().map(|(time, _)| time)
    }

    /// The entry that has been with its consumer for longest, and its delivery time.
    pub fn first_owned(&self) -> Option<(UnixMillis, EntryId)> {
        match self.by_claim_order.above(&ClaimKey::Waiting(NEVER, EntryId::MAX))? {
            (ClaimKey::Delivered(time, id), ()) => Some((*time, *id)),
            _ => None,
        }
    }

    /// The entry whose wait ends first, and when.
    pub fn first_waiting(&self) -> Option<(UnixMillis, EntryId)> {
        match self.by_claim_order.above(&ClaimKey::Unowned(u64::MAX, EntryId::MAX))? {
            (ClaimKey::Waiting(until, id), ()) => Some((*until, *id)),
            _ => None,
        }
    }

    pub fn get(&self, id: EntryId) -> Option<&PendingRecord> {
        self.by_id.get(&id)
    }

    /// Sets a record and returns the one it replaces.
    pub fn insert(&mut self, id: EntryId, record: PendingRecord) -> Option<PendingRecord> {
        let replaced = self.by_id.insert(id, record);
        if let Some(replaced) = &replaced {
            self.unindex(id, replaced);
        }
        if record.consumer().is_none() {
            self.unowned += 1;
            self.waiting += u64::from(!record.is_ready());
        }
        self.by_claim_order.insert(record.claim_key(id), ());
        if record.has_failed() {
            self.failed.insert(id, ());
        }
        replaced
    }

    /// Sets a record without a consumer, which becomes the last of those, and returns the one it replaces.
    pub fn insert_unowned(&mut self, id: EntryId, delivery_count: u64) -> Option<PendingRecord> {
        let owner = Owner::Released { sequence: self.next_sequence };
        self.next_sequence += 1;
        self.insert(id, PendingRecord::unowned(owner, delivery_count))
    }

    /// Changes the record of `id`. Does nothing if the entry is not pending.
    pub fn update(&mut self, id: EntryId, change: impl FnOnce(&mut PendingRecord)) {
        if let Some(mut record) = self.get(id).copied() {
            change(&mut record);
            self.insert(id, record);
        }
    }

    pub fn remove(&mut self, id: EntryId) -> Option<PendingRecord> {
        let record = self.by_id.remove(&id)?;
        self.unindex(id, &record);
        Some(record)
    }

    /// The lowest and the greatest pending id.
    pub fn edges(&self) -> Option<(EntryId, EntryId)> {
        self.by_id.first().zip(self.by_id.last()).map(|((first, _), (last, _))| (*first, *last))
    }

    /// In id order.
    pub fn iter(&self) -> impl Iterator<Item = &(EntryId, PendingRecord)> {
        self.by_id.iter()
    }

    /// In the order in which they may be claimed.
    pub fn by_claim_order(&self) -> impl Iterator<Item = (EntryId, &PendingRecord)> {
        self.by_claim_order.iter().map(|(claim_key, ())| {
            let id = claim_key.id();
            (id, self.get(id).expect("every claim key has a record"))
        })
    }

    /// Records with `start <= id <= end`, in id order.
    pub fn range<'a>(
        &'a self,
        start: &'a EntryId,
        end: &'a EntryId,
    ) -> impl Iterator<Item = &'a (EntryId, PendingRecord)> {
        self.by_id.range(start, end)
    }

    pub fn memory_bytes(&self) -> usize {
        self.len() * sizes::PENDING + (self.len() - self.unowned as usize) * sizes::OWNED
    }

    pub fn is_valid(&self) -> bool {
        let indexed =
            self.by_id.iter().all(|(id, record)| self.by_claim_order.contains_key(&record.claim_key(*id)));
        let unowned = self.iter().filter(|(_, record)| record.consumer().is_none()).count() as u64;
        let issued = self
            .iter()
            .all(|(_, record)| !matches!(record.owner, Owner::Released { sequence } if sequence >= self.next_sequence));
        let failed = self.iter().filter(|(_, record)| record.has_failed()).map(|(id, _)| id);
        self.by_id.is_valid()
            && failed.eq(self.failed.iter().map(|(id, ())| id))
            && self.by_claim_order.is_valid()
            && indexed
            && issued
            && self.by_claim_order.len() == self.by_id.len()
            && unowned == self.unowned
            && self.iter().filter(|(_, record)| record.is_ready()).count() as u64 == self.ready()
    }

    fn unindex(&mut self, id: EntryId, record: &PendingRecord) {
        self.by_claim_order.remove(&record.claim_key(id));
        if record.has_failed() {
            self.failed.remove(&id);
        }
        if record.consumer().is_none() {
            self.unowned -= 1;
            self.waiting -= u64::from(!record.is_ready());
        }
    }
}
