//! Derives rates from successive looks at the lists of a node's replicas, and notices when nobody takes from a queue.
//!
//! It also remembers which lists were popped, because a replica forgets that when it restarts or when a list moves to another shard.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rivermark_stream::inspect::{FOLLOWED_LISTS_MAX, LONG_LIST_ITEMS, ListView};
use rivermark_types::{DatabaseIndex, ShardId, StreamKey};

use super::QueueRow;
use crate::text::Text;

const RATE_WINDOW_MS: u64 = 60_000;
const SAMPLE_INTERVAL_MS: u64 = 10_000;
const RATE_WINDOW_MS_MIN: u64 = 1_000;
/// An empty list is shown for this long after a client has tried to pop from it.
const EMPTY_SHOWN_MS: u64 = 10 * 60_000;
/// Longer names are not saved.
const SAVED_NAME_BYTES_MAX: usize = 1024;

/// A look at the lists of one replica.
pub struct ShardLists {
    pub shard: ShardId,
    pub views: Vec<ListView>,
    pub waiters: BTreeMap<StreamKey, u64>,
    /// False while the replica replays its log or catches up, which would show the traffic of hours as a burst.
    pub is_current: bool,
    pub now: u64,
}

#[derive(Default)]
pub struct QueueTrends {
    /// For the lists that the latest look at each shard has shown.
    by_shard: BTreeMap<ShardId, BTreeMap<StreamKey, Trend>>,
    /// The lists that were popped, with when they stalled, and when they last had items or a pop.
    popped: BTreeMap<StreamKey, Popped>,
}

#[derive(Clone, Copy, Default)]
struct Popped {
    stalled_at: Option<u64>,
    used_at: u64,
}

struct Trend {
    /// The oldest first.
    samples: VecDeque<Sample>,
    last: Sample,
}

#[derive(Clone, Copy, Default)]
struct Sample {
    at: u64,
    /// When the counters began. `None` while the replica has none for the list.
    since: Option<u64>,
    length: u64,
    added: u64,
    removed: u64,
}

impl QueueTrends {
    /// The lists to look at besides those that a replica follows.
    pub fn remembered(&self) -> impl Iterator<Item = &StreamKey> {
        self.popped.keys()
    }

    /// Returns the shard's queues.
    pub fn observe(&mut self, lists: &ShardLists) -> Vec<QueueRow> {
        let mut before = self.by_shard.remove(&lists.shard).unwrap_or_default();
        let mut after = BTreeMap::new();
        let mut rows = Vec::new();
        for view in &lists.views {
            let sample = Sample::of(view, lists.now);
            let trend = before.remove(&view.key).filter(|_| lists.is_current);
            let popped = self.follow_pops(view, trend.as_ref().map(|trend| trend.last), lists);
            let waiting = lists.waiters.get(&view.key).copied().unwrap_or(0);
            let asked_at = view.flow.and_then(|flow| flow.asked_at);
            let is_shown = match view.length {
                0 => waiting > 0 || asked_at.is_some_and(|at| lists.now < at.get() + EMPTY_SHOWN_MS),
                length => {
                    waiting > 0 || popped.is_some() || asked_at.is_some() || length >= LONG_LIST_ITEMS as u64
                }
            };
            let trend = Trend::next(trend, sample);
            if is_shown {
                let rates = trend.rates().filter(|_| lists.is_current);
                rows.push(QueueRow {
                    key: Text(view.key.name().clone()),
                    db: view.key.database().get(),
                    shard: lists.shard.get(),
                    length: view.length,
                    added_per_second: rates.map(|(added, _)| added),
                    removed_per_second: rates.map(|(_, removed)| removed),
                    waiting,
                    was_popped: popped.is_some(),
                    last_popped_at: view.flow.and_then(|flow| flow.popped_at).map(|at| at.get()),
                    stalled_at: popped.and_then(|popped| popped.stalled_at).filter(|_| view.length > 0),
                });
            }
            after.insert(view.key.clone(), trend);
        }
        self.by_shard.insert(lists.shard, after);
        self.forget_unused();
        rows
    }

    pub fn retain_shards(&mut self, hosted: &[ShardId]) {
        self.by_shard.retain(|shard, _| hosted.contains(shard));
    }

