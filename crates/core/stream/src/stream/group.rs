//! A consumer group: its cursor, its lag, and the pending entries of its consumers.
//!
//! The bookkeeping of `entries_read` follows Redis 8. The number counts up as long as nothing after the
//! cursor has been deleted, is recalculated where the counters allow it, and is unknown otherwise.

use std::num::NonZeroU64;

use bytes::Bytes;
use rivermark_commands::codec::wire_struct;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::dead_letter::Origin;
use rivermark_commands::outcome::Account;
use rivermark_commands::policy::{FieldCounts, GroupPolicy, Locator, Selection};
use rivermark_commands::{BlobResult, Fields, Rejection};
use rivermark_types::limits::{CONSUMER_IDLE_MS_MAX, PENDING_TO_ORDER_MAX};
use rivermark_types::{EntryId, UnixMillis};

use crate::sizes;
use crate::stream::account::{End, GroupAccount};
use crate::stream::consumer::{ConsumerId, Consumers};
use crate::stream::counts::GroupCounts;
use crate::stream::entries::Finder;
use crate::stream::group_policy::GroupPolicyState;
use crate::stream::group_policy::selection::{is_full, order_key_of};
use crate::stream::jobs::{Job, Jobs, Presence};
use crate::stream::pending::{NEVER, OrderKey, Owner, Pending, PendingRecord};
use crate::stream::progress::Progress;
use crate::timers::{Timer, Timers};

/// The end of a wait that the next batch ends.
const AT_ONCE: UnixMillis = UnixMillis::new(0);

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
    /// In order. Only a group with an account has any.
    pub jumps: Vec<Jump>,
}

/// Once the group has read all entries up to `from`, its cursor moves to `to`. See `jumps.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Jump {
    pub from: EntryId,
    pub to: EntryId,
}

wire_struct! { Jump { from, to } }

/// A consumer that gets entries, and the connection on which it does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holder {
    pub consumer: ConsumerId,
    pub connection: Option<NonZeroU64>,
}

