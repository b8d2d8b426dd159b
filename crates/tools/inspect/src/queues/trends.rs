//! Keeps a tracker for each queue of a node's replicas. Followers have them too, so that states survive a failover.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::value::ValueType;
use rivermark_stream::inspect::FOLLOWED_KEYS_MAX;
use rivermark_types::glob::glob_matches;
use rivermark_types::{ShardId, StreamKey};

use super::row::QueueRow;
use super::saved;
use super::survey::Survey;
use super::tracker::Tracker;
use crate::backlog::BacklogState;

#[derive(Default)]
pub struct QueueTrends {
    /// Of all shards together, because a queue may move to another one.
    trackers: BTreeMap<StreamKey, Tracker>,
    /// The patterns of `queues-exclude`.
    excluded: Vec<String>,
    shards: usize,
    has_unsaved_state: bool,
}

/// What has happened to a queue since the last point of its chart.
pub struct QueueActivity {
    pub(crate) key: StreamKey,
    pub(crate) added: u64,
    pub(crate) taken: u64,
    pub(crate) waiting: u64,
}

impl QueueTrends {
    pub fn excluding(excluded: Vec<String>) -> Self {
        Self { excluded, ..Self::default() }
    }

    /// The keys to survey besides those that a replica follows.
    pub fn remembered(&self) -> impl Iterator<Item = (&StreamKey, ValueType)> {
        let remembered = self.trackers.iter().filter(|(_, tracker)| tracker.is_remembered());
        remembered.map(|(key, tracker)| (key, tracker.kind()))
    }

    /// Returns the shard's rows. `is_current` is false while its replica replays its log or catches up.
    pub fn observe(&mut self, shard: ShardId, mut survey: Survey, is_current: bool) -> Vec<QueueRow> {
        for tracker in self.trackers.values_mut() {
            tracker.shard.take_if(|own| *own == shard);
        }
        let mut queues = std::mem::take(&mut survey.queues);
        let is_excluded =
            |key: &StreamKey| self.excluded.iter().any(|it| glob_matches(it.as_bytes(), key.name()));
        queues.retain(|view| !is_excluded(&view.main.key));
        let mut rows = Vec::with_capacity(queues.len());
        for view in queues {
            let tracker = self.trackers.entry(view.main.key.clone()).or_default();
            // The counters of a shard mean nothing in another one.
            if tracker.shard.replace(shard).is_some() || !is_current {
                tracker.interrupt();
            }
            if is_current {
                tracker.update(&view, &survey);
            }
            let row = tracker.row(view, shard, survey.now);
            let state = row.as_ref().map_or(BacklogState::Ok, QueueRow::backlog_state);
            self.has_unsaved_state |= is_current && std::mem::replace(&mut tracker.state, state) != state;
            rows.extend(row);
        }
        self.trackers.retain(|_, tracker| tracker.shard.is_some() || tracker.is_remembered());
        self.forget_unused();
        rows
    }

    pub fn retain_shards(&mut self, hosted: &[ShardId]) {
        self.shards = hosted.len();
        for tracker in self.trackers.values_mut() {
            if tracker.shard.take_if(|shard| !hosted.contains(shard)).is_some() {
                tracker.interrupt();
            }
        }
    }

    /// A program may pop from a new list for each request.
    fn forget_unused(&mut self) {
        let count_max = 2 * FOLLOWED_KEYS_MAX * self.shards.max(1);
        let unused = || self.trackers.iter().filter(|(_, it)| it.is_remembered() && !it.known.is_declared);
        let Some(surplus @ 1..) = unused().count().checked_sub(count_max) else { return };
        let mut by_use: Vec<_> = unused().map(|(key, tracker)| (tracker.used_at, key.clone())).collect();
        by_use.select_nth_unstable(surplus - 1);
        for (_, key) in &by_use[..surplus] {
            self.trackers.remove(key);
        }
    }

    /// For the charts of the shard's queues that expect workers.
    pub fn take_activity(&mut self, shard: ShardId) -> Vec<QueueActivity> {
        let own = self.trackers.iter_mut().filter(|(_, it)| it.shard == Some(shard) && it.has_chart());
        let activity = |(key, tracker): (&StreamKey, &mut Tracker)| {
            let change = std::mem::take(&mut tracker.unrecorded);
            QueueActivity {
                key: key.clone(),
                added: change.added,
                taken: change.taken,
                waiting: tracker.known.size,
            }
        };
        own.map(activity).collect()
    }

    /// Whether a queue has got another state since the last call of [`Self::save`].
    pub fn has_unsaved_state(&self) -> bool {
        self.has_unsaved_state
    }

    /// What must survive a restart. It does not change while nothing happens to the queues.
    pub fn save(&mut self) -> Bytes {
        self.has_unsaved_state = false;
        saved::encode(self.trackers.iter().filter(|(_, tracker)| tracker.is_remembered()))
    }

    /// Ignores what it cannot read.
    pub fn restore(&mut self, saved: &[u8], now: u64) {
        self.trackers.extend(saved::decode(saved, now));
    }
}
