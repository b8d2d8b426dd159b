//! Receives snapshots that a leader sends.

use std::io;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rivermark_store::{Chunks, SnapshotStore, StoreError};
use rivermark_tasks::offload;
use rivermark_tiering::Fetcher;
use rivermark_tiering::free_disk_space;
use rivermark_types::{LogIndex, NodeId};
use rivermark_wire::raft as wire;
use tokio::time::{Instant, sleep};
use tonic::{Status, Streaming};

use crate::replica::Replica;
use crate::replica::snapshot::Received;
use crate::type_config::{LogId, SnapshotMeta};

/// The leader offers a snapshot again at once, so the refusal is delayed.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// A refusal counts for longer than the leader takes to offer the snapshot again.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(10);

/// A leader's snapshot for which the disk has no room.
#[derive(Clone, Copy, Debug)]
pub struct RefusedSnapshot {
    pub bytes: u64,
    /// By how much the disk must grow for it.
    pub missing_bytes: u64,
}

impl Replica {
    /// The snapshot that this replica needs to catch up, if it has no room for it.
    pub fn refused_snapshot(&self) -> Option<RefusedSnapshot> {
        let (refused, at) = (*self.refused_snapshot.lock())?;
        (at.elapsed() < REFUSAL_REPORTED_FOR).then_some(refused)
    }

    /// The predicted size of a snapshot that is taken now.
    pub fn next_snapshot_bytes(&self) -> u64 {
        self.history.snapshot_pressure().next_bytes
    }
}

/// Refuses a snapshot that would fill the disk before its end, which would make the whole shard refuse writes each time.
pub(crate) async fn check_room(
    snapshots: SnapshotStore,
    replica: &Replica,
    bytes: u64,
) -> Result<(), Status> {
    let room =
        offload(move || snapshots.room()).await.map_err(|error| Status::internal(error.to_string()))?;
    let bytes_max = room.snapshot_max();
    if bytes <= bytes_max {
        *replica.refused_snapshot.lock() = None;
        return Ok(());
    }
    let refused = RefusedSnapshot { bytes, missing_bytes: room.missing_for_snapshot(bytes) };
    *replica.refused_snapshot.lock() = Some((refused, Instant::now()));
    free_disk_space(replica.shard, &replica.log).await;
    sleep(REFUSAL_DELAY).await;
    Err(Status::resource_exhausted(format!(
        "the disk has room for {bytes_max} bytes, and the snapshot takes {bytes}"
    )))
}

/// Returns the next part, or `None` if the stream has ended or the part is empty.
pub(crate) async fn next_part(
    parts: &mut Streaming<wire::SnapshotPart>,
) -> Result<Option<wire::snapshot_part::Part>, Status> {
    Ok(parts.message().await?.and_then(|part| part.part))
}

/// Runs work that writes a part of a snapshot.
async fn write<T: Send + 'static>(
    replica: &Replica,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, Status> {
    let written = offload(work).await.map_err(|error| Status::internal(error.to_string()))?;
    if written.as_ref().is_err_and(StoreError::is_disk_full) {
        free_disk_space(replica.shard, &replica.log).await;
    }
    written.map_err(|error| Status::internal(error.to_string()))
}

/// Writes the chunks of a snapshot as they arrive. Then fetches the blobs that it refers to.
pub(crate) async fn receive(
    snapshots: SnapshotStore,
    replica: &Replica,
    meta: &SnapshotMeta,
    encoded_meta: bytes::Bytes,
    mut parts: Streaming<wire::SnapshotPart>,
    sender: NodeId,
) -> Result<Received, Status> {
    use wire::snapshot_part::Part;
    let covered = LogIndex::new(meta.last_log_id.map_or(0, |id| id.index));
    let shard = replica.shard;
    let mut writer = write(replica, move || snapshots.writer(shard, covered, &encoded_meta)).await?;
    let mut chunk_count = 0;
    let announced = loop {
        match next_part(&mut parts).await? {
            Some(Part::Chunk(chunk)) => {
                chunk_count += 1;
                replica.history.throttle(chunk.len()).await;
                writer = write(replica, move || writer.push_chunk(&chunk).map(|()| writer)).await?;
            }
            Some(Part::End(end)) => break end.chunk_count,
            Some(Part::Header(_)) | None => {
                return Err(Status::invalid_argument("the snapshot stream ended early"));
            }
        }
    };
    if announced != chunk_count {
        return Err(Status::data_loss("chunks of a snapshot are missing"));
    }
    let kind = replica.cell.kind;
    let scan =
        move |chunks: &mut Chunks| (kind.scan)(&mut chunks.map(|chunk| chunk.map_err(io::Error::from)));
    let (file, roots) = offload(move || writer.verify(scan))
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .inspect_err(|error| replica.history.fail_unless_disk_full(error))?;
    let fill = Fetcher::new(&replica.history).fill(roots.clone(), sender).await?;
    Ok(Received { file, roots, fill })
}

/// Describes how a snapshot contradicts a replica's committed entries, if it does. The engine would stop the whole node
/// for that.
pub(crate) fn contradiction(replica: &Replica, meta: &SnapshotMeta) -> Option<String> {
    let committed = replica.raft.metrics().borrow_watched().local_committed?;
    is_other_history(meta.last_log_id?, committed).then(|| {
        format!(
            "log entry {} is committed here, but the leader's snapshot has a different history",
            committed.index
        )
    })
}

/// The entries of a later leader come after everything that was committed before it.
fn is_other_history(snapshot_end: LogId, committed: LogId) -> bool {
    snapshot_end > committed && snapshot_end.index <= committed.index
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::LeaderId;

    #[test]
    fn a_later_leader_has_no_entry_below_what_is_committed() {
        let at = |(term, index)| LogId { leader_id: LeaderId { term, node_id: 1.into() }, index };
        let results =
            [(1, 5), (2, 9), (3, 10), (3, 9), (3, 5)].map(|end| is_other_history(at(end), at((2, 9))));
        assert_eq!(results, [false, false, false, true, true]);
    }
}
