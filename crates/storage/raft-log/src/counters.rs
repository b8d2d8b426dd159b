//! The log's counters, as plain structs; the caller turns them into metrics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rivermark_types::ShardId;

pub const SYNC_BUCKETS: usize = 24;

/// Sync latencies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// `buckets[n]` counts the syncs that took at least 2^(n-1) and less than 2^n microseconds. The last one
    /// also counts all longer ones.
    pub buckets: [u64; SYNC_BUCKETS],
    pub total_us: u64,
    pub max_us: u64,
    pub last_us: u64,
    /// The longest since [`crate::RaftLog::take_longest_sync`] was last called.
    pub(crate) recent_max_us: u64,
}

impl SyncTimes {
    pub fn record(&mut self, duration: Duration) {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = (u64::BITS - us.leading_zeros()) as usize;
        self.buckets[bucket.min(SYNC_BUCKETS - 1)] += 1;
        self.total_us = self.total_us.saturating_add(us);
        self.max_us = self.max_us.max(us);
        self.last_us = us;
        self.recent_max_us = self.recent_max_us.max(us);
    }
}

/// A reading of the log's counters. Cumulative ones restart at zero with the process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    /// Counts whole frames: headers, payloads and padding.
    pub bytes_written: u64,
    /// Group commits, each one write and one sync.
    pub syncs: u64,
    /// Frames written.
    pub records: u64,
    /// Frames that hold a log entry.
    pub entries: u64,
    pub sync_times: SyncTimes,
    /// When the group commit in progress began.
    pub(crate) busy_since: Option<Instant>,
    /// Entries read from memory.
    pub cache_hits: u64,
    /// Entries read from disk.
    pub cache_misses: u64,
    /// Segments that currently hold the log, including the active one.
    pub segments: u64,
    /// Purged segments currently kept for reuse.
    pub spare_segments: u64,
    /// Segments purged and then recycled or removed.
    pub segments_retired: u64,
    /// Failed attempts to prepare or retire a segment. The disk may be full.
    pub segment_failures: u64,
    /// Current size of each shard's live entries.
    pub log_bytes: BTreeMap<ShardId, u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_double() {
        let mut times = SyncTimes::default();
        for us in [0, 1, 2, 3, 4, 1 << 40] {
            times.record(Duration::from_micros(us));
        }
        assert_eq!(times.buckets[..4], [1, 1, 2, 1]);
        assert_eq!(times.buckets[SYNC_BUCKETS - 1], 1);
        assert_eq!((times.max_us, times.last_us), (1 << 40, 1 << 40));
    }
}
