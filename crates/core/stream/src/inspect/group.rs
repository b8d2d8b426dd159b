//! A read-only view of a group.

use rivermark_commands::Blobs;
use rivermark_commands::Fields;
use rivermark_commands::dead_letter::Origin;
use rivermark_commands::outcome::Account;
use rivermark_commands::policy::{GroupPolicy, JobState, Mismatch};
use rivermark_types::{ConsumerName, EntryId, GroupName, UnixMillis};

use super::{Backlog, EntryView, Place, StreamView};
use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::stream::group::Group;
use crate::stream::jobs::Presence;
use crate::stream::pending::{DELIVERY_COUNT_MAX, NEVER, Owner, PendingRecord};
use crate::stream::progress::Progress;

/// Bounds a scan of a group whose workers delete entries and never acknowledge them.
const RECORDS_CHECKED_MAX: usize = 256;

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
    /// Entries that were delivered for the first time.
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
    pub state: JobState,
    /// When its lease or its wait ends.
    pub due: Option<UnixMillis>,
    /// Whether it was trimmed or deleted.
    pub is_removed: bool,
}

impl<'a> GroupView<'a> {
    pub(super) fn of(
        StreamView { stream, blobs, .. }: StreamView<'a>,
        name: &'a GroupName,
        group: &'a Group,
    ) -> Self {
        let pending = group.pending.len() as u64;
        let failed = group.pending.failed().len() as u64;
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
        let delivered =
            counts.delivered.saturating_sub(self.group.filtered()).saturating_sub(counts.unstarted);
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
        self.kept_fields(id).map(|fields| EntryView { id, place: Place::Apart(fields.clone()) })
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

    /// What the counts of fields say about the policy.
    pub fn mismatch(&self) -> Option<Mismatch> {
        let policy = self.group.policy.as_ref()?;
        policy.fields.mismatch(&policy.options.selection)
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
        let from = cursor.successor()?;
        let mut first = None;
        let visited = stream
            .entries
            .visit(Span::starting_at(from, 1), self.blobs, |entry| first.replace(entry.id).is_none());
        let first = visited.map_or(Some(from), |()| first)?;
        // Clients can set the counters from which the lag follows to anything.
        let progress = Progress::of(stream);
        let counts = self.group.counts;
        let lag =
            counts.and_then(|counts| counts.undelivered(&progress)).or_else(|| self.group.lag(&progress));
        let lag = lag.filter(|lag| (1..stream.length()).contains(lag));
        Some((first, lag.unwrap_or_else(|| stream.entries.count_after(cursor, u64::MAX, self.blobs))))
    }

    /// The pending entries that trimming has removed, and that the account still has as open. A policy ends such jobs by itself,
    /// and the group has a record of those that were deleted or redriven.
    pub fn trimmed_pending(&self) -> u64 {
        if self.group.owns_jobs() || self.group.account.is_none() || self.stream.is_importing() {
            return 0;
        }
        let pending = &self.group.pending;
        let recorded = self.group.jobs.all();
        let first_id = self.stream.first_id();
        let (gone, records) = if self.stream.length() == 0 {
            (pending.len(), recorded.len())
        } else {
            (pending.count_below(first_id), recorded.rank(&first_id))
        };
        let first_records = recorded.at(0..records.min(RECORDS_CHECKED_MAX));
        let only_notes = first_records.filter(|(_, job)| job.presence == Presence::InStream).count();
        gone.saturating_sub(records - only_notes) as u64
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
        let (state, due) = match record.owner {
            Owner::Consumer(_) => {
                (JobState::Leased, self.policy().map(|it| record.delivery_time.plus_ms(it.ack_wait_ms)))
            }
            Owner::Released { .. } => (JobState::Ready, None),
            Owner::Waiting { .. } if self.group.configured_policy().is_none() => (JobState::Ready, None),
            Owner::Waiting { until: NEVER } => (JobState::Parked, None),
            Owner::Waiting { until } => (JobState::Waiting, Some(until)),
            Owner::Queued => (JobState::Queued, None),
        };
        let is_removed = match self.group.jobs.presence(id) {
            Presence::InStream => self.stream.length() == 0 || id < self.stream.first_id(),
            Presence::Redriven => false,
            Presence::Trimmed | Presence::Deleted => true,
        };
        PendingView { id, holder, deliveries, state, due, is_removed }
    }
}