impl Group {
    pub fn new(last_id: EntryId, entries_read: Option<u64>) -> Self {
        let pending = Pending::default();
        let consumers = Consumers::default();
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
            jumps: Vec::new(),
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

    /// Like [`Self::lose`], for an entry that a client removes on purpose.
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

/// What a policy means for its group: how many entries a consumer may get, and what follows a failed delivery.
impl Group {
    pub fn timers(&self) -> Timers {
        let Some(policy) = &self.policy else { return Timers::NONE };
        let sweep = (self.consumers.len() > 0).then(|| policy.next_sweep());
        let wait = [self.next_wait_end(), policy.paused_until, sweep].into_iter().flatten().min();
        Timers::NONE.with(Timer::Lease, self.next_lease_end()).with(Timer::Wait, wait)
    }

    pub fn dead_letter(&self) -> Option<&Bytes> {
        self.policy.as_ref()?.options.dead_letter.as_ref()
    }

    pub fn origins(&self) -> &[Origin] {
        self.account.as_ref().map_or(&[], |account| &account.origins)
    }

    /// The policy, even while an import suspends it.
    pub fn configured_policy(&self) -> Option<&GroupPolicyState> {
        self.policy.as_deref().or_else(|| self.account.as_ref()?.suspended_policy.as_deref())
    }

    /// Whether a pending entry with this delivery count must not be delivered again.
    pub fn is_exhausted(&self, id: EntryId, delivery_count: u64) -> bool {
        self.policy
            .as_ref()
            .is_some_and(|policy| policy.is_exhausted(delivery_count) || self.jobs.is_removed(id))
    }

    /// Whether the delivery with this number is an entry's last. It is made alone, so that a job which crashes its worker takes no
    /// other to the dead letters.
    #[inline]
    pub fn is_last_attempt(&self, delivery: u64) -> bool {
        self.account.is_some() && self.policy.as_ref().is_some_and(|policy| policy.is_exhausted(delivery))
    }

    /// Remembers the connection of a lease that ends without an answer, which may still come. A connection that has answered is not
    /// remembered, because a pool may use it for the next delivery's answer.
    pub fn note_unanswered(&mut self, id: EntryId) {
        if let Some(connection) = self.pending.get(id).and_then(|record| record.connection) {
            self.change_job(id, |job| job.expired = Some(connection.get()));
        }
    }

    /// Whether the delivery that a connection would answer has passed to another.
    pub fn is_superseded(&self, id: EntryId, connection: u64) -> bool {
        self.policy.is_some() && self.jobs.get(id).is_some_and(|job| job.superseded.contains(&connection))
    }

    pub fn next_lease_end(&self) -> Option<UnixMillis> {
        Some(self.pending.oldest_delivery()?.plus_ms(self.policy.as_ref()?.options.ack_wait_ms))
    }

    pub fn next_wait_end(&self) -> Option<UnixMillis> {
        self.pending.first_waiting().map(|(until, _)| until).filter(|until| *until != NEVER)
    }

    /// How many more entries may be leased to all consumers together.
    pub fn shared_capacity(&self) -> u64 {
        self.policy.as_ref().map_or(u64::MAX, |policy| {
            left_of(policy.options.max_pending, self.pending.owned() - self.jobs.removed_leases() as u64)
        })
    }

    /// How many more entries may be leased to a consumer; `None` stands for a new one.
    pub fn capacity(&self, consumer: Option<ConsumerId>) -> u64 {
        let held =
            consumer.map_or(0, |id| self.consumers.get(id).pending.len() - self.jobs.removed_leases_of(id));
        let own =
            self.policy.as_ref().map_or(u64::MAX, |policy| left_of(policy.options.prefetch, held as u64));
        own.min(self.shared_capacity())
    }

    /// Ends a delivery that has failed, or a wait that is over. The entry is ready after `wait_ms`. Returns false, and changes
    /// nothing, if it must be given up instead.
    pub fn retry(&mut self, id: EntryId, delivery_count: u64, wait_ms: u64, now: UnixMillis) -> bool {
        if self.is_exhausted(id, delivery_count) {
            return false;
        }
        match wait_ms {
            0 => self.release(id, delivery_count),
            _ => self.postpone(id, delivery_count, now.plus_ms(wait_ms)),
        }
        true
    }

    pub fn count_redelivered(&mut self, count: u64) {
        if let Some(policy) = &mut self.policy {
            policy.redelivered = policy.redelivered.saturating_add(count);
        }
    }

    pub fn is_paused(&self, now: UnixMillis) -> bool {
        self.policy.as_ref().and_then(|policy| policy.paused_until).is_some_and(|until| now < until)
    }

    pub fn backoff_after(&self, delivery_count: u64) -> u64 {
        self.policy.as_ref().map_or(0, |policy| policy.options.backoff_after(delivery_count))
    }

    /// Deletes the consumers that are gone, if it is time to look for them. Returns how many it has looked at.
    pub fn sweep_consumers(&mut self, now: UnixMillis) -> u64 {
        let Some(policy) = self.policy.as_mut().filter(|policy| policy.next_sweep() <= now) else { return 0 };
        policy.swept_at = now;
        let seen = self.consumers.len() as u64;
        let consumers = self.consumers.iter().map(|(_, one)| one);
        let idle = consumers
            .filter(|one| one.pending.is_empty() && now.since_ms(one.seen_time) >= CONSUMER_IDLE_MS_MAX);
        for name in idle.map(|one| one.name.clone()).collect::<Vec<_>>() {
            self.consumers.remove(&name);
        }
        seen
    }
}

/// When the entries of a [key queue](crate::stream::pending) get their turn.
///
/// An entry is *queued* until the others of its key are gone. After XGROUP SETID backwards, it also waits until the cursor has passed it
/// again, or it would overtake the earlier entries that are offered again. It stays pending meanwhile, so the group still owns it.
///
/// Invariant: the first member of a key queue is not queued, unless it [waits for the cursor](Group::awaits_cursor), or an import has
/// [suspended the order](Group::suspend_order).
impl Group {
    /// Whether a pending entry lies after the cursor. A redriven one may not be in the stream, where the cursor would find it.
    pub fn awaits_cursor(&self, id: EntryId) -> bool {
        id > self.last_id && self.jobs.presence(id) == Presence::InStream
    }

    /// Makes an entry wait for its turn, which [`Self::advance`] must then check. It goes before a later one that has not been delivered.
    pub fn enqueue(&mut self, id: EntryId, key: OrderKey) {
        if let Some((later, false)) = self.pending.head(key)
            && id < later
            && self.pending.get(later).is_some_and(PendingRecord::is_unstarted)
        {
            self.mark_queued(later);
        }
        self.pending.insert(id, PendingRecord::QUEUED);
        self.pending.join(id, key);
    }

    /// The queued entry of a key that has nothing to wait for.
    pub fn next_in_order(&self, key: OrderKey) -> Option<EntryId> {
        self.pending
            .head(key)
            .filter(|(id, is_queued)| *is_queued && !self.awaits_cursor(*id) && self.policy.is_some())
            .map(|(id, _)| id)
    }

    pub fn advance(&mut self, key: OrderKey) {
        if let Some(id) = self.next_in_order(key) {
            self.pending.insert_unowned(id, 0);
        }
    }

    /// Must follow each move of the cursor that may pass pending entries.
    pub fn follow_cursor(&mut self, before: EntryId) {
        let cursor = self.last_id;
        if cursor < before && self.is_ordered() {
            let ready = self.pending.by_claim_order().take_while(|(_, record)| record.is_ready());
            let early = ready.filter(|(id, record)| record.is_unstarted() && self.awaits_cursor(*id));
            for id in early.map(|(id, _)| id).collect::<Vec<_>>() {
                let key = self.pending.order_key_of(id);
                // An import has suspended the key queues. Its end releases the entries that have no key.
                if key.is_some() || self.policy.is_none() {
                    self.mark_queued(id);
                }
                if let Some(key) = key {
                    self.advance(key);
                }
            }
        } else if let Some(first) = before.successor().filter(|first| *first <= cursor) {
            let passed: Vec<_> = self.pending.order_keys(&first, &cursor).collect();
            for key in passed {
                self.advance(key);
            }
        }
    }

    /// The key of a job whose entry was removed. Only its key queue still has it.
    pub fn removed_order_key(&self, id: EntryId) -> Option<OrderKey> {
        self.pending.order_key_of(id).filter(|_| self.jobs.is_removed(id))
    }

    /// During an import, only removed jobs are in key queues. Its end reads the keys of the others.
    pub fn suspend_order(&mut self) {
        let jobs = self.jobs.all().iter();
        let removed: Vec<_> = jobs.filter_map(|(id, _)| Some((*id, self.removed_order_key(*id)?))).collect();
        self.pending.clear_order_keys();
        for (id, key) in removed {
            self.pending.join(id, key);
        }
    }

    /// Replaces all key queues. The queued entries that then have nothing to wait for become ready, by id.
    pub fn set_order_keys(&mut self, members: Vec<(EntryId, OrderKey)>) {
        self.pending.clear_order_keys();
        for (id, key) in members {
            self.pending.join(id, key);
        }
        for id in self.pending.queued_ids().collect::<Vec<_>>() {
            match self.pending.order_key_of(id) {
                Some(key) => self.advance(key),
                None => _ = self.pending.insert_unowned(id, 0),
            }
        }
    }
}

impl Group {
    /// Records that a read has moved the cursor past this many entries. Returns whether the caller has to
    /// recount.
    #[inline]
    pub fn count_delivered(&mut self, delivered: u64, stream: &Progress) -> bool {
        let Some(counts) = &mut self.counts else { return false };
        counts.delivered = counts.delivered.saturating_add(delivered);
        let left = match self.last_id >= stream.last_id {
            true => Some(0),
            false => counts.undelivered(stream).map(|undelivered| undelivered.saturating_sub(delivered)),
        };
        self.set_undelivered(stream, left);
        left.is_none()
    }

    /// A group that has no account yet shows the one that it would start with.
    pub fn current_account(&self, stream: &Progress) -> Account {
        let counts = self.counts.unwrap_or_default();
        let undelivered = counts.undelivered(stream).unwrap_or(0);
        let trimmed = counts.trimmed(stream);
        let open = undelivered + self.pending.len() as u64;
        let Some(account) = &self.account else {
            return Account { offered: open, open, ..Account::default() };
        };
        Account {
            offered: self.passed.wrapping_add(undelivered + trimmed),
            acknowledged: account.acknowledged,
            open,
            dead_lettered: account.dead_lettered,
            discarded: account.discarded,
            lost: account.lost.wrapping_add(trimmed),
            filtered: account.filtered,
        }
    }

    /// Starts an account from the open entries.
    pub fn open_account(&mut self, stream: &Progress) {
        self.set_undelivered(stream, self.counts.and_then(|counts| counts.undelivered(stream)));
        // The dead letters that it had before or has imported stay its own.
        let origins = self.account.take().map(|account| account.origins).unwrap_or_default();
        self.account.insert(Box::default()).origins = origins;
        self.passed = self.pending.len() as u64;
    }

    #[inline]
    pub fn lacks_position(&self) -> bool {
        self.account.is_some() && self.counts.is_some_and(|counts| counts.position.is_none())
    }

    /// Records that entries after the cursor were removed, other than by a trim.
    pub(crate) fn miss(&mut self, end: End, missed: u64) {
        let Some(counts) = &mut self.counts else { return };
        counts.missed = counts.missed.saturating_add(missed);
        self.withdraw_offers(end, missed);
    }

    /// A job after the cursor is about to be trimmed. What becomes of the job says whether the entry is lost, not its second offer.
    pub fn discard_second_offer(&mut self, is_kept: bool) {
        if is_kept { self.withdraw_offers(End::Discarded, 1) } else { self.miss(End::Discarded, 1) }
    }

    fn withdraw_offers(&mut self, end: End, count: u64) {
        let Some(counts) = &mut self.counts else { return };
        counts.position = counts.position.map(|position| position.wrapping_add(count));
        self.end_undelivered(end, count);
    }

    pub(crate) fn end_undelivered(&mut self, end: End, count: u64) {
        self.pass(count);
        self.book(end, count);
    }

    pub(crate) fn set_undelivered(&mut self, stream: &Progress, undelivered: Option<u64>) {
        let Some(counts) = &mut self.counts else { return };
        let trimmed = counts.trimmed(stream);
        counts.set_undelivered(stream, undelivered);
        self.end_undelivered(End::Lost, trimmed);
    }
}

impl Group {
    #[inline]
    pub fn owns_jobs(&self) -> bool {
        self.policy.is_some() && self.account.is_some()
    }

    /// Whether a trim must copy the group's pending entries.
    pub fn keeps_trimmed(&self) -> bool {
        self.owns_jobs() && self.dead_letter().is_some()
    }

    /// The pending entries from an id on for which the group relies on the stream.
    pub fn jobs_in_stream<'a>(
        &'a self,
        first: &'a EntryId,
        last: &'a EntryId,
    ) -> impl Iterator<Item = EntryId> {
        self.pending
            .range(first, last)
            .map(|(id, _)| *id)
            .filter(|id| self.jobs.presence(*id) == Presence::InStream)
    }

    /// Takes an entry from a consumer that is deleted, for the others.
    pub fn take_back(&mut self, id: EntryId) {
        let Some(count) = self.pending.get(id).map(|record| record.delivery_count) else { return };
        self.note_unanswered(id);
        if self.jobs.is_removed(id) { self.postpone(id, count, AT_ONCE) } else { self.release(id, count) }
    }

    /// Lets the timer try again to dead-letter the parked entries.
    pub fn unpark(&mut self) {
        let parked =
            self.pending.iter().filter(|(_, record)| record.owner == Owner::Waiting { until: NEVER });
        for (id, record) in parked.copied().collect::<Vec<_>>() {
            self.postpone(id, record.delivery_count, AT_ONCE);
        }
    }

    /// A worker that has the lease may still acknowledge the job. Without a policy, the record stays, as in Redis.
    pub(crate) fn remove_job(&mut self, id: EntryId, presence: Presence, fields: Option<Fields>) {
        let is_kept = fields.is_some();
        self.change_job(id, |job| (job.presence, job.fields) = (presence, fields));
        match self.pending.get(id).filter(|record| record.consumer().is_none() && self.owns_jobs()) {
            Some(record) if is_kept => self.postpone(id, record.delivery_count, AT_ONCE),
            Some(_) => _ = self.lose(id),
            None => {}
        }
    }

    /// The ones of these ordered ids that are pending. It goes through the shorter of the two lists.
    pub(crate) fn pending_among(&self, ids: &[EntryId]) -> Vec<EntryId> {
        if self.pending.len() < ids.len() {
            self.pending.iter().map(|(id, _)| *id).filter(|id| ids.binary_search(id).is_ok()).collect()
        } else {
            ids.iter().copied().filter(|id| self.pending.get(*id).is_some()).collect()
        }
    }
}

impl Group {
    /// `None` unless the group orders or filters.
    #[inline]
    pub fn field_counts(&self) -> Option<FieldCounts> {
        self.selection()?;
        self.policy.as_ref().map(|policy| policy.fields)
    }

