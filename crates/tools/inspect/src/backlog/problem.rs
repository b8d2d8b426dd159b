//! The states of a backlog, their causes, and what to do about each.

use std::borrow::Cow;

use rivermark_commands::policy::Mismatch;
use serde::{Deserialize, Serialize};

/// Ordered by urgency, from the lowest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BacklogState {
    /// Entries have waited for a day, in which no consumer was seen.
    Abandoned,
    #[default]
    Ok,
    /// Consumers work, but the backlog keeps growing, or the group stays at MAXQUEUED.
    Behind,
    /// An entry keeps failing, and no policy will move it away; entries recently became dead letters; or the policy does not fit
    /// the entries. One state has all three,
    /// because the nodes and command lines of earlier releases reject a state that they do not know.
    Failing,
    /// A consumer holds entries, and neither reads nor acknowledges.
    Stuck,
    /// Entries wait, and nobody reads, claims or acknowledges any; or MAXQUEUED keeps the group from reading on.
    Stopped,
    /// Entries were recently removed before they were finished.
    Losing,
}

impl BacklogState {
    pub const ALL: [Self; 7] =
        [Self::Losing, Self::Stopped, Self::Stuck, Self::Failing, Self::Behind, Self::Ok, Self::Abandoned];

    pub fn name(self) -> &'static str {
        match self {
            Self::Abandoned => "abandoned",
            Self::Ok => "ok",
            Self::Behind => "behind",
            Self::Failing => "failing",
            Self::Stuck => "stuck",
            Self::Stopped => "stopped",
            Self::Losing => "losing",
        }
    }
}

/// What most of a backlog waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Bottleneck {
    #[default]
    Consumers,
    /// Earlier entries of the same keys.
    Order,
    Retries,
    MaxPending,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub state: BacklogState,
    pub cause: Cause,
    pub advice: Cow<'static, str>,
}

/// Of two causes of one state, the earlier one is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    Abandoned,
    /// The stream's retention removes entries that groups have skipped.
    SkippedAndRemoved,
    RemovedUnfinished,
    Suspended,
    AtMaxqueued,
    ConsumersStopped,
    /// Workers wait, and only scheduled jobs are left, which are due.
    NoScheduler,
    NoWorker,
    WorkersStopped,
    SilentConsumer,
    FilterField,
    FilterSyntax,
    OrderField,
    DeadLetters,
    FailedUnderPolicy,
    Failed,
    NearMaxqueued,
    WaitsForOrder,
    WaitsForRetries,
    AtMaxpending,
    SlowConsumers,
    SlowWorkers,
    /// From a node of a later release.
    #[serde(other)]
    Other,
}

impl Problem {
    /// No advice begins with deleting jobs.
    pub fn of(cause: Cause) -> Self {
        use BacklogState::{Abandoned, Behind, Failing, Losing, Stopped, Stuck};
        let (state, advice) = match cause {
            Cause::Abandoned => (Abandoned, "Start a consumer, or remove the group with XGROUP DESTROY."),
            Cause::SkippedAndRemoved => (Losing, "Keep acked entries, or let no group skip any."),
            Cause::RemovedUnfinished => (Losing, "Keep more entries, add consumers, or set full-error."),
            Cause::Suspended => {
                (Stopped, "Let the import finish. On a standby, this is normal until its promotion.")
            }
            Cause::AtMaxqueued => (
                Stopped,
                "Acknowledge the entry that holds up the longest queue, set maxdeliver, or raise maxqueued.",
            ),
            Cause::ConsumersStopped => (Stopped, "Restart the consumers."),
            Cause::NoScheduler => (
                Stopped,
                "Start the scheduler that moves due jobs into the queue, such as rq worker --with-scheduler.",
            ),
            Cause::NoWorker => (
                Stopped,
                "Start a worker for this queue. If one runs, check that it and the producers use the same queue name.",
            ),
            Cause::WorkersStopped => {
                (Stopped, "Restart the workers. If they are all busy with other jobs, add more.")
            }
            Cause::SilentConsumer => (
                Stuck,
                "If it is dead, claim its entries. A policy does that by itself, and allows for long jobs.",
            ),
            Cause::FilterField => (Failing, Mismatch::FilterField.advice()),
            Cause::FilterSyntax => (Failing, Mismatch::FilterSyntax.advice()),
            Cause::OrderField => (Failing, Mismatch::OrderField.advice()),
            Cause::DeadLetters => (Failing, "Fix the cause, then redrive or discard them."),
            Cause::FailedUnderPolicy => (
                Failing,
                "Fix the consumer, or set maxdeliver and deadletter. Parked entries are not retried.",
            ),
            Cause::Failed => {
                (Failing, "Fix the consumer, or let a policy move such entries to a dead-letter stream.")
            }
            Cause::NearMaxqueued => (Behind, Mismatch::MaxQueued.advice()),
            Cause::WaitsForOrder => (
                Behind,
                "Most entries are queued behind others of their key, so more consumers cannot help. Finish the entries that hold up the longest queues.",
            ),
            Cause::WaitsForRetries => {
                (Behind, "Most entries have failed, and wait for a retry. Fix the cause, or set maxdeliver.")
            }
            Cause::AtMaxpending => (
                Behind,
                "The group has as many leases as maxpending allows. Raise that, or make the consumers faster.",
            ),
            Cause::SlowConsumers => (Behind, "Add consumers, or make them faster."),
            Cause::SlowWorkers => (Behind, "Add workers, or make them faster."),
            Cause::Other => (Behind, "Upgrade this program, which does not know the cause."),
        };
        Self { state, cause, advice: advice.into() }
    }
}

impl Cause {
    /// For a group on a node of an earlier release, which reports only the state.
    pub(crate) fn usual(state: BacklogState) -> Option<Self> {
        match state {
            BacklogState::Ok => None,
            BacklogState::Abandoned => Some(Self::Abandoned),
            BacklogState::Behind => Some(Self::SlowConsumers),
            BacklogState::Failing => Some(Self::Failed),
            BacklogState::Stuck => Some(Self::SilentConsumer),
            BacklogState::Stopped => Some(Self::ConsumersStopped),
            BacklogState::Losing => Some(Self::RemovedUnfinished),
        }
    }

    pub(crate) fn of_mismatch(mismatch: Mismatch) -> Self {
        match mismatch {
            Mismatch::FilterField => Self::FilterField,
            Mismatch::FilterSyntax => Self::FilterSyntax,
            Mismatch::OrderField => Self::OrderField,
            Mismatch::MaxQueued => Self::NearMaxqueued,
        }
    }

    pub fn mismatch(self) -> Option<Mismatch> {
        Mismatch::ALL.into_iter().find(|mismatch| Self::of_mismatch(*mismatch) == self)
    }
}
