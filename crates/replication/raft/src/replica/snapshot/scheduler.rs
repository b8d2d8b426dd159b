//! Decides when to take a snapshot of a shard, and how much of the log to keep behind it.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rivermark_raft_log::{RaftLog, ShardLog};
use rivermark_store::SnapshotStore;
use rivermark_types::limits::LOG_TAIL_BYTES;
use rivermark_types::{NodeId, ShardId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::replica::apply::Raft;
use crate::ticker::Ticker;

/// How often a shard's log is measured.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for a requested snapshot before it is requested again. That does not disturb one that is still being built.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct SnapshotScheduler {
    pub(crate) shard: ShardId,
    pub(crate) raft: Raft,
    pub(crate) log: RaftLog,
    pub(crate) shard_log: ShardLog,
    pub(crate) snapshots: SnapshotStore,
    /// How many bytes of log are worth a snapshot if the last one is small.
    pub(crate) log_bytes: u64,
    pub(crate) node: NodeId,
    pub(crate) stopping: CancellationToken,
}

impl SnapshotScheduler {
    /// Runs until the replica stops.
    pub(crate) async fn run(self, ticker: Ticker) {
        let mut interval = ticker.ticks(CHECK_INTERVAL);
        // This is the index that the last requested snapshot covers. A snapshot is not requested twice unless it does not come,
        // for example because the disk was full.
        let mut requested_index = None;
        let mut requested_at = Instant::now();
        loop {
            tokio::select! {
                _ = interval.tick() => {}
                () = self.stopping.cancelled() => return,
            }
            let Some(log) = self.measure() else { continue };
            if (requested_index <= log.snapshot || requested_at.elapsed() >= RETRY_AFTER) && self.is_due(&log)
            {
                (requested_index, requested_at) = (log.applied, Instant::now());
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let Some(upto) = self.purge_upto(&log)
                && self.raft.trigger().purge_log(upto).await.is_err()
            {
                return;
            }
        }
    }

    fn measure(&self) -> Option<LogStats> {
        let state = self.shard_log.state().ok()?;
        let bytes = self.log.bytes_of(self.shard);
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        Some(LogStats {
            applied: metrics.last_applied.map(|id| id.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            first: state.first?.index.get(),
            last: state.last?.index.get(),
            bytes,
            pinned: self.log.bytes_pinned_by(self.shard),
        })
    }

    /// Whether the log has grown enough for a new snapshot, or keeps too many of the segments that all shards share.
    fn is_due(&self, log: &LogStats) -> bool {
        if log.applied <= log.snapshot {
            return false;
        }
        let uncovered = log.bytes_of(next(log.applied).saturating_sub(next(log.snapshot)));
        // The last snapshot is opened to learn its size, so only once that matters.
        let last_bytes = || self.snapshots.latest(self.shard).ok().flatten().map_or(0, |last| last.bytes());
        (uncovered >= self.log_bytes && uncovered >= due_bytes(self.log_bytes, last_bytes(), self.node))
            || self.pins_others(log)
    }

    fn pins_others(&self, log: &LogStats) -> bool {
        log.pinned >= self.log_bytes.saturating_mul(PINNED_FACTOR) && log.bytes < log.pinned / PINNED_FACTOR
    }

    /// Returns the last index that may be purged: the end of the snapshot, minus a tail from which followers that were
    /// briefly down can catch up.
    fn purge_upto(&self, log: &LogStats) -> Option<u64> {
        let snapshot = log.snapshot.filter(|snapshot| *snapshot >= log.first)?;
        if self.pins_others(log) {
            return Some(snapshot);
        }
        let tail_bytes = LOG_TAIL_BYTES.min(self.log_bytes / 4);
        let kept = log.entries_of(tail_bytes);
        let upto = snapshot.min(log.last.checked_sub(kept)?);
        // The log is purged in large steps, because each purge adds a record to it.
        (upto >= log.first + log.entries() / 8).then_some(upto)
    }
}

/// The present size of a shard's log. For estimates, all log entries count as equally large.
struct LogStats {
    applied: Option<u64>,
    snapshot: Option<u64>,
    first: u64,
    last: u64,
    bytes: u64,
    /// The size of the segments that are only kept because of this shard.
    pinned: u64,
}

impl LogStats {
    fn entries(&self) -> u64 {
        (self.last + 1).saturating_sub(self.first).max(1)
    }

    fn bytes_of(&self, entries: u64) -> u64 {
        (u128::from(self.bytes) * u128::from(entries) / u128::from(self.entries())) as u64
    }

    fn entries_of(&self, bytes: u64) -> u64 {
        (u128::from(self.entries()) * u128::from(bytes) / u128::from(self.bytes.max(1))) as u64
    }
}

/// If a shard keeps segments that are this many times as large as its own log entries in them, a snapshot is taken to release
/// them.
const PINNED_FACTOR: u64 = 8;

/// Returns how many bytes of log are worth a snapshot, given the size of the last one.
///
/// That is several times the size of the snapshot, so that snapshots add little to what the disk writes anyway. It is limited,
/// because a node has to apply the log when it starts, but never less than the size of the snapshot. It differs between nodes, so
/// that replicas seldom write their snapshots at the same time, and a quorum is usually undisturbed.
fn due_bytes(least: u64, last_bytes: u64, node: NodeId) -> u64 {
    let worthwhile = last_bytes.saturating_mul(LOG_PER_SNAPSHOT).min(least.saturating_mul(LEAST_FACTOR_MAX));
    let due = worthwhile.max(last_bytes).max(least);
    due + due / 4 * (node.get() % 3)
}

/// See [`due_bytes`].
const LOG_PER_SNAPSHOT: u64 = 4;

/// See [`due_bytes`].
const LEAST_FACTOR_MAX: u64 = 8;

fn next(index: Option<u64>) -> u64 {
    index.map_or(0, |index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_grows_with_the_snapshot_before_the_next() {
        let due = |last_bytes| due_bytes(64, last_bytes, NodeId::new(3));
        assert_eq!([0, 16, 17, 100, 128, 129, 512, 513].map(due), [64, 64, 68, 400, 512, 512, 512, 513]);
        assert_eq!(
            [3, 1, 2].map(|node| due_bytes(64, 0, NodeId::new(node))),
            [64, 80, 96],
            "replicas differ"
        );
    }
}
