//! Snapshots of a shard. They are built without stopping apply, and installed completely or not at all.
//!
//! Invariants:
//! * The log is only purged up to a snapshot that was written, synced, read back and verified
//!   ([`rivermark_store::SnapshotWriter::finish`]).
//! * A snapshot gets its name only after the blobs that it refers to are durable.
//! * A received snapshot gets its name only when it is installed, after the engine has removed from the log what contradicts it.
//!   If it had its name earlier, a crash could leave a snapshot and a log that disagree.

pub(crate) mod receiving;
pub(crate) mod scheduler;
pub(crate) mod sending;

use std::io;
use std::sync::Arc;

use openraft::{RaftSnapshotBuilder, alias};
use rivermark_commands::{MachineKind, StateMachine};
use rivermark_raft_log::RaftLog;
use rivermark_store::{Chunks, Snapshot, SnapshotStore, StoreError, VerifiedSnapshot};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{offload, offload_low_priority};
use rivermark_tiering::{Fill, ReplicaHistory, free_disk_space, is_disk_full};
use rivermark_types::{LogIndex, Roots, ShardId};

use crate::codec::{decode_snapshot_meta, encode_snapshot_meta};
use crate::type_config::{SnapshotMeta, TypeConfig};

type EngineSnapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The engine's snapshot type.
pub(crate) enum SnapshotData {
    /// The snapshot is finished and verified, and has its name.
    Stored(Snapshot),
    Received(Box<Received>),
    /// The snapshot was not built, because the disk is full.
    Deferred,
}

/// A snapshot that has been received and verified, and whose blobs are here. It has no name yet.
pub(crate) struct Received {
    pub(crate) file: VerifiedSnapshot,
    pub(crate) machine: Box<dyn StateMachine>,
    pub(crate) fill: Fill,
}

pub(crate) struct Installed {
    pub(crate) machine: Box<dyn StateMachine>,
    pub(crate) roots: Roots,
    /// The size of the snapshot.
    pub(crate) bytes: u64,
    /// `None` if the snapshot is the replica's own.
    pub(crate) fill: Option<Fill>,
}

/// Writes one state to history files and a snapshot file.
pub(crate) struct SnapshotBuilder {
    pub(crate) shard: ShardId,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) log: RaftLog,
    pub(crate) history: Arc<ReplicaHistory>,
    /// `None` once the snapshot is being built.
    pub(crate) fork: Option<Box<dyn StateMachine>>,
    /// See [`ReplicaHistory::note_snapshot`].
    pub(crate) garbage: u64,
    pub(crate) meta: SnapshotMeta,
}

impl SnapshotBuilder {
    async fn build(&mut self) -> io::Result<Snapshot> {
        let fork = self.history.write_out(self.fork.take().expect("a builder builds once")).await?;
        let shard = self.shard;
        let snapshots = self.snapshots.clone();
        let meta = self.meta.clone();
        let covered = LogIndex::new(meta.last_log_id.map_or(0, |id| id.index));
        let last_attach = fork.last_attach();
        debug_assert!(
            fork.footprint().fresh == 0 || mutants::is_on(Mutant::PurgeBeforeWriteOut),
            "a snapshot gets its name only after the blobs that it refers to are durable"
        );
        let build = move || -> Result<(Snapshot, Roots), StoreError> {
            let mut writer = snapshots.writer(shard, covered, &encode_snapshot_meta(&meta))?;
            for chunk in fork.image().pieces() {
                writer.push_chunk(&chunk)?;
            }
            Ok((writer.finish()?, fork.roots()))
        };
        let (snapshot, roots) = offload_low_priority("snapshot", build).await??;
        self.history.remove_copies(covered.get()).await;
        self.history.note_snapshot(covered.get(), snapshot.bytes(), roots, last_attach, self.garbage);
        tracing::info!(%shard, %covered, bytes = snapshot.bytes(), "snapshot built");
        Ok(snapshot)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<EngineSnapshot> {
        match self.build().await {
            Ok(snapshot) => {
                return Ok(EngineSnapshot {
                    meta: self.meta.clone(),
                    snapshot: SnapshotData::Stored(snapshot),
                });
            }
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(shard = %self.shard, %error, "not enough free disk space for a snapshot; retrying later");
                free_disk_space(self.shard, &self.log).await;
            }
            // The replica is stopping.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        // The log is kept instead. For the engine, an empty snapshot changes nothing.
        Ok(EngineSnapshot { meta: SnapshotMeta::default(), snapshot: SnapshotData::Deferred })
    }
}

/// Returns the shard's latest snapshot, if there is one.
pub(crate) async fn latest(shard: ShardId, snapshots: SnapshotStore) -> io::Result<Option<EngineSnapshot>> {
    let Some(snapshot) = blocking(move || snapshots.latest(shard)).await? else { return Ok(None) };
    let meta = decode_snapshot_meta(snapshot.meta().clone())?;
    Ok(Some(EngineSnapshot { meta, snapshot: SnapshotData::Stored(snapshot) }))
}

/// Durably makes this the shard's latest snapshot, and returns the machine in it.
pub(crate) async fn install(kind: MachineKind, data: SnapshotData) -> io::Result<Installed> {
    let install = move || {
        let (snapshot, machine, fill) = match data {
            SnapshotData::Stored(snapshot) => {
                let machine = restore(kind, &mut snapshot.chunks())?;
                (snapshot, machine, None)
            }
            SnapshotData::Received(received) => {
                (received.file.publish()?, received.machine, Some(received.fill))
            }
            SnapshotData::Deferred => {
                return Err(io::Error::other("cannot install a snapshot that was not built"));
            }
        };
        Ok(Installed { roots: machine.roots(), machine, bytes: snapshot.bytes(), fill })
    };
    offload(install).await.map_err(io::Error::other)?
}

pub(crate) fn restore(kind: MachineKind, chunks: &mut Chunks) -> io::Result<Box<dyn StateMachine>> {
    (kind.restore)(&mut chunks.map(|chunk| chunk.map_err(io::Error::from)))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> io::Result<T> {
    offload(work).await.map_err(io::Error::other)?.map_err(io::Error::from)
}
