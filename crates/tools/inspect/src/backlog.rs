//! One model of jobs that wait, for consumer groups and for queues made of lists or sorted sets. [`Backlog::problems`] gives the
//! state and the advice that every tool, metric and alert reports.

pub(crate) mod growth;
mod problem;

use self::growth::Growth;
pub use self::problem::{BacklogState, Bottleneck, Cause, Problem};

const MINUTE_MS: u64 = 60_000;
/// A taker that blocks gets a job as soon as it arrives, and one that polls within seconds.
pub(crate) const STOPPED_AFTER_MS: u64 = MINUTE_MS;
/// For takers that may be busy with long jobs.
pub(crate) const STOPPED_AFTER_MS_MAX: u64 = 15 * MINUTE_MS;
const ABANDONED_AFTER_MS: u64 = 24 * 60 * MINUTE_MS;
/// A backlog that is worked off faster than this is no problem yet, even if it grows.
const BEHIND_WAIT_MS_MIN: u64 = 5_000;

pub(crate) struct Backlog {
    /// Since when a job has been there for the taking.
    pub available_at: Option<u64>,
    /// When the oldest job that nobody has taken was added, if that is known.
    pub oldest_at: Option<u64>,
    /// How its size follows from the rates in and out.
    pub growth: Option<Growth>,
    pub is_paused: bool,
    pub takers: Takers,
    /// The problems that only its own kind of backlog can have.
    pub faults: Vec<Cause>,
}

/// The consumers of a group, or the workers of a queue.
pub(crate) struct Takers {
    pub kind: TakerKind,
    /// When one of them last took or finished a job, or when a pause ended.
    pub progress_at: u64,
    pub activity: Activity,
    /// For how long they may take nothing although a job is available.
    pub timeout_ms: u64,
}

#[derive(Clone, Copy)]
pub(crate) enum TakerKind {
    Consumers {
        bottleneck: Bottleneck,
        /// For how long jobs have waited while no consumer was seen.
        absent_ms: u64,
    },
    Workers {
        has_asked: bool,
        /// Workers wait, and yet the jobs that are due do not reach them.
        lacks_scheduler: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    /// No taker is known to have a job.
    None,
    /// One has a job, but may have died with it.
    Holding,
    /// One has a job, and its lease is running.
    Leasing,
}

impl Backlog {
    /// The most urgent first, with one cause for each state. An abandoned group is that before all else.
    pub fn problems(&self, now: u64) -> Vec<Problem> {
        let Takers { kind, activity, timeout_ms, .. } = self.takers;
        let mut causes = self.faults.clone();
        if activity != Activity::Leasing {
            if matches!(kind, TakerKind::Consumers { absent_ms, .. } if absent_ms >= ABANDONED_AFTER_MS) {
                causes.push(Cause::Abandoned);
            }
            if self.stalled_at().is_some_and(|at| now.saturating_sub(at) >= timeout_ms) {
                causes.push(kind.cause_of_stop());
            }
        }
        if self.growing_since_at(now).is_some() {
            causes.push(kind.cause_of_growth());
        }
        causes.sort_unstable();
        let mut problems: Vec<Problem> = causes.into_iter().map(Problem::of).collect();
        problems.dedup_by_key(|problem| problem.state);
        problems
    }

    /// Since when a job has been available without any progress.
    pub fn stalled_at(&self) -> Option<u64> {
        self.available_at.filter(|_| !self.is_paused).map(|at| at.max(self.takers.progress_at))
    }

    pub fn growing_since_at(&self, now: u64) -> Option<u64> {
        let growth = self.growth.filter(|growth| growth.is_sustained())?;
        let has_waited = self.oldest_at.is_none_or(|at| now.saturating_sub(at) >= BEHIND_WAIT_MS_MIN);
        // Between the runs of a taker that works in bursts, every backlog grows.
        let is_served = self.takers.activity != Activity::None || self.takers.progress_at > growth.since_at;
        (has_waited && is_served).then_some(growth.since_at)
    }
}

impl TakerKind {
    fn cause_of_stop(self) -> Cause {
        match self {
            Self::Consumers { .. } => Cause::ConsumersStopped,
            Self::Workers { lacks_scheduler: true, .. } => Cause::NoScheduler,
            Self::Workers { has_asked: false, .. } => Cause::NoWorker,
            Self::Workers { .. } => Cause::WorkersStopped,
        }
    }

    fn cause_of_growth(self) -> Cause {
        match self {
            Self::Consumers { bottleneck: Bottleneck::Consumers, .. } => Cause::SlowConsumers,
            Self::Consumers { bottleneck: Bottleneck::Order, .. } => Cause::WaitsForOrder,
            Self::Consumers { bottleneck: Bottleneck::Retries, .. } => Cause::WaitsForRetries,
            Self::Consumers { bottleneck: Bottleneck::MaxPending, .. } => Cause::AtMaxpending,
            Self::Workers { .. } => Cause::SlowWorkers,
        }
    }
}
