//! Read-only views of the machine's streams and groups, for the crate `inspect`.
//!
//! If a blob is missing, entries end early and counts are too high. The caller learns of that from its [`Blobs`].

use std::sync::Arc;

use rivermark_commands::Blobs;
use rivermark_commands::Fields;
use rivermark_commands::dead_letter::Origin;
use rivermark_commands::outcome::Account;
use rivermark_commands::policy::{GroupPolicy, StreamPolicy};
use rivermark_commands::query::Direction;
use rivermark_commands::value::ValueType;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey, UnixMillis};

use crate::keyspace::ValueTotals;
use crate::machine::Machine;
use crate::stream::Stream;
use crate::stream::block::Block;
use crate::stream::entries::{Finder, Span};
pub use crate::stream::field_index::InvalidTimes;
use crate::stream::group::Group;
pub use crate::stream::pending::key_queues::Backlog;
use crate::stream::pending::{DELIVERY_COUNT_MAX, PendingRecord};
use crate::stream::progress::Progress;

#[derive(Clone, Copy)]
pub struct StreamView<'a> {
    pub key: &'a StreamKey,
    pub length: u64,
    pub added: u64,
    /// 0-0 if the stream is empty.
    pub first_id: EntryId,
    pub last_id: EntryId,
    pub deadline: Option<UnixMillis>,
    stream: &'a Stream,
    blobs: &'a dyn Blobs,
}

#[derive(Clone, Copy)]
pub struct GroupView<'a> {
    pub name: &'a GroupName,
    /// The last delivered id.
    pub cursor: EntryId,
    pub entries_read: Option<u64>,
    pub pending: u64,
    pub failed: u64,
    stream: &'a Stream,
    group: &'a Group,
    blobs: &'a dyn Blobs,
}

/// What a group has done since it was created, or since the cluster began to count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupTotals {
    /// Entries that were removed before their delivery.
    pub missed: u64,
    /// Entries that were removed while they were pending.
    pub lost: u64,
    /// Entries that were delivered for the first time, or queued.
    pub delivered: u64,
    pub acked: u64,
}

pub struct ConsumerView<'a> {
    pub name: &'a ConsumerName,
    pub pending: u64,
    pub seen: UnixMillis,
    pub active: Option<UnixMillis>,
}

pub struct PendingView<'a> {
    pub id: EntryId,
    /// The entry's consumer and delivery time; `None` if XNACK released it.
    pub holder: Option<(&'a ConsumerName, UnixMillis)>,
    /// `None` if the count is at its maximum, as after XNACK FATAL.
    pub deliveries: Option<u64>,
    pub is_queued: bool,
}

pub struct EntryView {
    pub id: EntryId,
    place: Place,
}

enum Place {
    Block(Arc<Block>, usize),
    Group(Fields),
}

impl Machine {
    /// The streams from a key on, in the order of keys, including expired ones that have not been removed yet.
    pub fn views_from<'a>(
        &'a self,
        from: &'a StreamKey,
        blobs: &'a dyn Blobs,
    ) -> impl Iterator<Item = StreamView<'a>> {
        self.keyspace.streams().range_from(from).map(move |(key, stream)| StreamView::of(key, stream, blobs))
    }

    pub fn has_values(&self) -> bool {
        self.keyspace.values().memory_bytes() > 0
    }

    pub fn value_totals(&self) -> impl Iterator<Item = (ValueType, ValueTotals)> {
        self.keyspace.values().totals()
    }

    /// The keys that hold a value although dead letters were sent to them, each with the number of those.
    pub fn waiting_dead_letters(&self) -> impl Iterator<Item = (&StreamKey, u64)> {
        self.keyspace.values().with_letters().map(|(key, value)| (key, value.letter_count() as u64))
    }

    pub fn view_of<'a>(
        &'a self,
        key: &'a StreamKey,
        now: UnixMillis,
        blobs: &'a dyn Blobs,
    ) -> Option<StreamView<'a>> {
        self.keyspace
            .get(key)
            .map(|stream| StreamView::of(key, stream, blobs))
            .filter(|view| view.exists_at(now))
    }
}

impl<'a> StreamView<'a> {
    fn of(key: &'a StreamKey, stream: &'a Stream, blobs: &'a dyn Blobs) -> Self {
        let Stream { entries_added: added, last_id, deadline, .. } = *stream;
        Self {
            key,
            length: stream.length(),
            added,
            first_id: stream.first_id(),
            last_id,
            deadline,
            stream,
            blobs,
        }
    }

    pub fn exists_at(&self, now: UnixMillis) -> bool {
        self.deadline.is_none_or(|deadline| deadline > now)
    }

    pub fn bytes(&self) -> u64 {
        self.stream.memory_bytes() as u64
    }

