//! Snapshots of a shard. They are built without stopping apply, and installed completely or not at all.
//!
//! Invariants:
//! * The log is only purged up to a snapshot that was written, synced, read back and verified
//!   ([`rivermark_store::SnapshotWriter::finish`]).
//! * A received snapshot gets its name only when it is installed, after the engine has removed from the log what contradicts it.
//!   If it had its name earlier, a crash could leave a snapshot and a log that disagree.

pub(crate) mod on_demand;
pub(crate) mod receiving;
pub(crate) mod scheduler;
pub(crate) mod sending;

use std::io;

use openraft::{RaftSnapshotBuilder, alias};
use rivermark_commands::{Image, MachineKind, StateMachine};
use rivermark_raft_log::RaftLog;
use rivermark_store::{Chunks, Snapshot, SnapshotStore, SnapshotWriter, StoreError};
use rivermark_types::{LogIndex, ShardId};

use crate::codec::{decode_snapshot_meta, encode_snapshot_meta};
use crate::offload::{offload, offload_low_priority};
use crate::type_config::{SnapshotMeta, TypeConfig};

type EngineSnapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The engine's snapshot type.
#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// The snapshot is finished and verified, and has its name.
    Stored(Snapshot),
    /// The snapshot has been received completely, but is not synced or verified yet, and has no name.
    Received(Box<SnapshotWriter>),
    /// The snapshot was not built, because the disk is full.
    Deferred,
}

/// Writes one image to a snapshot file.
pub(crate) struct SnapshotBuilder {
    shard: ShardId,
    snapshots: SnapshotStore,
    log: RaftLog,
    /// `None` once the snapshot is being built.
    image: Option<Box<dyn Image>>,
    meta: SnapshotMeta,
}

impl SnapshotBuilder {
    pub(crate) fn new(
        shard: ShardId,
        snapshots: SnapshotStore,
        log: RaftLog,
        image: Box<dyn Image>,
        meta: SnapshotMeta,
    ) -> Self {
        Self { shard, snapshots, log, image: Some(image), meta }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<EngineSnapshot> {
        let image = self.image.take().expect("a builder builds once");
        let (shard, snapshots, meta) = (self.shard, self.snapshots.clone(), self.meta.clone());
        let covered = LogIndex::new(meta.last_log_id.map_or(0, |id| id.index));
        let build = move || -> Result<Snapshot, StoreError> {
            let mut writer = snapshots.writer(shard, covered, &encode_snapshot_meta(&meta))?;
            for chunk in image.pieces() {
                writer.push_chunk(&chunk)?;
            }
            writer.finish()
        };
        let snapshot = match offload_low_priority("snapshot", build).await? {
            Ok(snapshot) => snapshot,
            Err(error) if error.is_disk_full() => {
                // The log is kept instead. For the engine, an empty snapshot changes nothing.
                tracing::warn!(%shard, %error, "not enough free disk space for a snapshot; retrying later");
                free_disk_space(shard, &self.log).await;
                let meta = SnapshotMeta::default();
                return Ok(EngineSnapshot { meta, snapshot: SnapshotData::Deferred });
            }
            Err(error) => return Err(error.into()),
        };
        tracing::info!(%shard, %covered, bytes = snapshot.bytes(), "snapshot built");
        Ok(EngineSnapshot { meta: self.meta.clone(), snapshot: SnapshotData::Stored(snapshot) })
    }
}

/// Releases the log's spare files when there is no disk space for a snapshot. Without a snapshot, the log could not be
/// purged.
pub(crate) async fn free_disk_space(shard: ShardId, log: &RaftLog) {
    let log = log.clone();
    if let Ok(Err(error)) = offload(move || log.release_spares()).await {
        tracing::warn!(%shard, %error, "cannot release the Raft log's spare segments");
    }
}

/// Returns the shard's latest snapshot, if there is one.
pub(crate) async fn latest(shard: ShardId, snapshots: SnapshotStore) -> io::Result<Option<EngineSnapshot>> {
    let Some(snapshot) = blocking(move || snapshots.latest(shard)).await? else { return Ok(None) };
    let meta = decode_snapshot_meta(snapshot.meta().clone())?;
    Ok(Some(EngineSnapshot { meta, snapshot: SnapshotData::Stored(snapshot) }))
}

/// Durably makes this the shard's latest snapshot, and returns the machine in it.
pub(crate) async fn install(kind: MachineKind, data: SnapshotData) -> io::Result<Box<dyn StateMachine>> {
    let restore = move || -> io::Result<Box<dyn StateMachine>> {
        let machine_of =
            |chunks: &mut Chunks| (kind.restore)(&mut chunks.map(|chunk| chunk.map_err(io::Error::from)));
        match data {
            SnapshotData::Stored(snapshot) => machine_of(&mut snapshot.chunks()),
            SnapshotData::Received(writer) => writer.finish_into(machine_of).map(|(_, machine)| machine),
            SnapshotData::Deferred => Err(io::Error::other("cannot install a snapshot that was not built")),
        }
    };
    offload(restore).await.map_err(io::Error::other)?
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> io::Result<T> {
    offload(work).await.map_err(io::Error::other)?.map_err(io::Error::from)
}
