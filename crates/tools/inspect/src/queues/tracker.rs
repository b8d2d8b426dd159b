//! Follows one queue through successive surveys, and describes it as a [`Backlog`].

use std::collections::VecDeque;

use rivermark_commands::value::ValueType;
use rivermark_stream::inspect::LONG_LIST_ITEMS;
use rivermark_stream::inspect::libraries::Library;
use rivermark_types::ShardId;

use super::arrivals::Arrivals;
use super::row::{JobKind, QueueRow, Role};
use super::survey::{QueueView, Survey};
use crate::backlog::growth::Growth;
use crate::backlog::{
    Activity, Backlog, BacklogState, STOPPED_AFTER_MS, STOPPED_AFTER_MS_MAX, TakerKind, Takers,
};
use crate::text::Text;

const RATE_WINDOW_MS: u64 = 60_000;
const SAMPLE_INTERVAL_MS: u64 = 10_000;
const RATE_WINDOW_MS_MIN: u64 = 1_000;
/// An empty queue is shown for this long after a client has tried to pop from it.
const EMPTY_SHOWN_MS: u64 = 10 * 60_000;
/// Workers with long jobs take about this many at most, before they are all busy again.
const JOBS_PER_ROUND_MAX: u64 = 32;

#[derive(Default)]
pub(super) struct Tracker {
    pub known: Known,
    /// Where the last survey has found it.
    pub shard: Option<ShardId>,
    /// When it last had jobs or a pop.
    pub used_at: u64,
    pub state: BacklogState,
    pub arrivals: Arrivals,
    pub growth: Option<Growth>,
    /// What has happened since the chart was last drawn.
    pub unrecorded: Sample,
    /// The machine's count at the last survey. `None` if the queue has not been watched since then.
    removed: Option<u64>,
    /// The oldest first.
    samples: VecDeque<Sample>,
    totals: Sample,
    was_exempt: bool,
    /// For how long jobs had waited before the last round of pops.
    gap_ms: u64,
    /// When that round began, and how many jobs had been taken then.
    paced: Sample,
    /// Since when jobs have been active without any sign of a worker, and how many.
    unattended: Option<(u64, u64)>,
}

/// What a replica forgets when it restarts, or when the queue moves to another shard.
#[derive(Clone, Copy, Default)]
pub(super) struct Known {
    pub is_sorted_set: bool,
    pub is_declared: bool,
    pub was_asked: bool,
    pub was_popped: bool,
    pub size: u64,
    pub popped_at: Option<u64>,
    /// When a job was last taken, or when a pause ended.
    pub progress_at: u64,
    /// How long workers have left jobs waiting, twice in a row, before they took the next. Without leases, that is all that shows long
    /// jobs. A single gap may have been an outage.
    pub pace_ms: u64,
    /// See [`rivermark_stream::inspect::Flow::cap`].
    pub cap: Option<u64>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    pub at: u64,
    pub added: u64,
    pub taken: u64,
}

impl Tracker {
    pub fn kind(&self) -> ValueType {
        if self.known.is_sorted_set { ValueType::SortedSet } else { ValueType::List }
    }

    /// Whether it must be looked for even if no replica follows it.
    pub fn is_remembered(&self) -> bool {
        self.known.is_declared || self.known.was_asked
    }

    /// For a replica that replays its log or catches up, which would show the traffic of hours as a burst.
    pub fn interrupt(&mut self) {
        self.removed = None;
        self.samples.clear();
    }

    pub fn update(&mut self, view: &QueueView, survey: &Survey) {
        let (now, size, flow) = (survey.now, view.jobs.waiting, view.flow);
        let removed = self.removed.map_or(0, |before| flow.removed.saturating_sub(before));
        let taken = removed.max(self.known.size.saturating_sub(size));
        let added = size + taken - self.known.size;
        let popped_at = flow.popped_at.filter(|at| Some(*at) > self.known.popped_at);
        if self.removed.is_some() {
            self.count(Sample { at: now, added, taken });
            self.note_pace(popped_at, size);
            self.arrivals.advance(added, size, flow.filled_at, now);
        } else {
            self.resume(view, popped_at, now);
        }
        self.removed = Some(flow.removed);
        self.note_workers(view, popped_at, now);
        let is_exempt = view.is_paused || survey.is_on_standby || !self.expects_workers(view);
        // A program of its own may also take jobs with LREM or LTRIM. A library removes jobs only to cancel them.
        let has_removed = view.library.is_none() && popped_at.is_none() && taken > 0;
        if is_exempt || self.was_exempt || has_removed {
            self.known.progress_at = now;
        }
        self.was_exempt = is_exempt;
        let growth = self.growth.filter(|growth| flow.filled_at.is_none_or(|at| at <= growth.since_at));
        self.growth = (size > 0 && !is_exempt).then(|| Growth::after(growth, size, now));
        self.known.size = size;
        self.note_active_jobs(view, now);
    }