    pub fn policy(&self) -> Option<&'a StreamPolicy> {
        self.stream.options().filter(|options| **options != StreamPolicy::default())
    }

    pub fn delayed(&self) -> u64 {
        self.stream.policy.as_ref().map_or(0, |state| state.delayed().len() as u64)
    }

    /// See [`rivermark_commands::outcome::StreamPolicyInfo::lost`].
    pub fn lost(&self) -> u64 {
        self.stream.policy.as_ref().map_or(0, |state| state.head.lost)
    }

    /// Whether a client has added this entry with the fields of a dead letter, which it is not.
    pub fn is_forged(&self, id: EntryId) -> bool {
        self.stream.is_forged(id)
    }

    /// `None` unless this replica has recently answered XRANGEBYSCORE for the stream.
    pub fn invalid_times(&self) -> Option<InvalidTimes> {
        self.stream.entries.invalid_times()
    }

    /// In the order of names.
    pub fn groups(self) -> impl ExactSizeIterator<Item = GroupView<'a>> {
        self.stream.groups.iter().map(move |(name, group)| GroupView::of(self, name, group))
    }

    pub fn group(self, name: &'a GroupName) -> Option<GroupView<'a>> {
        self.stream.group(name).map(|group| GroupView::of(self, name, group))
    }

    /// The number of live entries above `id`.
    pub fn count_after(&self, id: EntryId) -> u64 {
        self.stream.entries.count_after(id, u64::MAX, self.blobs)
    }

    /// The greatest id that this RETAIN-BYTES would remove.
    pub fn last_beyond(&self, bytes_max: u64, has_full_error: bool) -> Option<EntryId> {
        let excess = (self.stream.entries.memory_bytes() as u64).saturating_sub(bytes_max);
        let last = self.stream.oldest_bytes(excess, self.blobs).ok()?.0;
        if has_full_error { last.min(self.stream.first_unfinished().predecessor()) } else { last }
    }

    pub fn entry(self, id: EntryId) -> Option<EntryView> {
        let mut finder = Finder::new(&self.stream.entries, self.blobs);
        finder
            .locate(id)
            .ok()?
            .map(|(block, offset)| EntryView { id, place: Place::Block(Arc::clone(block), offset) })
    }

    /// The entries with `from <= id <= to`.
    pub fn entries(
        self,
        from: EntryId,
        to: EntryId,
        direction: Direction,
    ) -> impl Iterator<Item = EntryView> + 'a {
        let rows = self.stream.entries.blocks.rows(from, to, direction, self.blobs);
        rows.map_while(move |row| row.ok()?.block.get(self.blobs).ok()).flat_map(move |block| {
            let mut offsets: Vec<_> = block.offsets().filter(|(id, _)| (from..=to).contains(id)).collect();
            if direction == Direction::Backward {
                offsets.reverse();
            }
            offsets
                .into_iter()
                .map(move |(id, offset)| EntryView { id, place: Place::Block(Arc::clone(&block), offset) })
        })
    }
}

impl<'a> GroupView<'a> {
    fn of(StreamView { stream, blobs, .. }: StreamView<'a>, name: &'a GroupName, group: &'a Group) -> Self {
        let (pending, failed) = (group.pending.len() as u64, group.pending.failed().len() as u64);
        Self {
            name,
            cursor: group.last_id,
            entries_read: group.entries_read,
            pending,
            failed,
            stream,
            group,
            blobs,
        }
    }

    /// `None` until the cluster has `versions::QUEUES`.
    pub fn totals(&self) -> Option<GroupTotals> {
        let counts = self.group.counts?;
        let missed = counts.missed(&Progress::of(self.stream));
        let delivered = counts.delivered.saturating_sub(self.group.filtered());
        Some(GroupTotals { missed, lost: counts.lost, delivered, acked: counts.acked })
    }

