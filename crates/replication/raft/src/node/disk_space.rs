//! What a node's data takes of its disk, and the space that no replica is responsible for.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_tasks::{Ticker, offload};
use rivermark_types::room::{DiskUsage, Room};
use rivermark_types::{BlobId, NodeId};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A log that has not grown by [`QUIET_BYTES_MAX`] for this long does not need spare segments.
const QUIET_AFTER: Duration = Duration::from_secs(20);
const QUIET_BYTES_MAX: u64 = 1 << 20;
const MEASURE_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) async fn usage(directory: &Arc<DataDirectory>, hosted: &HostedReplicas) -> DiskUsage {
    let before = transient_bytes(directory, hosted);
    if !directory.space.is_measuring.swap(true, Ordering::AcqRel) {
        let directory = Arc::clone(directory);
        let measure = offload(move || {
            let fs = &directory.fs;
            let path = directory.path();
            let available = fs.available_bytes(path).unwrap_or(u64::MAX);
            let total = fs.total_bytes(path).unwrap_or(u64::MAX);
            let usage = DiskUsage { available_bytes: available, total_bytes: total, ..DiskUsage::UNKNOWN };
            directory.history.set_disk_exhausted(Room::of(&usage, 0, false).is_exhausted());
            *directory.space.bytes.lock() = Some((available, total));
            directory.space.is_measuring.store(false, Ordering::Release);
        });
        let _ = timeout(MEASURE_TIMEOUT, measure).await;
    }
    let (available_bytes, total_bytes) = directory.space.bytes.lock().unwrap_or((u64::MAX, u64::MAX));
    let history = &directory.history;
    DiskUsage {
        log_bytes: directory.log.as_ref().map_or(0, |log| log.disk_bytes()),
        snapshot_bytes: history.running().iter().map(|replica| replica.snapshot().bytes).sum(),
        history_bytes: history.store.usage().1,
        pinned_bytes: history.clones.pinned_disk_bytes(),
        fresh_bytes: history.stats().fresh_bytes,
        next_snapshot_bytes: history
            .running()
            .iter()
            .map(|it| it.snapshot_pressure().next_bytes)
            .max()
            .unwrap_or(0),
        // A snapshot may have grown or ended while the file system was measured.
        transient_bytes: before.max(transient_bytes(directory, hosted)),
        available_bytes,
        total_bytes,
    }
}

fn transient_bytes(directory: &DataDirectory, hosted: &HostedReplicas) -> u64 {
    let replicas = hosted.all();
    let sent =
        replicas.iter().map(|it| it.network.snapshot_transfers.bytes_before(it.history.snapshot().index));
    directory.snapshots.unfinished_bytes() + sent.sum::<u64>()
}

/// Frees spare log segments, and the history of shards that have left this node, until the node stops.
pub(crate) async fn reclaim(
    node: NodeId,
    directory: Arc<DataDirectory>,
    view: Arc<ClusterView>,
    ticker: Ticker,
    stopping: CancellationToken,
) {
    let Some(log) = directory.log.clone() else { return };
    let mut checks = ticker.ticks(CHECK_INTERVAL);
    let mut written = 0;
    let mut written_at = Instant::now();
    while stopping.run_until_cancelled(checks.tick()).await.is_some() {
        let counters = log.counters();
        let history = &directory.history;
        if counters.bytes_written >= written + QUIET_BYTES_MAX {
            written = counters.bytes_written;
            written_at = Instant::now();
        }
        let is_disk_tight = history.is_disk_short() || !history.room().allows_spare_segments();
        let releases_spares =
            counters.spare_segments > 0 && (is_disk_tight || written_at.elapsed() >= QUIET_AFTER);
        let mut departed = history.store.shards();
        let topology = view.topology();
        departed.retain(|files| {
            let shard = files.shard();
            let has_left = || {
                history.replica(shard).is_none()
                    && directory.has_lost(shard)
                    && !view.placement(shard).contains(&node)
            };
            (files.usage().0 > 0 || files.replay_copy_bytes() > 0 || topology.is_shard_removed(shard))
                && view.has_caught_up()
                && has_left()
        });
        for files in &departed {
            files.retire_above(BlobId::default());
        }
        if releases_spares || !departed.is_empty() {
            let log = log.clone();
            let history = Arc::clone(history);
            let freeing = offload(move || {
                for files in departed {
                    files.remove_replay_copies(u64::MAX).map_err(|error| error.to_string())?;
                    files.remove_retired().map_err(|error| error.to_string())?;
                    if topology.is_shard_removed(files.shard()) {
                        history.store.remove_if_empty(&files).map_err(|error| error.to_string())?;
                    }
                }
                if releases_spares { log.release_spares().map_err(|error| error.to_string()) } else { Ok(()) }
            });
            if let Ok(Err(error)) = freeing.await {
                tracing::warn!(error, "cannot free disk space");
            }
        }
    }
}
