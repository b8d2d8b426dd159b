//! A row of `/v1/queues`. An unknown value is `None`, never zero.

use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_output::human;
use serde::{Deserialize, Serialize};

use crate::backlog::{BacklogState, Cause, Problem, STOPPED_AFTER_MS};
use crate::keys::Type;
use crate::permissions::{Permissions, Visibility};
use crate::text::Text;

/// A list or a sorted set. The row of a library's main key also stands for the rest of its queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueRow {
    pub key: Text,
    pub db: u8,
    pub shard: u32,
    /// Of this key alone.
    pub length: u64,
    /// Over the last minute. `None` until the queue has been watched for a second.
    pub added_per_second: Option<f64>,
    /// By pops, and also by commands such as LREM and LTRIM.
    pub removed_per_second: Option<f64>,
    /// The clients of all nodes that are blocked in a pop on it.
    pub waiting: u64,
    pub was_popped: bool,
    pub last_popped_at: Option<u64>,
    /// Since when jobs have waited without any being taken. `None` unless the queue has grown since, or is stalled.
    pub stalled_at: Option<u64>,
    pub is_sorted_set: bool,
    pub role: Role,
    pub library: Option<String>,
    pub state: QueueState,
    /// What needs a person, the most urgent first.
    pub causes: Vec<Problem>,
    /// Whether a library has declared it, or a client has tried to pop from it. Only such a queue can have problems.
    pub expects_workers: bool,
    pub jobs: JobCounts,
    /// An estimate of how long the oldest waiting job has waited, if jobs are taken in the order of their arrival.
    pub wait_ms: Option<u64>,
    /// Since when the backlog has grown, if the queue is behind.
    pub growing_since_at: Option<u64>,
    /// When the backlog will be gone, if it goes on shrinking as it does.
    pub done_in_ms: Option<u64>,
    /// The keys that hold its jobs now.
    pub keys: Vec<QueueKey>,
    /// If the queue holds ids, the key of a job is this, followed by the id.
    pub job_key_prefix: Option<Text>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Queue,
    /// A further key of a library's queue, or one that the library uses for something else.
    Internal,
    /// A list that is trimmed, and that nobody pops from.
    Trimmed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum QueueState {
    Paused,
    /// It has jobs, and none was ever taken. That is a problem only if the queue expects workers.
    #[serde(rename = "never popped")]
    NeverPopped,
    /// What `stopped` is for a group.
    Stalled,
    Behind,
    Empty,
    #[default]
    Ok,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCounts {
    /// With the scheduled jobs that are due.
    pub waiting: u64,
    pub active: Option<u64>,
    pub delayed: Option<u64>,
    pub failed: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobKind {
    Waiting,
    Active,
    Delayed,
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueKey {
    pub key: Text,
    #[serde(rename = "type")]
    pub kind: Type,
    pub holds: JobKind,
    /// Of this queue. The key may have those of other queues too.
    pub jobs: u64,
    /// Whether workers take the last item first.
    pub is_taken_from_back: bool,
}

impl QueueState {
    pub const ALL: [Self; 6] =
        [Self::Stalled, Self::NeverPopped, Self::Behind, Self::Paused, Self::Empty, Self::Ok];

    pub fn name(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::NeverPopped => "never popped",
            Self::Stalled => "stalled",
            Self::Behind => "behind",
            Self::Empty => "empty",
            Self::Ok => "ok",
        }
    }
}

impl JobKind {
    pub const ALL: [Self; 4] = [Self::Waiting, Self::Active, Self::Delayed, Self::Failed];

    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Active => "active",
            Self::Delayed => "delayed",
            Self::Failed => "failed",
        }
    }
}

impl JobCounts {
    pub fn of(self, kind: JobKind) -> Option<u64> {
        match kind {
            JobKind::Waiting => Some(self.waiting),
            JobKind::Active => self.active,
            JobKind::Delayed => self.delayed,
            JobKind::Failed => self.failed,
        }
    }

