//! Decides when to take a snapshot of a shard, and how much of the log to keep behind it.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rivermark_raft_log::{RaftLog, ShardLog};
use rivermark_tasks::Ticker;
use rivermark_tiering::{ReplicaHistory, SnapshotPressure};
use rivermark_types::limits::LOG_TAIL_BYTES;
use rivermark_types::{NodeId, ShardId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::replica::apply::Raft;

use crate::replica::snapshot::sending::SnapshotTransfers;

/// How often a shard's log is measured.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Applies until an Attach is purged, because its migration cannot end before that.
const ATTACH_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long to wait for a requested snapshot before it is requested again. That does not disturb one that is still being built.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// A shard that has applied nothing for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How long deleted entries wait for a snapshot on a shard that is neither idle nor busy.
const GARBAGE_WAIT: Duration = Duration::from_secs(30);

pub(crate) struct SnapshotScheduler {
    pub(crate) shard: ShardId,
    pub(crate) raft: Raft,
    pub(crate) log: RaftLog,
    pub(crate) shard_log: ShardLog,
    pub(crate) history: Arc<ReplicaHistory>,
    pub(crate) transfers: Arc<SnapshotTransfers>,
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
        let mut requested = None;
        let mut has_attach = true;
        let mut last_snapshot = None;
        let mut applied = None;
        let mut applied_at = Instant::now();
        let mut garbage_since = Instant::now();
        let policy = Policy { log_bytes: self.log_bytes, node: self.node };
        loop {
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => return,
                () = self.history.attached.notified() => requested = None,
                _ = interval.tick() => {}
                () = tokio::time::sleep(ATTACH_CHECK_INTERVAL), if has_attach => {}
            }
            let mut log = self.measure();
            let pressure = self.history.snapshot_pressure();
            if std::mem::replace(&mut applied, log.applied) != log.applied {
                applied_at = Instant::now();
            }
            has_attach = pressure.has_new_attach || log.unpurged_attach(&pressure).is_some();
            // The engine has ignored the request if it was building an earlier snapshot.
            if std::mem::replace(&mut last_snapshot, log.snapshot) != log.snapshot && pressure.has_new_attach
            {
                requested = None;
            }
            if pressure.garbage == 0 {
                garbage_since = Instant::now();
            }
            log.is_idle = applied_at.elapsed() >= IDLE_AFTER;
            log.follower_lacks_room = self.transfers.take_too_large();
            log.has_old_garbage = garbage_since.elapsed() >= GARBAGE_WAIT;
            let is_done = requested
                .is_none_or(|(index, at)| index <= log.snapshot || Instant::elapsed(&at) >= RETRY_AFTER);
            if is_done && policy.is_due(&log, &pressure) {
                requested = Some((log.applied, Instant::now()));
                garbage_since = Instant::now();
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            let upto = policy.purge_upto(&log, &pressure);
            debug_assert!(upto <= log.snapshot, "a snapshot covers whatever is purged");
            if let Some(upto) = upto
                && self.raft.trigger().purge_log(upto).await.is_err()
            {
                return;
            }
        }
    }

    fn measure(&self) -> LogStats {
        let edges = self.shard_log.state().ok().and_then(|state| state.first.zip(state.last));
        let (first, last) =
            edges.map_or((u64::MAX, 0), |(first, last)| (first.index.get(), last.index.get()));
        let bytes = self.log.bytes_of(self.shard);
        let pinned = self.log.full_bytes_pinned_by(self.shard);
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.map(|id| id.index);
        let snapshot = metrics.snapshot.map(|id| id.index);
        LogStats { applied, snapshot, first, last, bytes, pinned, ..LogStats::default() }
    }
}

#[derive(Clone, Copy)]
struct Policy {
    /// See [`SnapshotScheduler::log_bytes`].
    log_bytes: u64,
    node: NodeId,
}