    /// A worker that has died may have taken all jobs with it.
    fn note_active_jobs(&mut self, view: &QueueView, now: u64) {
        let active = view.jobs.active.filter(|active| *active > 0 && !view.is_leased && view.blocked == 0);
        let is_unchanged = |&(since, count): &(u64, u64)| {
            Some(count) == active && view.flow.asked_at.is_none_or(|at| at <= since)
        };
        self.unattended = self.unattended.filter(is_unchanged).or(active.map(|count| (now, count)));
    }

    fn count(&mut self, change: Sample) {
        for sum in [&mut self.totals, &mut self.unrecorded] {
            *sum = Sample { at: change.at, added: sum.added + change.added, taken: sum.taken + change.taken };
        }
        if self.samples.back().is_none_or(|newest| change.at.abs_diff(newest.at) >= SAMPLE_INTERVAL_MS) {
            self.samples.push_back(self.totals);
        }
        while self.samples.get(1).is_some_and(|second| change.at.abs_diff(second.at) >= RATE_WINDOW_MS) {
            self.samples.pop_front();
        }
    }

    /// The first survey, or the first after an interruption.
    fn resume(&mut self, view: &QueueView, popped_at: Option<u64>, now: u64) {
        let flow = view.flow;
        let size = view.jobs.waiting;
        if size <= self.known.size && self.arrivals.newest_at() >= flow.added_at {
            self.arrivals.advance(0, size, flow.filled_at, now);
        } else {
            // While jobs were added and taken, the wait is more likely to have stayed the same than to have grown.
            let served_ms = popped_at.zip(self.known.popped_at).map_or(0, |(last, before)| last - before);
            let oldest_at = self.arrivals.oldest_at().map(|at| at + served_ms).max(flow.filled_at);
            self.arrivals = Arrivals::between(oldest_at.unwrap_or(now), now, size);
        }
        self.gap_ms = self.known.pace_ms;
        self.growth = self.growth.map(|growth| growth.resumed(now));
        self.totals = Sample::default();
        self.paced = Sample { at: now, ..self.totals };
        // Counters that have just begun were zero then.
        match flow.since_at.filter(|at| now < at + RATE_WINDOW_MS) {
            Some(at) => {
                self.samples.push_back(Sample { at, ..Sample::default() });
                self.count(Sample { at: now, added: flow.added, taken: flow.removed });
            }
            None => self.count(Sample { at: now, ..Sample::default() }),
        }
    }

    fn note_pace(&mut self, popped_at: Option<u64>, size: u64) {
        let Some(popped_at) = popped_at else { return };
        let stalled_at = self.arrivals.oldest_at().map(|at| at.max(self.known.progress_at));
        let is_working = size > 0 && self.known.was_popped;
        let gap_ms = stalled_at.filter(|_| is_working).map_or(0, |at| popped_at.saturating_sub(at));
        let is_outdated = size == 0
            || popped_at.saturating_sub(self.paced.at) >= STOPPED_AFTER_MS
            || self.totals.taken - self.paced.taken > JOBS_PER_ROUND_MAX;
        if gap_ms > self.gap_ms || is_outdated {
            self.known.pace_ms = gap_ms.min(self.gap_ms);
            self.gap_ms = gap_ms;
            self.paced = Sample { at: popped_at, ..self.totals };
        }
    }

    fn note_workers(&mut self, view: &QueueView, popped_at: Option<u64>, now: u64) {
        let known = &mut self.known;
        known.is_sorted_set = view.main.kind == ValueType::SortedSet;
        known.is_declared = view.library.is_some();
        known.was_asked |= view.flow.asked_at.is_some() || view.blocked > 0;
        if let Some(at) = popped_at {
            known.was_popped = true;
            known.popped_at = Some(at);
            known.progress_at = known.progress_at.max(at);
            known.cap = view.main.flow.and_then(|flow| flow.cap());
        }
        self.used_at =
            if view.jobs.waiting > 0 { now } else { self.used_at.max(view.flow.asked_at.unwrap_or(0)) };
    }

    /// A key that expires holds replies or tokens, and a capped one the latest items of something.
    fn expects_workers(&self, view: &QueueView) -> bool {
        let is_capped = self.known.cap.is_some_and(|cap| (1..=cap).contains(&view.jobs.waiting));
        view.library.is_some()
            || (self.known.was_asked && !view.is_internal && !view.main.has_deadline && !is_capped)
    }

