//! Trends across successive scans: rates, progress and losses, and the group states that follow from them.
//!
//! The machine keeps times for reads and claims, but none for acks, losses or the growth of a backlog. Scans observe those.

mod current;

use std::collections::BTreeMap;

use rivermark_commands::policy::Mismatch;
use rivermark_stream::inspect::{GroupView, StreamView};
use rivermark_types::{EntryId, UnixMillis};

use self::current::{describe, is_failing, is_near_maxqueued};
use crate::backlog::growth::Growth;
use crate::backlog::{Activity, Backlog, Cause, STOPPED_AFTER_MS, STOPPED_AFTER_MS_MAX, TakerKind, Takers};
use crate::checkpoint::{Counter, Trend};
use crate::row::{GroupRow, StuckConsumers};
use crate::text::{Id, Text};

const MINUTE_MS: u64 = 60_000;
/// A group that works off a backlog of few keys is at MAXQUEUED too. Its cursor moves, so it is behind and not stopped.
const QUEUE_FULL_AFTER_MS: u64 = 10_000;
const STUCK_AFTER_MS: u64 = 45_000;
/// How long a loss or a dead letter affects the state.
const RECENT_FOR_MS: u64 = 10 * MINUTE_MS;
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
    /// The time of the scan before, or `now`.
    pub previous: u64,
    samples: Samples,
    takes_sample: bool,
}

impl ScanTime {
    pub fn after(before: Option<Self>, now: u64) -> Self {
        let samples = before.map_or(Samples::at(now), |before| before.samples);
        let previous = before.map_or(now, |before| before.now);
        let moment = Self { now, previous, samples, takes_sample: now.abs_diff(samples.newer) >= WINDOW_MS };
        Self { samples: samples.next(now, moment), ..moment }
    }

    /// The rate of a change since the older sample; `None` in the first second.
    pub fn per_second(self, change: u64) -> Option<f64> {
        let window_ms = self.now.saturating_sub(self.samples.older);
        (window_ms >= 1000).then(|| change as f64 * 1000.0 / window_ms as f64)
    }
}

/// What is known of a group from before a scan.
#[derive(Clone, Copy)]
pub(crate) enum Past<'a> {
    Scanned(&'a GroupTracker),
    /// From before the node's start.
    Saved(Trend),
    /// The group was created after the previous scan, at which its stream had this loss.
    Absent {
        stream_lost: u64,
    },
    Unknown,
}

/// How much a group's totals have grown since the previous scan.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Increase {
    pub delivered: u64,
    pub acked: u64,
    pub lost: u64,
}

/// A consumer that has pending entries.
#[derive(Clone, Copy, Debug)]
struct Holder {
    pending: u64,
    /// The consumer's last read, claim or ack.
    active_at: u64,
}

/// A group's row, and the state that the next scan needs to update it.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupTracker {
    pub row: GroupRow,
    pub trend: Trend,
    pub increase: Increase,
    backlog: Samples,
    delivered: Samples,
    acked: Samples,
    dead_lettered: Samples,
    /// Empty under a policy, which takes entries away from dead consumers by itself.
    holders: BTreeMap<Text, Holder>,
    /// Since when the oldest undelivered entry has waited.
    waiting_at: Option<u64>,
    /// Since when MAXQUEUED has kept the cursor where it is.
    full_at: Option<u64>,
    /// Since when entries have waited because of MAXQUEUED, even if the cursor moves.
    near_full_at: Option<u64>,
    /// The last delivery, claim or acknowledgement, or the end of a pause.
    progress_at: u64,
    /// How many of the entries ever added the group has got or lost.
    passed: u64,
    seen_at: u64,
    /// Without the trimmed entries that are still pending.
    lost_for_good: Counter,
}