impl Policy {
    /// Whether a snapshot frees enough disk space, or saves a restart enough work, for what it costs.
    fn is_due(self, log: &LogStats, pressure: &SnapshotPressure) -> bool {
        let SnapshotPressure {
            footprint,
            last_bytes,
            next_bytes,
            garbage,
            is_wanted,
            is_disk_short,
            disk_room,
            ..
        } = *pressure;
        if (is_wanted || pressure.has_new_attach) && log.applied.is_some() {
            return true;
        }
        if log.applied <= log.snapshot {
            return false;
        }
        let uncovered = log.bytes_of(next(log.applied).saturating_sub(next(log.snapshot)));
        // A snapshot writes the fresh blobs, and small writes to many streams make far more fresh than they add to the log.
        let for_fresh = (footprint.fresh / 2).min(self.log_bytes.saturating_mul(LEAST_FACTOR_MAX));
        let due = due_bytes(self.log_bytes, last_bytes, self.node);
        if uncovered >= due.max(for_fresh)
            || garbage >= due.max(footprint.fresh)
            || self.pins_others(log, pressure)
        {
            return true;
        }
        // The log has taken half of its room. The other half is for the writes that arrive while the snapshot is written.
        if uncovered >= disk_room.max(self.log_bytes / 4) {
            return true;
        }
        // Whatever the snapshot costs, a deletion must give its space back.
        let shrunk = last_bytes.saturating_sub(next_bytes);
        if (is_disk_short || log.follower_lacks_room)
            && shrunk > (next_bytes / SHRUNK_DIVISOR).max(self.log_bytes / IDLE_DIVISOR)
        {
            return true;
        }
        let least = last_bytes
            .saturating_mul(LOG_PER_SNAPSHOT)
            .max(footprint.fresh)
            .max(self.log_bytes / IDLE_DIVISOR);
        if log.has_old_garbage && garbage > least {
            return true;
        }
        // The snapshot may be large only because of streams that are gone.
        let cost = last_bytes.min(footprint.stored);
        // Without entries it frees every history file, and leaves none that would make another one due.
        if footprint.cold + footprint.fresh == 0 && garbage > cost {
            return true;
        }
        let freed = uncovered + garbage + log.pinned + (last_bytes - cost);
        let is_worthwhile =
            freed > cost.max(self.log_bytes / IDLE_DIVISOR) || garbage > footprint.cold.max(cost);
        let frees_disk = garbage > 0 || log.pinned > 0 || uncovered >= self.log_bytes / 4;
        is_worthwhile && (log.is_idle || (is_disk_short && frees_disk))
    }

    /// A quiet shard, such as that of the metadata, must not keep more of the others' segments than the disk has room left.
    fn pins_others(self, log: &LogStats, pressure: &SnapshotPressure) -> bool {
        let affordable = pressure.disk_room.max(pressure.last_bytes).max(self.log_bytes);
        log.pinned >= self.log_bytes.saturating_mul(PINNED_FACTOR).min(affordable)
            && log.bytes < log.pinned / PINNED_FACTOR
    }

    /// Returns the last index that may be purged: the end of the snapshot, minus a tail from which followers that were
    /// briefly down can catch up. The tail goes too if it keeps more segments than sending the snapshot would cost, or any
    /// on a disk that is short of space.
    fn purge_upto(self, log: &LogStats, pressure: &SnapshotPressure) -> Option<u64> {
        let snapshot = log.snapshot.filter(|snapshot| *snapshot >= log.first)?;
        if self.pins_others(log, pressure)
            || (log.is_idle && log.pinned > pressure.last_bytes)
            || (pressure.is_disk_short && log.pinned > 0)
        {
            return Some(snapshot);
        }
        let tail_bytes = LOG_TAIL_BYTES.min(self.log_bytes / 4);
        let kept = log.entries_of(tail_bytes);
        let upto = log.last.checked_sub(kept).map(|upto| upto.min(snapshot));
        // The log is purged in large steps, because each purge adds a record to it.
        let upto = upto.filter(|upto| *upto >= log.first + log.entries() / 8);
        upto.max(log.unpurged_attach(pressure).filter(|attach| *attach <= snapshot))
    }
}

/// The present size of a shard's log. For estimates, all log entries count as equally large.
#[derive(Clone, Copy, Default)]
struct LogStats {
    applied: Option<u64>,
    snapshot: Option<u64>,
    first: u64,
    last: u64,
    bytes: u64,
    /// The size of the full segments that this shard keeps.
    pinned: u64,
    is_idle: bool,
    has_old_garbage: bool,
    /// Whether a follower has just refused the last snapshot, because its disk has no room for it.
    follower_lacks_room: bool,
}

impl LogStats {
    fn unpurged_attach(&self, pressure: &SnapshotPressure) -> Option<u64> {
        pressure.attach_index.filter(|index| *index >= self.first)
    }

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

/// An idle shard takes no snapshot to free less than this fraction of `snapshot-log-mib`.
const IDLE_DIVISOR: u64 = 64;

/// On a disk that is short of space, a snapshot is replaced by one that is smaller by this fraction.
const SHRUNK_DIVISOR: u64 = 64;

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

    const POLICY: Policy = Policy { log_bytes: 6400, node: NodeId::new(3) };

    /// A log of 100 entries, none of which a snapshot covers.
    fn log_of(bytes: u64) -> LogStats {
        LogStats {
            applied: Some(200),
            snapshot: Some(100),
            first: 101,
            last: 200,
            bytes,
            ..LogStats::default()
        }
    }

    fn pressure(stored: u64, last_bytes: u64, garbage: u64) -> SnapshotPressure {
        let footprint = rivermark_commands::Footprint { stored, cold: stored, ..Default::default() };
        SnapshotPressure {
            footprint,
            last_bytes,
            next_bytes: last_bytes,
            garbage,
            disk_room: u64::MAX,
            ..SnapshotPressure::default()
        }
    }

