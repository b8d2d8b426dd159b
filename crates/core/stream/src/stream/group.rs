//! A consumer group: its cursor, its lag, and the pending entries of its consumers.
//!
//! The bookkeeping of `entries_read` follows Redis 8. The number counts up as long as nothing after the
//! cursor has been deleted, is recalculated where the counters allow it, and is unknown otherwise.

use std::num::NonZeroU64;

use rivermark_types::{EntryId, UnixMillis};

use super::account::{End, GroupAccount};
use super::jobs::{Job, Jobs, Presence};
use crate::sizes;
use crate::stream::consumer::{ConsumerId, Consumers};
use crate::stream::counts::GroupCounts;
use crate::stream::group_policy::GroupPolicyState;
use crate::stream::pending::{Owner, Pending, PendingRecord};
use crate::stream::progress::Progress;

#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// The last delivered id; `>` reads above it.
    pub last_id: EntryId,
    /// How many entries have been read, counted from the first the stream ever had; `None` if unknown.
    pub entries_read: Option<u64>,
    pub pending: Pending,
    pub consumers: Consumers,
    /// Kept from `versions::QUEUES` on.
    pub counts: Option<GroupCounts>,
    pub policy: Option<Box<GroupPolicyState>>,
    /// Kept from `versions::ACCOUNTS` on. The other rules of that version depend on it too, because a group may arrive at a shard
    /// before the version does.
    pub account: Option<Box<GroupAccount>>,
    /// The offers that no longer lie after the cursor. It is counted apart from their ends, so that a forgotten end shows.
    pub passed: u64,
    pub jobs: Jobs,
}

/// A consumer that gets entries, and the connection on which it does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holder {
    pub consumer: ConsumerId,
    pub connection: Option<NonZeroU64>,
}

impl Group {
    pub fn new(last_id: EntryId, entries_read: Option<u64>) -> Self {
        let (pending, consumers) = (Pending::default(), Consumers::default());
        Self {
            last_id,
            entries_read,
            pending,
            consumers,
            counts: None,
            policy: None,
            account: None,
            passed: 0,
            jobs: Jobs::default(),
        }
    }

    /// Moves the cursor to `id`, an entry that was just delivered.
    pub fn deliver(&mut self, id: EntryId, stream: &Progress) {
        match self.entries_read {
            Some(read) if self.last_id >= stream.first_id && !stream.has_tombstones_after(self.last_id) => {
                self.entries_read = Some(read.saturating_add(1));
            }
            _ if stream.entries_added > 0 => self.entries_read = stream.distance(id),
            _ => {}
        }
        self.last_id = id;
    }

    /// The number of entries not yet delivered; `None` if it cannot be determined.
    pub fn lag(&self, stream: &Progress) -> Option<u64> {
        if stream.entries_added == 0 || stream.length == 0 {
            return Some(0);
        }
        if self.last_id < stream.first_id && stream.max_deleted_id < stream.first_id {
            return Some(stream.length);
        }
        let read = match self.entries_read {
            Some(read) if !stream.has_tombstones_after(self.last_id) => read,
            _ => stream.distance(self.last_id)?,
        };
        Some(stream.entries_added.saturating_sub(read))
    }

    /// Removes a pending entry from the group and from its consumer; false if it is not pending.
    pub fn remove_pending(&mut self, id: EntryId, end: End) -> bool {
        let order_key = self.pending.order_key_of(id);
        let Some(record) = self.pending.remove(id) else { return false };
        if let Some(key) = order_key {
            self.advance(key);
        }
        if let Some(consumer) = record.consumer() {
            self.consumers.get_mut(consumer).pending.remove(&id);
        }
        self.jobs.take(id, record.consumer());
        self.book(end, 1);
        true
    }

    /// Counts offers that the cursor passes, or that bypass it. Each must become pending or be [booked](Self::book).
    #[inline]
    pub fn pass(&mut self, count: u64) {
        self.passed = self.passed.wrapping_add(count);
    }

    #[inline]
    pub fn book(&mut self, end: End, count: u64) {
        if let Some(account) = &mut self.account {
            account.book(end, count);
        }
    }

    /// What `passed` must be; `None` without an account.
    pub fn accounted(&self) -> Option<u64> {
        self.account.as_ref().map(|account| account.ended().wrapping_add(self.pending.len() as u64))
    }

    pub fn is_balanced(&self) -> bool {
        self.accounted().is_none_or(|accounted| accounted == self.passed)
    }

    /// Does nothing unless the entry is pending, and the group has an account.
    pub fn change_job(&mut self, id: EntryId, change: impl FnOnce(&mut Job)) {
        if let Some(record) = self.pending.get(id).filter(|_| self.account.is_some()) {
            let mut job = self.jobs.take(id, record.consumer()).unwrap_or_default();
            change(&mut job);
            self.jobs.put(id, record.consumer(), job);
        }
    }

    /// [`Self::remove_pending`] for entries that are done. Returns how many were pending.
    #[inline]
    pub fn acknowledge(&mut self, ids: &[EntryId]) -> u64 {
        let acked = ids.iter().filter(|id| self.remove_pending(**id, End::Acknowledged)).count() as u64;
        if let Some(counts) = &mut self.counts {
            counts.acked = counts.acked.saturating_add(acked);
        }
        acked
    }