    fn follow_pops(&mut self, view: &ListView, last: Option<Sample>, lists: &ShardLists) -> Option<Popped> {
        let flow = view.flow.unwrap_or_default();
        if let Some(at) = flow.popped_at {
            let popped = self.popped.entry(view.key.clone()).or_default();
            popped.used_at = popped.used_at.max(at.get());
        }
        let popped = self.popped.get_mut(&view.key)?;
        if !lists.is_current {
            return Some(*popped);
        }
        let has_shrunk = last.is_some_and(|last| view.length < last.length || flow.removed > last.removed);
        let was_popped_since =
            flow.popped_at.zip(popped.stalled_at).is_some_and(|(at, stalled_at)| at.get() > stalled_at);
        if view.length == 0 || has_shrunk || was_popped_since {
            popped.stalled_at = None;
        }
        let has_grown = match view.flow {
            Some(flow) => flow.has_grown,
            None => last.is_some_and(|last| view.length > last.length),
        };
        if view.length > 0 {
            popped.used_at = lists.now;
            if has_grown {
                popped.stalled_at.get_or_insert(lists.now);
            }
        }
        Some(*popped)
    }

    fn forget_unused(&mut self) {
        let count_max = 2 * FOLLOWED_LISTS_MAX * self.by_shard.len();
        if self.popped.len() <= count_max {
            return;
        }
        let mut by_use: Vec<_> =
            self.popped.iter().map(|(key, popped)| (popped.used_at, key.clone())).collect();
        by_use.sort_unstable();
        for (_, key) in &by_use[..by_use.len() - count_max] {
            self.popped.remove(key);
        }
    }

    /// What must survive a restart, for the lists that were used last. It does not change while the same queues are served.
    pub fn save(&self, now: u64) -> Bytes {
        let mut kept: Vec<_> =
            self.popped.iter().filter(|(key, _)| key.name().len() <= SAVED_NAME_BYTES_MAX).collect();
        kept.sort_by_key(|(_, popped)| std::cmp::Reverse(popped.used_at));
        kept.truncate(FOLLOWED_LISTS_MAX);
        kept.sort_by_key(|(key, _)| *key);
        let saved: Vec<_> = kept
            .into_iter()
            .map(|(key, popped)| {
                let stalled_at = popped.stalled_at.filter(|at| now >= at + QueueRow::STALLED_AFTER_MS);
                (key.database().get(), Text(key.name().clone()), stalled_at)
            })
            .collect();
        serde_json::to_vec(&saved).expect("it is plain data").into()
    }

    /// Ignores what it cannot read.
    pub fn restore(&mut self, saved: &[u8], now: u64) {
        let saved: Vec<(u8, Text, Option<u64>)> = serde_json::from_slice(saved).unwrap_or_default();
        for (db, name, stalled_at) in saved {
            if let Some(db) = DatabaseIndex::new(db) {
                self.popped.insert(StreamKey::new(db, name.0), Popped { stalled_at, used_at: now });
            }
        }
    }
}

impl Sample {
    fn of(view: &ListView, at: u64) -> Self {
        let flow = view.flow.unwrap_or_default();
        let since = view.flow.map(|flow| flow.since.get());
        Self { at, since, length: view.length, added: flow.added, removed: flow.removed }
    }
}

impl Trend {
    fn next(before: Option<Self>, sample: Sample) -> Self {
        let mut samples = match before {
            Some(before) if before.last.since == sample.since && before.last.at <= sample.at => {
                before.samples
            }
            // Counters that have just begun were zero then.
            _ => match sample.since.filter(|since| sample.at < since + RATE_WINDOW_MS) {
                Some(since) => VecDeque::from([Sample { at: since, ..Sample::default() }]),
                None => VecDeque::new(),
            },
        };
        if samples.back().is_none_or(|newest| sample.at >= newest.at + SAMPLE_INTERVAL_MS) {
            samples.push_back(sample);
        }
        while samples.get(1).is_some_and(|second| sample.at >= second.at + RATE_WINDOW_MS) {
            samples.pop_front();
        }
        Self { samples, last: sample }
    }

    /// Added and removed items per second.
    fn rates(&self) -> Option<(f64, f64)> {
        let first = self.samples.front()?;
        let ms = self.last.at.checked_sub(first.at).filter(|ms| *ms >= RATE_WINDOW_MS_MIN)?;
        let per_second = |count: u64| count as f64 * 1000.0 / ms as f64;
        // Without counters, a list is short and nobody pops from it, so its length tells what was added.
        let added = match self.last.since {
            Some(_) => self.last.added.saturating_sub(first.added),
            None => self.last.length.saturating_sub(first.length),
        };
        Some((per_second(added), per_second(self.last.removed.saturating_sub(first.removed))))
    }
}