    /// `None` if reads deliver every entry that they reach.
    #[inline]
    pub fn selection(&self) -> Option<&Selection> {
        self.policy.as_ref().map(|policy| &policy.options.selection).filter(|selection| selection.is_on())
    }

    #[inline]
    pub fn order_field(&self) -> Option<&Bytes> {
        self.policy.as_ref()?.options.selection.order_field.as_ref()
    }

    pub fn order(&self) -> Option<Locator<'_>> {
        self.policy.as_ref()?.options.selection.order()
    }

    /// Stores the counts after a read that has queued so many entries.
    pub fn keep_counts(&mut self, fields: FieldCounts, queued: u64) {
        if let Some((policy, counts)) = self.policy.as_mut().zip(self.counts.as_mut()) {
            policy.fields = fields;
            counts.unstarted = counts.unstarted.saturating_add(queued);
        }
    }

    /// Records that consumers have got so many pending entries whose delivery count was zero.
    pub fn count_started(&mut self, count: u64) {
        if let Some(counts) = &mut self.counts {
            counts.unstarted = counts.unstarted.saturating_sub(count);
        }
    }

    /// Whether MAXQUEUED stops the cursor.
    pub fn is_queue_full(&self) -> bool {
        self.selection().is_some_and(|selection| {
            is_full(selection, &self.pending, self.pending.count_after(self.last_id))
        })
    }