    /// `None` for the waiting jobs, whose number is always known.
    pub(super) fn optional(&mut self, kind: JobKind) -> Option<&mut Option<u64>> {
        match kind {
            JobKind::Waiting => None,
            JobKind::Active => Some(&mut self.active),
            JobKind::Delayed => Some(&mut self.delayed),
            JobKind::Failed => Some(&mut self.failed),
        }
    }
}

impl QueueRow {
    pub fn backlog_state(&self) -> BacklogState {
        self.causes.first().map_or(BacklogState::Ok, |problem| problem.state)
    }

    /// Every queue without a problem is also `ok`, and one that waits for its first worker is also `stalled`.
    pub fn is_in(&self, state: QueueState) -> bool {
        match state {
            QueueState::Ok => self.backlog_state() == BacklogState::Ok,
            QueueState::Stalled => self.backlog_state() == BacklogState::Stopped,
            _ => self.state == state,
        }
    }

    /// What shows its most urgent problem, as a sentence.
    pub fn symptom(&self, now: u64) -> Option<String> {
        let since = |at: Option<u64>| human::duration(now.saturating_sub(at.unwrap_or(now)));
        let count = human::count(self.jobs.waiting);
        let jobs = if self.jobs.waiting == 1 { "1 job is".to_owned() } else { format!("{count} jobs are") };
        Some(match self.causes.first()?.cause {
            Cause::SlowWorkers => {
                format!("The backlog has grown for {}, to {count}.", since(self.growing_since_at))
            }
            Cause::NoWorker => format!("{jobs} waiting, and no worker has asked this cluster for one."),
            Cause::NoScheduler => {
                format!("{jobs} due, and idle workers have got none for {}.", since(self.stalled_at))
            }
            _ if self.jobs.waiting == 0 => format!(
                "The workers that hold its active jobs ({}) have shown no sign of life for {}.",
                human::count(self.jobs.active.unwrap_or(0)),
                since(self.stalled_at)
            ),
            _ => format!("{jobs} waiting, and no worker has taken one for {}.", since(self.stalled_at)),
        })
    }

    /// The word for the problems and the figures that the row has.
    pub(super) fn name_state(&mut self, is_paused: bool) {
        self.state = match self.backlog_state() {
            _ if is_paused => QueueState::Paused,
            BacklogState::Stopped if self.was_popped || self.jobs.waiting == 0 => QueueState::Stalled,
            BacklogState::Behind => QueueState::Behind,
            _ if self.jobs.waiting == 0 => QueueState::Empty,
            _ if !self.was_popped => QueueState::NeverPopped,
            _ => QueueState::Ok,
        };
    }

    /// For a row from a node of an earlier release.
    pub(super) fn add_state(&mut self, now: u64) {
        self.jobs.waiting = self.length;
        self.expects_workers = self.was_popped;
        if self.stalled_at.is_some_and(|at| now.saturating_sub(at) >= STOPPED_AFTER_MS) {
            self.causes = vec![Problem::of(Cause::WorkersStopped)];
        }
        self.name_state(false);
    }

    /// Removes what the user may not see. Returns false if that is the whole row.
    pub(super) fn restrict(&mut self, may: Permissions<'_>) -> bool {
        let Self { key: own, db, jobs, keys, .. } = self;
        let may_count = |kind: KeyType, key: &Text| match kind {
            KeyType::Value(ValueType::List) => may(Visibility::ListLength, *db, &key.0),
            _ => may(Visibility::of_contents(kind), *db, &key.0),
        };
        for hidden in keys.extract_if(.., |part| part.key != *own && !may_count(part.kind.0, &part.key)) {
            match jobs.optional(hidden.holds) {
                Some(count) => *count = None,
                None => jobs.waiting -= hidden.jobs,
            }
        }
        may_count(
            KeyType::Value(if self.is_sorted_set { ValueType::SortedSet } else { ValueType::List }),
            &self.key,
        )
    }
}
