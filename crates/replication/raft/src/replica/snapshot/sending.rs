//! Sends a snapshot to a peer. The disk is read ahead of the network, and the transfer is aborted if the peer stalls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_store::{Snapshot, StoreError};
use rivermark_tasks::offload;
use rivermark_types::{LogIndex, ReplicaId};
use rivermark_wire::raft as wire;
use tokio::sync::mpsc;

/// How long a peer may take for a chunk, or to install the snapshot, before the transfer is aborted.
pub(crate) const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(60);
/// How many chunks are read ahead of the network.
pub(crate) const SNAPSHOT_CHUNKS_AHEAD: usize = 4;

/// The snapshots that one replica is sending.
#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    running: Mutex<BTreeMap<ReplicaId, Sending>>,
    was_too_large: AtomicBool,
}

struct Sending {
    covered: LogIndex,
    file_bytes: u64,
    /// With the history that the receiver fetches.
    bytes: u64,
    sent: Arc<AtomicU64>,
}

/// Registers a snapshot transfer until it is dropped.
pub(crate) struct SnapshotTransfer {
    snapshot_transfers: Arc<SnapshotTransfers>,
    to: ReplicaId,
    sent: Arc<AtomicU64>,
}

impl SnapshotTransfers {
    pub(crate) fn begin(
        self: &Arc<Self>,
        to: ReplicaId,
        snapshot: &Snapshot,
        history_bytes: u64,
    ) -> SnapshotTransfer {
        let sent = Arc::default();
        let file_bytes = snapshot.bytes();
        let bytes = file_bytes + history_bytes;
        self.running
            .lock()
            .insert(to, Sending { covered: snapshot.covered(), file_bytes, bytes, sent: Arc::clone(&sent) });
        SnapshotTransfer { snapshot_transfers: Arc::clone(self), to, sent }
    }

    /// A receiver has no room for the latest snapshot.
    pub(crate) fn note_too_large(&self) {
        self.was_too_large.store(true, Ordering::Relaxed);
    }

    /// Whether that has happened since the last call.
    pub(crate) fn take_too_large(&self) -> bool {
        self.was_too_large.swap(false, Ordering::Relaxed)
    }

    /// Counts history that the receiver has fetched. Returns whether a snapshot is being sent there.
    pub(crate) fn note_progress(&self, to: ReplicaId, bytes: u64) -> bool {
        self.running.lock().get(&to).map(|it| it.sent.fetch_add(bytes, Ordering::Relaxed)).is_some()
    }

    /// The size of the snapshots from before this index. They have been removed, but take space until they are sent.
    pub(crate) fn bytes_before(&self, latest: u64) -> u64 {
        let transfers = self.running.lock();
        let removed = transfers.values().filter(|it| it.covered.get() < latest);
        removed.map(|it| (it.covered, it.file_bytes)).collect::<BTreeMap<_, _>>().values().sum()
    }

    /// Returns zero if no snapshot is being sent there.
    pub(crate) fn bytes_left(&self, to: ReplicaId) -> u64 {
        let snapshot_transfers = self.running.lock();
        snapshot_transfers.get(&to).map_or(0, |it| it.bytes.saturating_sub(it.sent.load(Ordering::Relaxed)))
    }
}

impl SnapshotTransfer {
    /// Counts roughly how many bytes were passed to the connection.
    pub(crate) fn sent(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.sent)
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        self.snapshot_transfers.running.lock().remove(&self.to);
    }
}

/// Passes a snapshot to the connection as fast as that accepts it. Ends early if the call has ended.
pub(crate) async fn send_parts(
    header: wire::SnapshotHeader,
    snapshot: Snapshot,
    parts: mpsc::Sender<wire::SnapshotPart>,
    sent: Arc<AtomicU64>,
) -> Result<(), StoreError> {
    use wire::snapshot_part::Part;
    let send = async |part| {
        // A part without bytes counts as progress too.
        let bytes = if let Part::Chunk(chunk) = &part { chunk.len() as u64 } else { 1 };
        sent.fetch_add(bytes, Ordering::Relaxed);
        parts.send(wire::SnapshotPart { part: Some(part) }).await.is_ok()
    };
    if !send(Part::Header(header)).await {
        return Ok(());
    }
    let mut chunks = snapshot.chunks();
    let mut chunk_count = 0;
    loop {
        let Ok((next, rest)) = offload(move || (chunks.next(), chunks)).await else { return Ok(()) };
        let Some(chunk) = next else { break };
        if !send(Part::Chunk(chunk?)).await {
            return Ok(());
        }
        chunks = rest;
        chunk_count += 1;
    }
    send(Part::End(wire::SnapshotEnd { chunk_count })).await;
    Ok(())
}

/// Returns when there has been no progress for too long.
pub(crate) async fn stalled(sent: &AtomicU64) {
    let mut seen = None;
    loop {
        let now = sent.load(Ordering::Relaxed);
        if seen == Some(now) {
            return;
        }
        seen = Some(now);
        tokio::time::sleep(SNAPSHOT_STALL_MAX).await;
    }
}