impl GroupTracker {
    pub fn observe(
        shard: u32,
        stream: &StreamView<'_>,
        group: GroupView<'_>,
        past: Past<'_>,
        moment: ScanTime,
    ) -> Self {
        let row = describe(shard, stream, group, moment.now);
        let past = match past {
            // Totals never fall, so this is another group of the same name.
            Past::Scanned(before) if before.row.delivered > row.delivered => {
                Past::Absent { stream_lost: before.trend.stream_lost.total }
            }
            other => other,
        };
        let mut tracked = Self {
            backlog: Samples::at(row.backlog()),
            delivered: Samples::at(row.delivered.unwrap_or(0)),
            acked: Samples::at(row.acked.unwrap_or(0)),
            dead_lettered: Samples::at(row.dead_lettered().unwrap_or(0)),
            waiting_at: (row.undelivered > 0)
                .then(|| row.oldest_undelivered_at.unwrap_or(u64::MAX).min(moment.now)),
            full_at: (group.is_queue_full() && row.undelivered > 0 && !row.is_paused).then_some(moment.now),
            passed: stream.added.saturating_sub(row.undelivered),
            row,
            ..Self::default()
        };
        if is_near_maxqueued(group) && !tracked.row.is_paused {
            tracked.near_full_at = tracked.waiting_at;
        }
        tracked.count_consumers(group, past, moment.now);
        if let Past::Scanned(before) = past {
            tracked.continue_from(before, moment);
        } else if tracked.progress_at == 0 && group.cursor != EntryId::MIN {
            // A consumer that reads with NOACK is never active. Later scans see the cursor move.
            tracked.progress_at = tracked.seen_at;
        }
        if tracked.row.is_paused || matches!(past, Past::Scanned(before) if before.row.is_paused) {
            tracked.progress_at = moment.now;
        }
        tracked.measure_increase(past);
        tracked.update_trend(stream, group, past, moment.now);
        tracked.update_states(group, moment.now);
        tracked.measure_rates(moment);
        tracked
    }

    fn count_consumers(&mut self, group: GroupView<'_>, past: Past<'_>, now: u64) {
        for consumer in group.consumers() {
            let seen_at = consumer.seen.get();
            self.row.consumers += 1;
            self.row.consumers_alive += u64::from(now.saturating_sub(seen_at) < ALIVE_FOR_MS);
            self.seen_at = self.seen_at.max(seen_at);
            self.progress_at = self.progress_at.max(consumer.active.map_or(0, UnixMillis::get));
            if consumer.pending > 0 && group.policy().is_none() {
                let name = Text(consumer.name.as_bytes().clone());
                let before = if let Past::Scanned(before) = past { before.holders.get(&name) } else { None };
                // A consumer that works through a large batch acks, but does not read.
                let acked_at =
                    before.map_or(
                        0,
                        |before| if consumer.pending < before.pending { now } else { before.active_at },
                    );
                self.holders
                    .insert(name, Holder { pending: consumer.pending, active_at: seen_at.max(acked_at) });
            }
        }
        let is_stuck = |holder: &&Holder| now.saturating_sub(holder.active_at) >= STUCK_AFTER_MS;
        let stuck = || self.holders.values().filter(is_stuck);
        self.row.stuck = stuck().map(|holder| holder.active_at).min().map(|since_at| StuckConsumers {
            consumers: stuck().count() as u64,
            pending: stuck().map(|holder| holder.pending).sum(),
            since_at,
        });
    }

    /// Whether this consumer is among the row's `stuck` ones.
    pub fn is_stuck(&self, consumer: &Text, now: u64) -> bool {
        self.holders
            .get(consumer)
            .is_some_and(|holder| now.saturating_sub(holder.active_at) >= STUCK_AFTER_MS)
    }

    fn continue_from(&mut self, before: &Self, moment: ScanTime) {
        let row = &self.row;
        let old = &before.row;
        self.backlog = before.backlog.next(row.backlog(), moment);
        self.delivered = before.delivered.next(row.delivered.unwrap_or(0), moment);
        self.acked = before.acked.next(row.acked.unwrap_or(0), moment);
        self.dead_lettered = before.dead_lettered.next(row.dead_lettered().unwrap_or(0), moment);
        let progressed = row.acked > old.acked.or(row.acked)
            || row.pending < old.pending
            || row.last_delivered_id > old.last_delivered_id;
        self.progress_at = self.progress_at.max(if progressed { moment.now } else { before.progress_at });
        self.near_full_at = self.near_full_at.map(|at| at.min(before.near_full_at.unwrap_or(at)));
        if row.last_delivered_id == old.last_delivered_id {
            self.full_at = self.full_at.and(before.full_at.or(self.full_at));
        }
        if row.last_delivered_id == old.last_delivered_id && self.waiting_at == Some(moment.now) {
            self.waiting_at = before.waiting_at.or(self.waiting_at);
        }
    }