    pub fn policy(&self) -> Option<&'a GroupPolicy> {
        self.group.policy.as_ref().map(|policy| &policy.options)
    }

    /// `None` until the cluster has `versions::ACCOUNTS`.
    pub fn account(&self) -> Option<Account> {
        self.group.account.as_ref().map(|_| self.stream.account_of(self.group))
    }

    /// Where the group has sent dead letters, and under which names.
    pub fn origins(&self) -> &'a [Origin] {
        self.group.origins()
    }

    /// The group's own copy of a job that was trimmed or redriven.
    pub fn kept_fields(&self, id: EntryId) -> Option<&'a Fields> {
        self.group.jobs.fields(id)
    }

    /// [`Self::kept_fields`] as an entry.
    pub fn kept_entry(&self, id: EntryId) -> Option<EntryView> {
        self.kept_fields(id).map(|fields| EntryView { id, place: Place::Group(fields.clone()) })
    }

    /// The ranges of ids that the group has passed without finishing them, in order.
    pub fn skipped(&self) -> &'a [(EntryId, EntryId)] {
        self.group.account.as_ref().map_or(&[], |account| &account.skipped)
    }

    pub fn is_paused(&self, now: UnixMillis) -> bool {
        self.group.is_paused(now)
    }

    /// Whether its stream has entries that are damaged on every replica. No lease ends then, and reads of them are refused.
    pub fn meets_damage(&self) -> bool {
        !self.stream.damaged().is_empty()
    }

    pub fn waiting(&self) -> u64 {
        self.group.pending.waiting()
    }

    pub fn ready(&self) -> u64 {
        self.group.pending.ready()
    }

    pub fn queued(&self) -> u64 {
        self.group.pending.queued()
    }

    pub fn first_queued(&self) -> Option<EntryId> {
        self.group.pending.queued_ids().next()
    }

    /// Whether MAXQUEUED stops the cursor.
    pub fn is_queue_full(&self) -> bool {
        self.group.is_queue_full()
    }

    /// One for each value of ORDERFIELD that has queued entries.
    pub fn backlogs(self) -> impl Iterator<Item = Backlog> {
        self.group.pending.backlogs()
    }

    pub fn dead_lettered(&self) -> u64 {
        self.group.policy.as_ref().map_or(0, |policy| policy.dead_lettered)
    }

    /// The first live entry after the cursor, and the number of such entries.
    pub fn undelivered(&self) -> Option<(EntryId, u64)> {
        let Self { stream, cursor, .. } = *self;
        if cursor >= stream.last_id || stream.length() == 0 {
            return None;
        }
        if cursor < stream.first_id() {
            return Some((stream.first_id(), stream.length()));
        }
        let (from, mut first) = (cursor.successor()?, None);
        let visited = stream
            .entries
            .visit(Span::starting_at(from, 1), self.blobs, |entry| first.replace(entry.id).is_none());
        let first = visited.map_or(Some(from), |()| first)?;
        // Clients can set the counters from which the lag follows to anything.
        let (progress, counts) = (Progress::of(stream), self.group.counts);
        let lag =
            counts.and_then(|counts| counts.undelivered(&progress)).or_else(|| self.group.lag(&progress));
        let lag = lag.filter(|lag| (1..stream.length()).contains(lag));
        Some((first, lag.unwrap_or_else(|| stream.entries.count_after(cursor, u64::MAX, self.blobs))))
    }

    pub fn oldest_delivery(&self) -> Option<UnixMillis> {
        self.group.pending.oldest_delivery()
    }

    pub fn consumers(self) -> impl Iterator<Item = ConsumerView<'a>> {
        self.group.consumers.iter().map(|(_, consumer)| ConsumerView {
            name: &consumer.name,
            pending: consumer.pending.len() as u64,
            seen: consumer.seen_time,
            active: consumer.active_time,
        })
    }

    pub fn pending_entry(self, id: EntryId) -> Option<PendingView<'a>> {
        self.group.pending.get(id).map(|record| self.describe(id, record))
    }

    /// Queued entries come last.
    pub fn longest_idle_first(self) -> impl Iterator<Item = PendingView<'a>> {
        let queued = self.group.pending.queued_ids().filter_map(move |id| self.pending_entry(id));
        self.group.pending.by_claim_order().map(move |(id, record)| self.describe(id, record)).chain(queued)
    }

    pub fn pending_between(
        self,
        from: &'a EntryId,
        to: &'a EntryId,
    ) -> impl Iterator<Item = PendingView<'a>> {
        self.group.pending.range(from, to).map(move |(id, record)| self.describe(*id, record))
    }

    pub fn failed_between(self, from: &'a EntryId, to: &'a EntryId) -> impl Iterator<Item = PendingView<'a>> {
        self.group.pending.failed().range(from, to).filter_map(move |(id, ())| self.pending_entry(*id))
    }

    fn describe(self, id: EntryId, record: &PendingRecord) -> PendingView<'a> {
        let holder = record.consumer().map(|id| (&self.group.consumers.get(id).name, record.delivery_time));
        let deliveries = Some(record.delivery_count).filter(|count| *count < DELIVERY_COUNT_MAX);
        PendingView { id, holder, deliveries, is_queued: record.is_queued() }
    }
}

impl EntryView {
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let (entry, kept) = match &self.place {
            Place::Block(block, offset) => (block.entry_at(*offset), None),
            Place::Group(fields) => (None, Some(fields)),
        };
        entry.into_iter().flat_map(|entry| entry.fields()).chain(kept.into_iter().flat_map(Fields::iter))
    }
}