    /// [`Self::remove_pending`] for an entry that was removed before it was done.
    pub fn lose(&mut self, id: EntryId) -> bool {
        self.drop_removed(
            id,
            if self.jobs.presence(id) == Presence::Deleted { End::Discarded } else { End::Lost },
        )
    }

    /// The same for an entry that a client removes on purpose.
    pub fn discard(&mut self, id: EntryId) -> bool {
        self.drop_removed(id, End::Discarded)
    }

    fn drop_removed(&mut self, id: EntryId, end: End) -> bool {
        let was_pending = self.remove_pending(id, end);
        if let Some(counts) = &mut self.counts {
            counts.lost = counts.lost.saturating_add(was_pending.into());
        }
        was_pending
    }

    /// The connection to record with a delivery. Only a policy needs it.
    pub fn connection_to_record(&self, connection: Option<u64>) -> Option<NonZeroU64> {
        self.policy.as_ref().and(connection).and_then(NonZeroU64::new)
    }

    /// Makes an entry pending for a consumer, and removes it from any other consumer.
    pub fn assign(&mut self, id: EntryId, holder: Holder, delivery_time: UnixMillis, delivery_count: u64) {
        let Holder { consumer, connection } = holder;
        let record =
            PendingRecord { owner: Owner::Consumer(consumer), delivery_time, delivery_count, connection };
        let before = self.pending.insert(id, record).and_then(|before| before.consumer());
        if before != Some(consumer) {
            self.hand_over(id, before, Some(holder));
        }
    }

    /// Like [`Self::release`], but the entry waits until a time.
    pub fn postpone(&mut self, id: EntryId, delivery_count: u64, until: UnixMillis) {
        let before =
            self.pending.insert(id, PendingRecord::unowned(Owner::Waiting { until }, delivery_count));
        self.hand_over(id, before.and_then(|before| before.consumer()), None);
    }

    /// Makes an entry pending without a consumer, as XNACK does, and removes it from its previous consumer.
    pub fn release(&mut self, id: EntryId, delivery_count: u64) {
        let before = self.pending.insert_unowned(id, delivery_count).and_then(|before| before.consumer());
        self.hand_over(id, before, None);
    }

    /// Makes an entry queued, outside any key queue, and removes it from its consumer.
    pub fn mark_queued(&mut self, id: EntryId) {
        let before = self.pending.insert(id, PendingRecord::QUEUED).and_then(|before| before.consumer());
        self.hand_over(id, before, None);
    }

    /// Whether the entry has yet to be delivered or acknowledged.
    pub fn references(&self, id: EntryId) -> bool {
        self.last_id < id || self.pending.get(id).is_some()
    }

    fn hand_over(&mut self, id: EntryId, from: Option<ConsumerId>, to: Option<Holder>) {
        if let Some(consumer) = from {
            self.consumers.get_mut(consumer).pending.remove(&id);
        }
        if let Some(holder) = to {
            self.consumers.get_mut(holder.consumer).pending.insert(id, ());
        }
        if let Some(mut job) = self.jobs.take(id, from) {
            job.counted_at = None;
            if let Some(holder) = to {
                job.deliver_on(holder.connection.map(NonZeroU64::get));
            }
            self.jobs.put(id, to.map(|holder| holder.consumer), job);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let policy = self.policy.as_ref().map_or(0, |policy| policy.memory_bytes());
        sizes::GROUP
            + self.pending.memory_bytes()
            + self.consumers.memory_bytes()
            + self.jobs.memory_bytes()
            + policy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(length: u64, entries_added: u64, first: u64, last: u64, max_deleted: u64) -> Progress {
        let id = |ms| EntryId::new(ms, 0);
        Progress {
            length,
            entries_added,
            first_id: id(first),
            last_id: id(last),
            max_deleted_id: id(max_deleted),
        }
    }

    #[test]
    fn distance_is_known_only_where_the_counters_allow_it() {
        let check = |stream: Progress, ms: u64, expected: Option<u64>| {
            assert_eq!(stream.distance(EntryId::new(ms, 0)), expected, "{stream:?} at {ms}");
        };
        check(progress(0, 0, 0, 0, 0), 5, Some(0));
        check(progress(0, 9, 0, 9, 9), 3, Some(9));
        let whole = progress(5, 5, 1, 5, 0);
        check(whole, 0, Some(0));
        check(whole, 1, Some(1));
        check(whole, 3, None);
        check(whole, 5, Some(5));
        check(whole, 6, None);
        let trimmed = progress(3, 5, 3, 5, 0);
        check(trimmed, 1, Some(2));
        check(trimmed, 3, Some(3));
        let holed = progress(4, 5, 1, 5, 3);
        check(holed, 2, None);
        check(holed, 0, None);
        check(holed, 4, None);
    }

    #[test]
    fn lag_is_null_behind_a_tombstone() {
        let mut group = Group::new(EntryId::new(1, 0), Some(1));
        assert_eq!(group.lag(&progress(5, 5, 1, 5, 0)), Some(4));
        assert_eq!(group.lag(&progress(4, 5, 1, 5, 3)), None);
        group.last_id = EntryId::new(5, 0);
        group.entries_read = None;
        assert_eq!(group.lag(&progress(4, 5, 1, 5, 3)), Some(0));
        group.last_id = EntryId::MIN;
        assert_eq!(group.lag(&progress(3, 5, 3, 5, 0)), Some(3));
    }
}