    fn measure_increase(&mut self, past: Past<'_>) {
        let increase = |total: fn(&GroupRow) -> Option<u64>| {
            let before = match past {
                Past::Scanned(before) => total(&before.row).unwrap_or(0),
                Past::Absent { .. } => 0,
                Past::Saved(_) | Past::Unknown => return 0,
            };
            total(&self.row).unwrap_or(0).saturating_sub(before)
        };
        self.increase = Increase {
            delivered: increase(|row| row.delivered),
            acked: increase(|row| row.acked),
            lost: increase(|row| row.lost),
        };
    }

    fn update_trend(&mut self, stream: &StreamView<'_>, group: GroupView<'_>, past: Past<'_>, now: u64) {
        let is_before_start =
            group.cursor < if stream.length == 0 { stream.last_id } else { stream.first_id };
        let seems_losing = self.row.lost.is_none() && is_before_start && self.has_passed_unread(group, past);
        let lost = self.row.lost.unwrap_or(0);
        let row = &mut self.row;
        let before = match past {
            // An account starts at zero.
            Past::Scanned(before) if before.row.account.is_none() && row.account.is_some() => {
                Trend { lost: Counter::default(), dead_lettered: Counter::default(), ..before.trend }
            }
            Past::Scanned(before) => before.trend,
            Past::Saved(trend) => trend,
            Past::Absent { stream_lost } => {
                Trend { stream_lost: Counter { total: stream_lost, grew_at: None }, ..Trend::default() }
            }
            // What is of unknown age counts as recent as it can be. Without policies, a loss precedes the read that passes it.
            Past::Unknown => {
                let is_passed = !is_before_start
                    && self.seen_at > 0
                    && group.policy().is_none()
                    && stream.policy().is_none();
                Trend {
                    lost: Counter::default().next(lost, if is_passed { self.seen_at } else { now }),
                    ..Trend::default()
                }
            }
        };
        if matches!(past, Past::Saved(_)) && self.waiting_at == Some(now) {
            self.waiting_at = before.waiting_at.or(self.waiting_at);
        }
        let for_good = row.lost_for_good().unwrap_or(0);
        self.lost_for_good = match past {
            Past::Scanned(before) => before.lost_for_good.next(for_good, now),
            _ => Counter::default().next(for_good, before.lost.grew_at.unwrap_or(now)),
        };
        let is_lagging = row.undelivered + row.queued > 0 && !row.is_paused;
        self.trend = Trend {
            lost: match row.lost {
                // Consumers have acknowledged the trimmed entries, so those were not lost after all.
                Some(lost) if lost < before.lost.total && row.trimmed_pending == 0 => self.lost_for_good,
                Some(lost) => before.lost.next(lost, now),
                None => Counter { total: 0, grew_at: seems_losing.then_some(now).or(before.lost.grew_at) },
            },
            dead_lettered: before.dead_lettered.next(row.dead_lettered().unwrap_or(0), now),
            stream_lost: before.stream_lost.next(stream.lost(), now),
            growth: is_lagging.then(|| Growth::after(before.growth, row.backlog(), now)),
            ready_at: (group.policy().is_some() && group.ready() > 0).then(|| before.ready_at.unwrap_or(now)),
            waiting_at: self.waiting_at.filter(|at| row.oldest_undelivered_at != Some(*at)),
        };
        row.last_lost_at = self.trend.lost.grew_at.max(row.stream_lost.and(self.trend.stream_lost.grew_at));
    }

    /// Keeps the state `losing` working until the upgrade is complete, while the machine does not count yet.
    fn has_passed_unread(&self, group: GroupView<'_>, past: Past<'_>) -> bool {
        let explained = match past {
            Past::Scanned(before) if before.row.last_delivered_id == self.row.last_delivered_id => {
                Some(before.passed)
            }
            _ => group.entries_read,
        };
        explained.is_some_and(|explained| self.passed > explained)
    }

