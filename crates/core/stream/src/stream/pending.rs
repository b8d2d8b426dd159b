//! A group's pending entries (its PEL), ordered by id and also by when they may be claimed.
//!
//! Entries released by XNACK may be claimed first, in the order of their release, then those that a policy has
//! left waiting, then all others, longest idle first. Under a policy, these three are *ready*, *waiting* and *leased*.
//! An entry that is *queued* in a key queue cannot be claimed, and is not in that order.
//! All changes of records go through [`Pending::insert`], [`Pending::insert_unowned`], [`Pending::update`] and
//! [`Pending::remove`], which maintain both orders.

use std::num::NonZeroU64;

use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::{EntryId, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::digest::Digest;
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

    pub fn by_id(&self) -> &ChunkMap<EntryId, PendingRecord> {
        &self.by_id
    }

    /// Every released entry has a lower [`Owner::Released`] number.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Counting takes a step for each run of records, not for each record.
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
    pub fn count_below(&self, id: EntryId) -> usize {
        self.by_id.rank(&id)
    }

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

/// Key queues: the pending entries that have the same value in their group's ORDERFIELD.
///
/// This is the index. `stream/group.rs` decides when a member ceases to be queued.
impl Pending {
    pub fn order_key_of(&self, id: EntryId) -> Option<OrderKey> {
        self.key_queues.as_ref()?.of_entry.get(&id).copied()
    }

    /// The key queue of each member.
    pub fn all_order_keys(&self) -> ChunkMap<EntryId, OrderKey> {
        self.key_queues.as_ref().map(|key_queues| key_queues.of_entry.clone()).unwrap_or_default()
    }

    /// Whether an entry has to wait for another member of a key queue.
    pub fn is_behind(&self, id: EntryId, key: OrderKey) -> bool {
        self.first_in(key).is_some_and(|first| !first.is_queued || first.id < id)
    }

    /// The member that is in progress, or else the lowest queued one, and whether it is queued.
    pub fn head(&self, key: OrderKey) -> Option<(EntryId, bool)> {
        self.first_in(key).map(|first| (first.id, first.is_queued))
    }

    /// The key queue of each member from `first` to `last`.
    pub fn order_keys<'a>(&'a self, first: &'a EntryId, last: &'a EntryId) -> impl Iterator<Item = OrderKey> {
        self.key_queues.iter().flat_map(|it| it.of_entry.range(first, last)).map(|(_, key)| *key)
    }

    /// Adds a pending entry that is in no key queue to one, in its present state.
    pub fn join(&mut self, id: EntryId, key: OrderKey) {
        let Some(is_queued) = self.get(id).map(PendingRecord::is_queued) else { return };
        let key_queues = self.key_queues.get_or_insert_default();
        key_queues.of_entry.insert(id, key);
        key_queues.members.insert(Member { key, is_queued, id }, ());
    }

    /// Takes a pending entry out of its key queue, if it is in one.
    pub fn leave(&mut self, id: EntryId) {
        self.leave_queue(id, self.get(id).is_some_and(PendingRecord::is_queued));
    }

    /// The queued entries stay so until the group sets new order keys.
    pub fn clear_order_keys(&mut self) {
        self.key_queues = None;
    }

    pub fn queued_ids(&self) -> impl Iterator<Item = EntryId> {
        let queued = self.iter().filter(|(_, record)| record.owner == Owner::Queued);
        queued.map(|(id, _)| *id).take(self.queued as usize)
    }

    /// The members of all key queues that are not queued.
    pub fn queue_heads(&self) -> impl Iterator<Item = (EntryId, OrderKey)> {
        self.members().filter(|member| !member.is_queued).map(|member| (member.id, member.key))
    }

    pub fn backlogs(&self) -> impl Iterator<Item = Backlog> {
        let mut members = self.members().peekable();
        let key_queues = std::iter::from_fn(move || {
            let first = members.next()?;
            let own = std::iter::from_fn(|| members.next_if(|member| member.key == first.key));
            // A key that is queued as a whole waits for the cursor, not for an entry.
            let mut queued = own.filter(|member| member.is_queued && !first.is_queued);
            let backlog = |next: Member| Backlog { first: first.id, first_queued: next.id, queued: 0 };
            Some(queued.next().map(backlog).map(|it| Backlog { queued: 1 + queued.count() as u64, ..it }))
        });
        key_queues.flatten()
    }

    fn leave_queue(&mut self, id: EntryId, is_queued: bool) {
        let Some(key_queues) = &mut self.key_queues else { return };
        let Some(key) = key_queues.of_entry.remove(&id) else { return };
        key_queues.members.remove(&Member { key, is_queued, id });
    }

    fn key_queues_are_valid(&self) -> bool {
        let is_indexed = |Member { key, is_queued, id }| {
            self.order_key_of(id) == Some(key)
                && self.get(id).map(PendingRecord::is_queued) == Some(is_queued)
        };
        self.members().all(is_indexed)
            && self.members().count() == self.key_queues.as_ref().map_or(0, |it| it.len())
    }

    fn first_in(&self, key: OrderKey) -> Option<Member> {
        self.key_queues.as_ref()?.first(key)
    }

    fn members(&self) -> impl Iterator<Item = Member> {
        self.key_queues.iter().flat_map(|key_queues| key_queues.members.iter()).map(|(member, ())| *member)
    }
}

/// A hash of the value. It is stored, so that an XACK reads no entry. A collision only makes two keys wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderKey(u64);

/// In a key queue, the queued members come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    key: OrderKey,
    is_queued: bool,
    id: EntryId,
}

#[derive(Clone, Debug, Default)]
struct KeyQueues {
    of_entry: ChunkMap<EntryId, OrderKey>,
    members: ChunkMap<Member, ()>,
}

/// A key queue that has queued entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The entry that holds up the others.
    pub first: EntryId,
    pub first_queued: EntryId,
    pub queued: u64,
}

impl OrderKey {
    pub fn of(value: &[u8]) -> Self {
        let mut digest = Digest::default();
        digest.update(value);
        Self(digest.value())
    }
}

impl WireValue for OrderKey {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::decode(reader).map(Self)
    }
}

impl KeyQueues {
    pub fn len(&self) -> usize {
        self.of_entry.len()
    }

    /// Must be called when a record is queued, or ceases to be.
    pub fn set_queued(&mut self, id: EntryId, is_queued: bool) {
        if let Some(&key) = self.of_entry.get(&id) {
            self.members.remove(&Member { key, is_queued: !is_queued, id });
            self.members.insert(Member { key, is_queued, id }, ());
        }
    }

    fn first(&self, key: OrderKey) -> Option<Member> {
        let mut members = self.members.range_from(&Member { key, is_queued: false, id: EntryId::MIN });
        members.next().map(|(member, ())| *member).filter(|member| member.key == key)
    }
}
