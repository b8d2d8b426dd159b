//! Snapshots of a shard. They are built without stopping apply, and installed completely or not at all.
//!
//! Invariants:
//! * The log is only purged up to a snapshot that was written, synced, read back and verified
//!   ([`rivermark_store::SnapshotWriter::finish`]).
//! * A snapshot gets its name only after the blobs that it refers to are durable.
//! * A received snapshot gets its name only when it is installed, after the engine has removed from the log what contradicts it.
//!   If it had its name earlier, a crash could leave a snapshot and a log that disagree.
//! * The machine is unloaded only after that, and before the snapshot is loaded. So there is never a second copy of it in memory.

pub(crate) mod building;
pub(crate) mod receiving;
pub(crate) mod scheduler;
pub(crate) mod sending;

use std::io;
use std::sync::Arc;

use openraft::alias;
use rivermark_commands::{MachineKind, StateMachine};
use rivermark_store::{Chunks, Snapshot, SnapshotStore, StoreError, VerifiedSnapshot};
use rivermark_tasks::offload;
use rivermark_tiering::{Fill, ReplicaHistory};
use rivermark_types::{Roots, ShardId};

use crate::codec::decode_snapshot_meta;
use crate::type_config::TypeConfig;

pub(crate) type EngineSnapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;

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
    pub(crate) roots: Roots,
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

/// Returns the shard's latest snapshot, if there is one.
pub(crate) async fn latest(shard: ShardId, snapshots: SnapshotStore) -> io::Result<Option<EngineSnapshot>> {
    let Some(snapshot) = blocking(move || snapshots.latest(shard)).await? else { return Ok(None) };
    let meta = decode_snapshot_meta(snapshot.meta().clone())?;
    Ok(Some(EngineSnapshot { meta, snapshot: SnapshotData::Stored(snapshot) }))
}

/// Durably makes this the shard's latest snapshot, and returns the machine in it.
pub(crate) async fn install(
    kind: MachineKind,
    history: &Arc<ReplicaHistory>,
    data: SnapshotData,
) -> io::Result<Installed> {
    let (snapshot, scanned, fill) = match data {
        SnapshotData::Stored(snapshot) => (snapshot, None, None),
        SnapshotData::Received(received) => {
            let Received { file, roots, fill } = *received;
            let publisher = Arc::clone(history);
            let snapshot = offload(move || publisher.publish_snapshot(file)).await??;
            history.unload(snapshot.covered().get()).await;
            (snapshot, Some(roots), Some(fill))
        }
        SnapshotData::Deferred => {
            return Err(io::Error::other("cannot install a snapshot that was not built"));
        }
    };
    let load = move || {
        let machine = restore(kind, &mut snapshot.chunks())?;
        let roots = machine.roots();
        debug_assert!(
            scanned.is_none_or(|scanned| scanned == roots),
            "the blobs that were fetched are the machine's"
        );
        Ok(Installed { roots, machine, bytes: snapshot.bytes(), fill })
    };
    offload(load).await.map_err(io::Error::other)?
}

pub(crate) fn restore(kind: MachineKind, chunks: &mut Chunks) -> io::Result<Box<dyn StateMachine>> {
    (kind.restore)(&mut chunks.map(|chunk| chunk.map_err(io::Error::from)))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> io::Result<T> {
    offload(work).await.map_err(io::Error::other)?.map_err(io::Error::from)
}