    fn update_states(&mut self, group: GroupView<'_>, now: u64) {
        let age = |at: u64| now.saturating_sub(at);
        let available_at = self.waiting_at.into_iter().chain(self.trend.ready_at).min();
        let queued_at = group.first_queued().and_then(|id| Id(id).time());
        let wait = available_at.into_iter().chain(self.row.oldest_pending_at).chain(queued_at).map(age).max();
        let backlog = Backlog {
            available_at,
            oldest_at: self.row.oldest_undelivered_at,
            growth: self.trend.growth,
            is_paused: self.row.is_paused,
            takers: self.takers(group, wait.unwrap_or(0).min(age(self.seen_at.max(self.progress_at)))),
            faults: self.find_faults(group, now),
        };
        let row = &mut self.row;
        row.wait_ms = wait.or((row.backlog() == 0).then_some(0));
        row.stalled_at = backlog.stalled_at();
        row.growing_since_at = backlog.growing_since_at(now);
        row.causes = backlog.problems(now);
        row.problems = row.causes.iter().map(|problem| problem.state).collect();
        row.state = row.problems.first().copied().unwrap_or_default();
    }

    fn takers(&self, group: GroupView<'_>, absent_ms: u64) -> Takers {
        let row = &self.row;
        let activity = match row.ack_wait_ms {
            // A running lease is the time that the policy allows for a job.
            Some(_) if row.oldest_pending_at.is_some() && !group.meets_damage() => Activity::Leasing,
            None if row.pending > 0 => Activity::Holding,
            _ => Activity::None,
        };
        let may_be_busy = activity == Activity::Holding && !group.meets_damage();
        Takers {
            kind: TakerKind::Consumers { bottleneck: row.bottleneck, absent_ms },
            progress_at: self.progress_at,
            activity,
            timeout_ms: if may_be_busy { STOPPED_AFTER_MS_MAX } else { STOPPED_AFTER_MS },
        }
    }

    /// Returns the problems that only a group can have, and notes their details in the row.
    fn find_faults(&mut self, group: GroupView<'_>, now: u64) -> Vec<Cause> {
        let row = &mut self.row;
        let age = |at: u64| now.saturating_sub(at);
        // If ready entries stay unread, the consumers are missing.
        let is_read =
            self.trend.ready_at.is_none_or(|at| age(at.max(self.progress_at)) < QUEUE_FULL_AFTER_MS);
        row.queue_full_at = self.full_at.filter(|at| is_read && age(*at) >= QUEUE_FULL_AFTER_MS);
        let letters = row.dead_letters.get_or_insert_default();
        letters.last_at = self.trend.dead_lettered.grew_at;
        letters.is_growing = letters.last_at.is_some_and(|at| age(at) < RECENT_FOR_MS);
        let stays_full = is_read
            && row.queue_full_at.is_none()
            && self.near_full_at.is_some_and(|at| age(at) >= QUEUE_FULL_AFTER_MS);
        row.mismatch = group.mismatch().or(stays_full.then_some(Mismatch::MaxQueued));
        let loss =
            if row.stream_lost > row.lost { Cause::SkippedAndRemoved } else { Cause::RemovedUnfinished };
        let failure = if row.ack_wait_ms.is_some() { Cause::FailedUnderPolicy } else { Cause::Failed };
        let conditions = [
            (loss, row.last_lost_at.is_some_and(|at| age(at) < RECENT_FOR_MS)),
            (Cause::Suspended, row.is_suspended),
            (Cause::AtMaxqueued, row.queue_full_at.is_some()),
            (Cause::SilentConsumer, row.stuck.is_some()),
            (Cause::DeadLetters, letters.is_growing),
            (failure, is_failing(group)),
            (Cause::NearMaxqueued, stays_full),
        ];
        let found = conditions.into_iter().filter(|(_, holds)| *holds).map(|(cause, _)| cause);
        found.chain(group.mismatch().map(Cause::of_mismatch)).collect()
    }

    fn measure_rates(&mut self, moment: ScanTime) {
        let row = &mut self.row;
        let rate =
            |total: Option<u64>, before: Samples| moment.per_second(total?.saturating_sub(before.older));
        row.delivered_per_second = rate(row.delivered, self.delivered);
        row.acked_per_second = rate(row.acked, self.acked);
        row.dead_letters.get_or_insert_default().per_second = rate(row.dead_lettered(), self.dead_lettered);
        // A backlog that shrinks without progress is being trimmed.
        let is_draining = row.backlog() > 0 && self.progress_at >= moment.samples.older;
        let shrinking = moment.per_second(self.backlog.older.saturating_sub(row.backlog()));
        let shrinking = shrinking.filter(|rate| is_draining && *rate > 0.0);
        row.done_in_ms = shrinking.map(|rate| (row.backlog() as f64 / rate * 1000.0) as u64);
    }
}
