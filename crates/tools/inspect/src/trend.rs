//! Trends across successive scans: rates, progress and losses, and the group state that follows from them.

use rivermark_stream::inspect::{GroupView, StreamView};
use rivermark_types::{EntryId, UnixMillis};

use crate::row::{GroupRow, GroupState};
use crate::text::{Id, Text};

const MINUTE_MS: u64 = 60_000;
const STOPPED_AFTER_MS: u64 = MINUTE_MS;
/// A consumer that holds an entry may be busy with a long job.
const STOPPED_WHILE_PENDING_AFTER_MS: u64 = 15 * MINUTE_MS;
const ABANDONED_AFTER_MS: u64 = 24 * 60 * MINUTE_MS;
const LOSING_FOR_MS: u64 = 10 * MINUTE_MS;
const BEHIND_AFTER_MINUTES: u32 = 10;
const ALIVE_FOR_MS: u64 = 5 * MINUTE_MS;
/// Rates are measured over at least this time, however often scans run.
const WINDOW_MS: u64 = 5_000;

/// Two earlier samples of a value. Rates are measured from the older one.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Samples {
    pub older: u64,
    newer: u64,
}

impl Samples {
    pub fn at(value: u64) -> Self {
        Self { older: value, newer: value }
    }

    pub fn next(self, value: u64, moment: ScanTime) -> Self {
        if moment.takes_sample { Self { older: self.newer, newer: value } } else { self }
    }
}

/// The time of a scan, and the times at which its samples were taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanTime {
    pub now: u64,
    samples: Samples,
    takes_sample: bool,
}

impl ScanTime {
    pub fn after(before: Option<Self>, now: u64) -> Self {
        let samples = before.map_or(Samples::at(now), |before| before.samples);
        let moment = Self { now, samples, takes_sample: now.abs_diff(samples.newer) >= WINDOW_MS };
        Self { samples: samples.next(now, moment), ..moment }
    }

    /// The rate of a change since the older sample; `None` in the first second.
    pub fn per_second(self, change: u64) -> Option<f64> {
        let window_ms = self.now.saturating_sub(self.samples.older);
        (window_ms >= 1000).then(|| change as f64 * 1000.0 / window_ms as f64)
    }
}

/// A group's row, and the state that the next scan needs to update it.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupTracker {
    pub row: GroupRow,
    backlog: Samples,
    backlog_last_minute: u64,
    minutes_of_growth: u32,
    /// How many of the entries ever added the group has got or lost.
    passed: u64,
    /// Since when the oldest undelivered entry has waited.
    waiting_at: Option<u64>,
    /// The last delivery, claim or acknowledgement.
    progress_at: u64,
    seen_at: u64,
}

impl GroupTracker {
    pub fn observe(
        shard: u32,
        stream: &StreamView<'_>,
        group: GroupView<'_>,
        before: Option<&Self>,
        moment: ScanTime,
    ) -> Self {
        let undelivered = group.undelivered();
        let row = GroupRow {
            stream: Text(stream.key.name().clone()),
            db: stream.key.database().get(),
            shard,
            group: Text(group.name.as_bytes().clone()),
            undelivered: undelivered.map_or(0, |(_, count)| count),
            pending: group.pending,
            failed: group.failed,
            last_delivered_id: Id(group.cursor),
            oldest_undelivered_at: undelivered.and_then(|(first, _)| Id(first).time()),
            oldest_pending_at: group.oldest_delivery().map(UnixMillis::get),
            ..GroupRow::default()
        };
        let mut tracked = Self {
            backlog: Samples::at(row.backlog()),
            backlog_last_minute: row.backlog(),
            passed: stream.added.saturating_sub(row.undelivered),
            waiting_at: undelivered.map(|_| row.oldest_undelivered_at.unwrap_or(u64::MAX).min(moment.now)),
            row,
            ..Self::default()
        };
        tracked.count_consumers(group, moment.now);
        if let Some(before) = before {
            tracked.continue_from(before, moment);
        } else if tracked.progress_at == 0 && group.cursor != EntryId::MIN {
            // A consumer that reads with NOACK is never active. Later scans see the cursor move.
            tracked.progress_at = tracked.seen_at;
        }
        tracked.count_losses(group, before, moment.now);
        tracked.update_state(moment);
        tracked
    }

