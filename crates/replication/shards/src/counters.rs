//! Counters for the metrics. They are plain atomics, so reading several of them does not show one instant.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rivermark_commands::Tally;
use rivermark_types::ShardId;

use crate::refused_scripts::RefusedScripts;

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn increase(&self) {
        self.add(1);
    }

    pub fn decrease(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn subtract(&self, amount: u64) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A counter that INFO shows since the last CONFIG RESETSTAT, and the metrics since the start of the node.
#[derive(Debug, Default)]
pub struct InfoCounter {
    total: Counter,
    /// The value of `total` at the last CONFIG RESETSTAT.
    counted_from: AtomicU64,
}

impl InfoCounter {
    pub fn total(&self) -> u64 {
        self.total.get()
    }

    pub fn counted(&self) -> u64 {
        self.total() - self.counted_from.load(Ordering::Relaxed)
    }

    fn add(&self, amount: u64) {
        if amount > 0 {
            self.total.add(amount);
        }
    }

    fn reset(&self) {
        self.counted_from.store(self.total(), Ordering::Relaxed);
    }
}

/// Totals for all shards since the node started.
#[derive(Debug, Default)]
pub struct Counters {
    pub refused_scripts: RefusedScripts,
    /// Commands that callers submitted.
    pub commands: Counter,
    /// Parts that were sent to leaders, including repeated ones.
    pub proposals: Counter,
    pub retries: Counter,
    /// How often the known leader of a shard changed.
    pub leader_changes: Counter,
    /// Sessions that began, including the first one of each shard.
    pub sessions: Counter,
    /// Commands that were submitted and not answered yet.
    pub queued_commands: Counter,
    /// The encoded size of `queued_commands`.
    pub queued_bytes: Counter,
    /// Queries that were sent to leaders, including repeated ones.
    pub queries: Counter,
    /// Links to peers that were opened, including the first one to each peer.
    pub link_connects: Counter,
    pub link_breaks: Counter,
    /// Blocked readers among this node's clients now. A reader counts once for each of its shards.
    pub waits: Counter,
    /// Blocked readers that wait at this node's leaders now.
    pub waiters: Counter,
    /// Blocked readers that this node's leaders woke.
    pub wakes: Counter,
    /// Keys that this node's leaders looked up for reading commands, and found.
    pub key_hits: InfoCounter,
    /// Keys that this node's leaders looked up for reading commands, and did not find.
    pub key_misses: InfoCounter,
    /// Keys that expired at this node's leaders.
    pub expired_keys: InfoCounter,
    /// The same for the fields of hashes.
    pub expired_fields: InfoCounter,
    /// Deliveries after an entry's first, by each shard while this node led it.
    pub redeliveries: Mutex<BTreeMap<ShardId, u64>>,
    /// Entries that became dead letters, by each shard while this node led it.
    pub dead_letters: Mutex<BTreeMap<ShardId, u64>>,
}

impl Counters {
    pub fn count(&self, tally: &Tally) {
        self.key_hits.add(tally.hits);
        self.key_misses.add(tally.misses);
        self.expired_keys.add(tally.expired);
        self.expired_fields.add(tally.expired_fields);
    }

    /// Resets the counters, for CONFIG RESETSTAT.
    pub fn reset(&self) {
        [&self.key_hits, &self.key_misses, &self.expired_keys, &self.expired_fields]
            .into_iter()
            .for_each(InfoCounter::reset);
        self.refused_scripts.forget_recent();
    }
}