    pub fn filtered(&self) -> u64 {
        self.account.as_ref().map_or(0, |account| account.filtered)
    }

    /// The key queue in which a pending entry, or one that is about to be, belongs.
    pub fn find_order_key(&self, id: EntryId, entries: &mut Finder<'_>) -> BlobResult<Option<OrderKey>> {
        let Some(field) = &self.order() else { return Ok(None) };
        Ok(self.jobs.entry(id, entries)?.and_then(|entry| order_key_of(entry.pairs().into_iter(), field)))
    }

    /// The selection, even while an import suspends it.
    fn configured_selection(&self) -> Option<&Selection> {
        self.configured_policy().map(|policy| &policy.options.selection)
    }

    /// Whether it has an ORDERFIELD, even while an import suspends that.
    pub fn is_ordered(&self) -> bool {
        self.configured_selection().is_some_and(|selection| selection.order_field.is_some())
    }

    /// Why the group must not deliver entries to a reader. Without its policy, it would neither order nor filter them.
    #[inline]
    pub fn refusal(&self, acknowledgement: Acknowledgement) -> Option<Rejection> {
        let selection = self.configured_selection().filter(|selection| selection.is_on())?;
        if self.policy.is_none() {
            return Some(Rejection::SelectionSuspended);
        }
        (acknowledgement == Acknowledgement::Implicit && selection.order_field.is_some())
            .then_some(Rejection::OrderNeedsAck)
    }

    /// Whether the policy may become `new`. Returns whether that changes the key queues.
    pub fn check_reordering(&self, new: Option<&GroupPolicy>) -> Result<bool, Rejection> {
        let field = new.and_then(|policy| policy.selection.order());
        let queued = self.pending.queued();
        let pending = self.pending.len() as u64;
        if field == self.order() {
            Ok(false)
        } else if queued > 0 && (field.is_some() || new.is_none()) {
            Err(Rejection::EntriesQueued(queued))
        } else if field.is_some() && pending > PENDING_TO_ORDER_MAX {
            Err(Rejection::TooManyToOrder(pending))
        } else {
            Ok(true)
        }
    }
}

fn left_of(limit: u64, used: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit.saturating_sub(used) }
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