    fn count_consumers(&mut self, group: GroupView<'_>, now: u64) {
        for consumer in group.consumers() {
            self.row.consumers += 1;
            self.row.consumers_alive += u64::from(now.saturating_sub(consumer.seen.get()) < ALIVE_FOR_MS);
            self.seen_at = self.seen_at.max(consumer.seen.get());
            self.progress_at = self.progress_at.max(consumer.active.map_or(0, UnixMillis::get));
        }
    }

    fn continue_from(&mut self, before: &Self, moment: ScanTime) {
        let (row, old) = (&mut self.row, &before.row);
        (row.lost, row.last_lost_at, row.history) = (old.lost, old.last_lost_at, old.history.clone());
        self.backlog = before.backlog.next(row.backlog(), moment);
        self.backlog_last_minute = before.backlog_last_minute;
        self.minutes_of_growth = if row.backlog() == 0 { 0 } else { before.minutes_of_growth };
        // The machine keeps no time for acknowledgements, nor for reads with NOACK.
        let progressed = row.pending < old.pending || row.last_delivered_id > old.last_delivered_id;
        self.progress_at = self.progress_at.max(if progressed { moment.now } else { before.progress_at });
        if row.last_delivered_id == old.last_delivered_id && self.waiting_at == Some(moment.now) {
            self.waiting_at = before.waiting_at.or(self.waiting_at);
        }
    }

    fn count_losses(&mut self, group: GroupView<'_>, before: Option<&Self>, now: u64) {
        let unmoved = before.filter(|before| before.row.last_delivered_id == self.row.last_delivered_id);
        let explained = unmoved.map(|before| before.passed).or(group.entries_read);
        let lost = explained.map_or(0, |explained| self.passed.saturating_sub(explained));
        if lost > 0 && group.is_before_start() {
            self.row.lost = self.row.lost.saturating_add(lost);
            self.row.last_lost_at = Some(now);
        }
    }

    fn update_state(&mut self, moment: ScanTime) {
        let row = &mut self.row;
        let age = |at: u64| moment.now.saturating_sub(at);
        let wait = self.waiting_at.into_iter().chain(row.oldest_pending_at).map(age).max();
        row.wait_ms = wait.or((row.backlog() == 0).then_some(0));
        row.stalled_at = self.waiting_at.map(|at| at.max(self.progress_at));
        let unattended = wait.unwrap_or(0).min(age(self.seen_at.max(self.progress_at)));
        let timeout = if row.pending > 0 { STOPPED_WHILE_PENDING_AFTER_MS } else { STOPPED_AFTER_MS };
        row.state = if unattended >= ABANDONED_AFTER_MS {
            GroupState::Abandoned
        } else if row.last_lost_at.is_some_and(|at| age(at) < LOSING_FOR_MS) {
            GroupState::Losing
        } else if row.stalled_at.is_some_and(|at| age(at) >= timeout) {
            GroupState::Stopped
        } else if self.minutes_of_growth >= BEHIND_AFTER_MINUTES {
            GroupState::Behind
        } else {
            GroupState::Ok
        };
        // A backlog that shrinks without progress is being trimmed.
        let is_draining = row.backlog() > 0 && self.progress_at >= moment.samples.older;
        let shrinking = moment.per_second(self.backlog.older.saturating_sub(row.backlog()));
        let shrinking = shrinking.filter(|rate| is_draining && *rate > 0.0);
        row.done_in_ms = shrinking.map(|rate| (row.backlog() as f64 / rate * 1000.0) as u64);
    }

    pub fn close_minute(&mut self, moment: ScanTime) {
        let backlog = self.row.backlog();
        self.minutes_of_growth =
            if backlog > self.backlog_last_minute { self.minutes_of_growth + 1 } else { 0 };
        self.backlog_last_minute = backlog;
        self.update_state(moment);
    }
}
