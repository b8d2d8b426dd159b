//! Lists that serve as queues, whichever library made them: `/v1/queues`.

mod trends;

use std::cmp::Reverse;

use rivermark_types::glob::glob_matches;
use serde::{Deserialize, Serialize};

pub use self::trends::{QueueTrends, ShardLists};
use crate::parameters::{Parameters, link};
use crate::permissions::{Permissions, Visibility};
use crate::row::Gap;
use crate::text::Text;

const LIMIT_DEFAULT: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuesRequest {
    pub pattern: Option<Text>,
    /// `None` stands for all databases.
    pub db: Option<u8>,
    pub limit: usize,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueRow {
    pub key: Text,
    pub db: u8,
    pub shard: u32,
    pub length: u64,
    /// Over the last minute. `None` until the list has been watched for a second.
    pub added_per_second: Option<f64>,
    /// By pops, and also by LREM and LTRIM.
    pub removed_per_second: Option<f64>,
    /// The clients of all nodes that are blocked in a pop on it.
    pub waiting: u64,
    /// False for a list that is shown only for its length, or because clients wait for it.
    pub was_popped: bool,
    /// `None` also if that was before the node's start.
    pub last_popped_at: Option<u64>,
    /// For a list that was popped before: since when it has grown without anything being removed.
    pub stalled_at: Option<u64>,
}

/// Of the queues that match, including those beyond the limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueTotals {
    pub queues: u64,
    pub length: u64,
    pub added_per_second: f64,
    pub removed_per_second: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueListing {
    pub now: u64,
    pub gaps: Vec<Gap>,
    pub totals: QueueTotals,
    /// Whether a shard has more long lists than it follows.
    pub is_partial: bool,
    /// The longest first.
    pub rows: Vec<QueueRow>,
}

impl Default for QueuesRequest {
    fn default() -> Self {
        Self { pattern: None, db: None, limit: LIMIT_DEFAULT }
    }
}

impl QueuesRequest {
    pub const LIMIT_MAX: usize = 10_000;

    /// # Errors
    /// A parameter is unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["match", "db", "limit"])?;
        Ok(Self {
            pattern: given.text("match").filter(|pattern| !pattern.0.is_empty()),
            db: given.db()?,
            limit: given.number("limit", 0..=Self::LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = Parameters::default()
            .with_all("match", &self.pattern)
            .with_all("db", self.db.map(|db| db.to_string()))
            .with("limit", self.limit.min(Self::LIMIT_MAX).to_string());
        link("/v1/queues", &parameters)
    }

    /// One shard's part of the listing.
    pub fn select(&self, mut rows: Vec<QueueRow>, is_partial: bool, may: Permissions<'_>) -> QueueListing {
        rows.retain(|row| {
            self.db.is_none_or(|db| db == row.db)
                && self.pattern.iter().all(|pattern| glob_matches(&pattern.0, &row.key.0))
                && may(Visibility::ListLength, row.db, &row.key.0)
        });
        let mut totals = QueueTotals::default();
        for row in &rows {
            totals.add(QueueTotals {
                queues: 1,
                length: row.length,
                added_per_second: row.added_per_second.unwrap_or(0.0),
                removed_per_second: row.removed_per_second.unwrap_or(0.0),
            });
        }
        QueueListing { totals, is_partial, rows: self.first_of(rows), ..QueueListing::default() }
    }

    pub fn merge(&self, parts: Vec<QueueListing>, gaps: Vec<Gap>, now: u64) -> QueueListing {
        let mut all = QueueListing { now, gaps, ..QueueListing::default() };
        for part in parts {
            all.totals.add(part.totals);
            all.is_partial |= part.is_partial;
            all.rows.extend(part.rows);
        }
        QueueListing { rows: self.first_of(all.rows), ..all }
    }

    fn first_of(&self, mut rows: Vec<QueueRow>) -> Vec<QueueRow> {
        let rank = |row: &QueueRow| Reverse((row.length, row.last_popped_at, row.waiting));
        rows.sort_by(|one, other| (rank(one), &one.key, one.db).cmp(&(rank(other), &other.key, other.db)));
        rows.truncate(self.limit);
        rows
    }
}

impl QueueTotals {
    fn add(&mut self, other: Self) {
        self.queues += other.queues;
        self.length += other.length;
        self.added_per_second += other.added_per_second;
        self.removed_per_second += other.removed_per_second;
    }
}

impl QueueRow {
    /// A worker in BLPOP pops as soon as a job arrives, and one that polls within seconds.
    const STALLED_AFTER_MS: u64 = 60_000;

    /// One word for people.
    pub fn state(&self, now: u64) -> &'static str {
        match self.stalled_at {
            Some(at) if now >= at + Self::STALLED_AFTER_MS => "stalled",
            _ if self.length == 0 => "empty",
            _ if !self.was_popped => "never popped",
            _ => "ok",
        }
    }
}