    fn is_shown(&self, view: &QueueView, now: u64) -> bool {
        let has_jobs = view.main.length > 0 || JobKind::ALL.iter().any(|kind| view.jobs.of(*kind) > Some(0));
        let is_queue = self.known.was_asked || view.flow.asked_at.is_some() || view.library.is_some();
        view.blocked > 0
            || view.flow.asked_at.is_some_and(|at| now < at + EMPTY_SHOWN_MS)
            || (has_jobs && is_queue)
            || view.main.length >= LONG_LIST_ITEMS as u64
    }

    fn backlog(&self, view: &QueueView) -> Backlog {
        let oldest_at = self.arrivals.oldest_at().filter(|_| view.jobs.waiting > 0);
        let lacks_scheduler = view.blocked > 0 && view.due == view.jobs.waiting;
        let timeout_ms = if view.library.is_some_and(Library::has_leases) {
            STOPPED_AFTER_MS
        } else if oldest_at.is_some() {
            (2 * self.known.pace_ms).clamp(STOPPED_AFTER_MS, STOPPED_AFTER_MS_MAX)
        } else {
            // No job waits, and the active ones may just be long.
            STOPPED_AFTER_MS_MAX
        };
        Backlog {
            available_at: oldest_at.or(self.unattended.map(|(since, _)| since)),
            oldest_at,
            growth: self.growth,
            is_paused: self.was_exempt,
            takers: Takers {
                kind: TakerKind::Workers {
                    has_asked: self.known.was_asked || view.jobs.active > Some(0),
                    lacks_scheduler,
                },
                progress_at: self.known.progress_at,
                activity: if view.is_leased { Activity::Leasing } else { Activity::None },
                timeout_ms,
            },
            faults: Vec::new(),
        }
    }

    /// `None` for a key that is not worth showing.
    pub fn row(&self, view: QueueView, shard: ShardId, now: u64) -> Option<QueueRow> {
        if !self.is_shown(&view, now) {
            return None;
        }
        let backlog = self.backlog(&view);
        let causes = backlog.problems(now);
        let is_stalled = causes.first().is_some_and(|problem| problem.state == BacklogState::Stopped);
        let rates = self.rates();
        let shrinking =
            rates.map(|(added, taken)| taken - added).filter(|rate| *rate > 0.0 && view.jobs.waiting > 0);
        let role = match view.library {
            None if view.is_internal => Role::Internal,
            None if !self.known.was_asked && view.flow.asked_at.is_none() && view.flow.removed > 0 => {
                Role::Trimmed
            }
            _ => Role::Queue,
        };
        let mut row = QueueRow {
            key: Text(view.main.key.name().clone()),
            db: view.main.key.database().get(),
            shard: shard.get(),
            length: view.main.length,
            added_per_second: rates.map(|(added, _)| added),
            removed_per_second: rates.map(|(_, taken)| taken),
            waiting: view.blocked,
            was_popped: self.known.was_popped || view.flow.popped_at.is_some(),
            last_popped_at: self.known.popped_at.max(view.flow.popped_at),
            stalled_at: backlog
                .stalled_at()
                .filter(|_| is_stalled || (view.flow.has_grown && !view.is_leased)),
            is_sorted_set: view.main.kind == ValueType::SortedSet,
            role,
            library: view.library.map(|library| library.name().to_owned()),
            causes,
            expects_workers: self.expects_workers(&view),
            jobs: view.jobs,
            wait_ms: backlog
                .oldest_at
                .map(|at| now.saturating_sub(at))
                .or((view.jobs.waiting == 0).then_some(0)),
            growing_since_at: backlog.growing_since_at(now),
            done_in_ms: shrinking
                .filter(|_| !is_stalled)
                .map(|rate| (view.jobs.waiting as f64 / rate * 1000.0) as u64),
            keys: view.keys,
            job_key_prefix: view.job_key_prefix,
            ..QueueRow::default()
        };
        row.name_state(view.is_paused);
        Some(row)
    }

    /// Added and taken jobs per second.
    fn rates(&self) -> Option<(f64, f64)> {
        let first = self.samples.front()?;
        let ms = self.totals.at.checked_sub(first.at).filter(|ms| *ms >= RATE_WINDOW_MS_MIN)?;
        let per_second = |count: u64| count as f64 * 1000.0 / ms as f64;
        Some((per_second(self.totals.added - first.added), per_second(self.totals.taken - first.taken)))
    }

    pub fn has_chart(&self) -> bool {
        self.known.is_declared || (self.known.was_asked && !self.was_exempt)
    }

    /// Whether its progress is only the time of the last survey, which is not worth saving.
    pub fn is_exempt(&self) -> bool {
        self.was_exempt
    }
}