    #[test]
    fn a_busy_shard_takes_a_snapshot_for_its_log_or_its_garbage() {
        let large = pressure(1_000_000, 500, 0);
        assert_eq!([6399, 6400].map(|bytes| POLICY.is_due(&log_of(bytes), &large)), [false, true]);
        assert_eq!(
            [6399, 6400].map(|garbage| POLICY.is_due(&log_of(1), &SnapshotPressure { garbage, ..large })),
            [false, true]
        );
        let slow = LogStats { has_old_garbage: true, ..log_of(1) };
        assert_eq!(
            [2000, 2001].map(|garbage| POLICY.is_due(&slow, &SnapshotPressure { garbage, ..large })),
            [false, true]
        );
        assert_eq!([0, 1].map(|stored| POLICY.is_due(&log_of(1), &pressure(stored, 500, 10))), [true, false]);
        let mut scattered = large;
        scattered.footprint.fresh = 20_000;
        assert_eq!([9900, 10_000].map(|bytes| POLICY.is_due(&log_of(bytes), &scattered)), [false, true]);
        let short = SnapshotPressure { is_disk_short: true, ..large };
        assert_eq!(
            [0, 600].map(|garbage| POLICY.is_due(&log_of(1), &SnapshotPressure { garbage, ..short })),
            [false, true]
        );
    }

    #[test]
    fn an_idle_shard_frees_whatever_is_larger_than_its_snapshot() {
        let idle = |bytes, pinned| LogStats { is_idle: true, pinned, ..log_of(bytes) };
        let large = pressure(1_000_000, 500, 0);
        assert_eq!(
            [idle(400, 0), idle(600, 0), idle(1, 600)].map(|log| POLICY.is_due(&log, &large)),
            [false, true, true]
        );
        assert!(!POLICY.is_due(&idle(90, 0), &pressure(10, 10, 0)), "too little to matter");
        assert!(
            POLICY.is_due(&idle(1, 0), &pressure(0, 1_000_000, 0)),
            "the streams of a snapshot without history are gone"
        );
        assert!(POLICY.is_due(&idle(1, 0), &pressure(0, 50, 10)), "the last file can go");
        let covered = |log: LogStats| LogStats { snapshot: log.applied, ..log };
        assert!(!POLICY.is_due(&covered(idle(600, 600)), &large));
        let purged = [idle(600, 0), idle(600, 600), LogStats { pinned: 600, ..log_of(600) }];
        assert_eq!(purged.map(|log| POLICY.purge_upto(&covered(log), &large)), [None, Some(200), None]);
    }

    #[test]
    fn a_short_disk_gets_back_the_segments_that_a_busy_shard_keeps() {
        let usual = pressure(1_000_000, 500, 0);
        let log = LogStats { pinned: 600, ..log_of(600) };
        let short = SnapshotPressure { is_disk_short: true, ..usual };
        assert_eq!([usual, short].map(|pressure| POLICY.is_due(&log, &pressure)), [false, true]);
        let covered = LogStats { snapshot: log.applied, ..log };
        assert_eq!([usual, short].map(|pressure| POLICY.purge_upto(&covered, &pressure)), [None, Some(200)]);
    }

    #[test]
    fn a_snapshot_is_taken_before_the_log_fills_the_disk_and_after_a_deletion_on_a_full_one() {
        let large = pressure(1_000_000, 1_000_000, 0);
        let is_due =
            |(bytes, disk_room)| POLICY.is_due(&log_of(bytes), &SnapshotPressure { disk_room, ..large });
        assert_eq!(
            [(4900, 5000), (5000, 5000), (1500, 0), (1600, 0)].map(is_due),
            [false, true, false, true]
        );
        let is_due = |(next_bytes, is_disk_short)| {
            POLICY.is_due(&log_of(1), &SnapshotPressure { next_bytes, is_disk_short, ..large })
        };
        assert_eq!([(990_000, true), (980_000, true), (980_000, false)].map(is_due), [false, true, false]);
        let refused = LogStats { follower_lacks_room: true, ..log_of(1) };
        let is_due = |next_bytes| POLICY.is_due(&refused, &SnapshotPressure { next_bytes, ..large });
        assert_eq!([990_000, 980_000].map(is_due), [false, true]);
    }

    #[test]
    fn a_quiet_shard_releases_the_segments_of_others_before_they_fill_the_disk() {
        let log = LogStats { pinned: 20_000, ..log_of(1) };
        let is_due = |(last_bytes, disk_room)| {
            POLICY.is_due(&log, &SnapshotPressure { disk_room, ..pressure(1_000_000, last_bytes, 0) })
        };
        assert_eq!([(10, 20_001), (10, 20_000), (30_000, 20_000)].map(is_due), [false, true, false]);
    }

    #[test]
    fn an_attach_gets_a_snapshot_and_is_purged_however_short_the_log_is() {
        let log = log_of(1);
        let usual = pressure(1_000_000, 500, 0);
        let attached = SnapshotPressure { has_new_attach: true, ..usual };
        assert_eq!([usual, attached].map(|pressure| POLICY.is_due(&log, &pressure)), [false, true]);
        let covered = LogStats { snapshot: Some(180), ..log };
        let upto = |attach_index| POLICY.purge_upto(&covered, &SnapshotPressure { attach_index, ..usual });
        assert_eq!([None, Some(100), Some(101), Some(190)].map(upto), [None, None, Some(101), None]);
    }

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
