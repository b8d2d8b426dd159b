//! Queues made of lists and sorted sets, whichever library made them: `/v1/queues`.
//!
//! [`survey()`] reads them from a machine, [`QueueTrends`] turns successive surveys into rows, and [`QueuesRequest`] selects those.

mod arrivals;
mod declared;
mod row;
mod saved;
mod shared;
mod survey;
mod tracker;
mod trends;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rivermark_types::glob::glob_matches;
use serde::{Deserialize, Serialize};

pub use self::declared::{LibraryQueue, registered_queues};
pub use self::row::{JobCounts, JobKind, QueueKey, QueueRow, QueueState, Role};
pub use self::survey::{BlockedPops, Coverage, Survey, survey};
pub use self::trends::{QueueActivity, QueueTrends};
use crate::backlog::BacklogState;
use crate::parameters::{Parameters, link};
use crate::permissions::Permissions;
use crate::row::Gap;
use crate::text::Text;

const LIMIT_DEFAULT: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuesRequest {
    pub pattern: Option<Text>,
    /// `None` stands for all databases.
    pub db: Option<u8>,
    pub limit: usize,
    /// Leaves out the keys that are no queues of their own, and puts the queues in trouble first.
    #[serde(default)]
    pub is_folded: bool,
    pub key: Option<Text>,
}

/// Of the rows that match, including those beyond the limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueTotals {
    pub queues: u64,
    pub length: u64,
    /// Like the following fields, without the internal keys of libraries.
    pub added_per_second: f64,
    pub removed_per_second: f64,
    /// In the queues that expect workers.
    pub waiting_jobs: u64,
    pub failed_jobs: u64,
    /// How many queues that expect workers are `ok`, `behind` or `stopped`.
    pub states: BTreeMap<BacklogState, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueListing {
    pub now: u64,
    pub gaps: Vec<Gap>,
    pub totals: QueueTotals,
    /// Whether a shard has more long lists or declared queues than it follows.
    pub is_partial: bool,
    /// Whether it has more declared queues. They may have problems that nothing reports.
    #[serde(default)]
    pub lacks_queues: bool,
    /// The longest first.
    pub rows: Vec<QueueRow>,
    /// False from a node of an earlier release. See [`Self::with_states`].
    #[serde(default)]
    pub has_states: bool,
}

impl Default for QueuesRequest {
    fn default() -> Self {
        Self { pattern: None, db: None, limit: LIMIT_DEFAULT, is_folded: false, key: None }
    }
}

impl QueuesRequest {
    pub const LIMIT_MAX: usize = 10_000;

    pub fn folded(limit: usize) -> Self {
        Self { limit, is_folded: true, ..Self::default() }
    }

    /// # Errors
    /// A parameter is unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["match", "db", "limit", "fold", "key"])?;
        Ok(Self {
            pattern: given.text("match").filter(|pattern| !pattern.0.is_empty()),
            db: given.db()?,
            limit: given.number("limit", 0..=Self::LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
            is_folded: given.flag("fold")?,
            key: given.text("key"),
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = Parameters::default()
            .with_all("match", &self.pattern)
            .with_all("db", self.db.map(|db| db.to_string()))
            .with("limit", self.limit.min(Self::LIMIT_MAX).to_string())
            .with_all("fold", self.is_folded.then_some("true"))
            .with_all("key", &self.key);
        link("/v1/queues", &parameters)
    }

    /// One shard's part of the listing.
    pub fn select(&self, mut rows: Vec<QueueRow>, coverage: Coverage, may: Permissions<'_>) -> QueueListing {
        rows.retain_mut(|row| self.matches(row) && row.restrict(may));
        let totals = QueueTotals::of(&rows);
        QueueListing {
            totals,
            is_partial: coverage.lacks_long_lists || coverage.lacks_queues,
            lacks_queues: coverage.lacks_queues,
            rows: self.first_of(rows),
            has_states: true,
            ..QueueListing::default()
        }
    }

    pub fn merge(&self, parts: Vec<QueueListing>, gaps: Vec<Gap>, now: u64) -> QueueListing {
        let mut all = QueueListing { now, gaps, has_states: true, ..QueueListing::default() };
        for part in parts {
            let part = QueueListing { now, ..part }.with_states();
            all.totals.add(&part.totals);
            all.is_partial |= part.is_partial;
            all.lacks_queues |= part.lacks_queues;
            all.rows.extend(part.rows.into_iter().filter(|row| self.matches(row)));
        }
        QueueListing { rows: self.first_of(all.rows), ..all }
    }

    fn matches(&self, row: &QueueRow) -> bool {
        self.db.is_none_or(|db| db == row.db)
            && (!self.is_folded || row.role == Role::Queue)
            && self.key.iter().all(|key| *key == row.key)
            && self.pattern.iter().all(|pattern| glob_matches(&pattern.0, &row.key.0))
    }

    fn first_of(&self, mut rows: Vec<QueueRow>) -> Vec<QueueRow> {
        let rank = |row: &QueueRow| {
            let folded = self.is_folded.then(|| (row.backlog_state(), row.jobs.waiting, row.jobs.failed));
            Reverse((folded, row.length, row.last_popped_at, row.waiting))
        };
        let order = |one: &QueueRow, other: &QueueRow| {
            (rank(one), &one.key, one.db).cmp(&(rank(other), &other.key, other.db))
        };
        if rows.len() > self.limit {
            rows.select_nth_unstable_by(self.limit, order);
            rows.truncate(self.limit);
        }
        rows.sort_unstable_by(order);
        rows
    }
}

impl QueueListing {
    /// Adds what a node of an earlier release leaves out, as far as it follows from the rows.
    pub fn with_states(mut self) -> Self {
        if !self.has_states {
            for row in &mut self.rows {
                row.add_state(self.now);
            }
            self.totals.waiting_jobs = self.totals.length;
            self.totals.states = QueueTotals::of(&self.rows).states;
            self.has_states = true;
        }
        self
    }
}

impl QueueTotals {
    pub fn of(rows: &[QueueRow]) -> Self {
        let mut totals = Self::default();
        for row in rows {
            totals.queues += 1;
            totals.length += row.length;
            if row.role == Role::Internal {
                continue;
            }
            totals.added_per_second += row.added_per_second.unwrap_or(0.0);
            totals.removed_per_second += row.removed_per_second.unwrap_or(0.0);
            totals.failed_jobs += row.jobs.failed.unwrap_or(0);
            if row.expects_workers {
                totals.waiting_jobs += row.jobs.waiting;
                *totals.states.entry(row.backlog_state()).or_default() += 1;
            }
        }
        totals
    }

    pub fn queues_in(&self, state: BacklogState) -> u64 {
        self.states.get(&state).copied().unwrap_or(0)
    }

    fn add(&mut self, other: &Self) {
        self.queues += other.queues;
        self.length += other.length;
        self.added_per_second += other.added_per_second;
        self.removed_per_second += other.removed_per_second;
        self.waiting_jobs += other.waiting_jobs;
        self.failed_jobs += other.failed_jobs;
        for (state, count) in &other.states {
            *self.states.entry(*state).or_default() += count;
        }
    }
}
