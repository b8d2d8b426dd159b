//! A group's pending entries (its PEL), ordered by id and also by when they may be claimed.
//!
//! Entries released by XNACK may be claimed first, in the order of their release, then those that a policy has
//! left waiting, then all others, longest idle first. Under a policy, these three are *ready*, *waiting* and *leased*.
//! An entry that is *queued* in a [key queue](key_queues) cannot be claimed, and is not in that order.
//! All changes of records go through [`Pending::insert`], [`Pending::insert_unowned`], [`Pending::update`] and
//! [`Pending::remove`], which maintain both orders.

pub(crate) mod key_queues;

use std::num::NonZeroU64;

use rivermark_types::{EntryId, UnixMillis};

use self::key_queues::KeyQueues;
use crate::chunk_map::ChunkMap;
use crate::sizes;
use crate::stream::consumer::ConsumerId;

/// The greatest delivery count.
pub(crate) const DELIVERY_COUNT_MAX: u64 = i64::MAX.cast_unsigned();

/// The end of the wait of a parked entry: one that was given up, but cannot become a dead letter.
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
    /// The entry has not been delivered, and is released when it is the first of its key queue.
    Queued,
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
    queued: u64,
    key_queues: Option<Box<KeyQueues>>,
    next_sequence: u64,
}

impl PendingRecord {
    pub const QUEUED: Self = Self::unowned(Owner::Queued, 0);

    pub const fn unowned(owner: Owner, delivery_count: u64) -> Self {
        Self { owner, delivery_time: UnixMillis::new(0), delivery_count, connection: None }
    }

    pub fn is_queued(&self) -> bool {
        matches!(self.owner, Owner::Queued)
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.owner, Owner::Released { .. })
    }

    /// Whether it waits for its first delivery.
    pub fn is_unstarted(&self) -> bool {
        self.delivery_count == 0 && (self.is_queued() || self.is_ready())
    }

    pub fn consumer(&self) -> Option<ConsumerId> {
        match self.owner {
            Owner::Consumer(id) => Some(id),
            Owner::Released { .. } | Owner::Waiting { .. } | Owner::Queued => None,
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

    fn claim_key(&self, id: EntryId) -> Option<ClaimKey> {
        match self.owner {
            Owner::Released { sequence } => Some(ClaimKey::Unowned(sequence, id)),
            Owner::Waiting { until } => Some(ClaimKey::Waiting(until, id)),
            Owner::Consumer(_) => Some(ClaimKey::Delivered(self.delivery_time, id)),
            Owner::Queued => None,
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
        self.unowned - self.waiting - self.queued
    }

    pub fn queued(&self) -> u64 {
        self.queued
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
            if let Some(key_queues) =
                self.key_queues.as_mut().filter(|_| replaced.is_queued() != record.is_queued())
            {
                key_queues.set_queued(id, record.is_queued());
            }
        }
        self.count(&record, |total| *total += 1);
        if let Some(key) = record.claim_key(id) {
            self.by_claim_order.insert(key, ());
        }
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
        if self.key_queues.is_some() {
            self.leave_queue(id, record.is_queued());
        }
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

    /// It takes a step for each run of records, not for each record.
    pub fn count_after(&self, id: EntryId) -> u64 {
        id.successor().map_or(0, |first| self.by_id.between(first, None).count() as u64)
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
        self.len() * sizes::PENDING
            + (self.len() - self.unowned as usize) * sizes::OWNED
            + self.key_queues.as_ref().map_or(0, |key_queues| key_queues.len() * sizes::KEY_QUEUE_MEMBER)
    }

    pub fn is_valid(&self) -> bool {
        let indexed = self.by_id.iter().all(|(id, record)| {
            record.claim_key(*id).is_none_or(|key| self.by_claim_order.contains_key(&key))
        });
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
            && self.by_claim_order.len() + self.queued as usize == self.by_id.len()
            && self.iter().filter(|(_, record)| record.is_queued()).count() as u64 == self.queued
            && self.key_queues_are_valid()
            && unowned == self.unowned
            && self.iter().filter(|(_, record)| record.is_ready()).count() as u64 == self.ready()
    }

    fn unindex(&mut self, id: EntryId, record: &PendingRecord) {
        if let Some(key) = record.claim_key(id) {
            self.by_claim_order.remove(&key);
        }
        if record.has_failed() {
            self.failed.remove(&id);
        }
        self.count(record, |total| *total -= 1);
    }

    #[inline]
    fn count(&mut self, record: &PendingRecord, change: impl Fn(&mut u64)) {
        match record.owner {
            Owner::Consumer(_) => return,
            Owner::Released { .. } => {}
            Owner::Waiting { .. } => change(&mut self.waiting),
            Owner::Queued => change(&mut self.queued),
        }
        change(&mut self.unowned);
    }
}
