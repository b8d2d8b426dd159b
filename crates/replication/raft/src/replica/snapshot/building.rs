//! Writes a snapshot of this replica, if the disk has room for it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::RaftSnapshotBuilder;
use rivermark_commands::{Image, StateMachine};
use rivermark_raft_log::RaftLog;
use rivermark_store::{Snapshot, SnapshotStore, SnapshotWriter};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{offload, offload_low_priority};
use rivermark_tiering::{HeldClone, NodeHistory, ReplicaHistory, free_disk_space, is_disk_full};
use rivermark_types::{LogIndex, ShardId};

use crate::codec::encode_snapshot_meta;
use crate::replica::snapshot::{EngineSnapshot, SnapshotData};
use crate::type_config::{SnapshotMeta, TypeConfig};

/// How often a snapshot that waits for those of other shards looks at the disk.
const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Writes one state to history files and a snapshot file.
pub(crate) struct SnapshotBuilder {
    pub(crate) shard: ShardId,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) log: RaftLog,
    pub(crate) history: Arc<ReplicaHistory>,
    /// `None` once the snapshot is being built.
    pub(crate) fork: Option<(Box<dyn StateMachine>, HeldClone)>,
    /// See [`ReplicaHistory::note_snapshot`].
    pub(crate) garbage: u64,
    pub(crate) meta: SnapshotMeta,
}

/// Disk space that other snapshots of the node leave alone until this is dropped.
struct Claim {
    node: Arc<NodeHistory>,
    bytes: u64,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.node.claimed_disk_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl SnapshotBuilder {
    async fn build(&mut self) -> io::Result<Snapshot> {
        let (fork, held) = self.fork.take().expect("a builder builds once");
        let fork = self.history.write_out(fork).await?;
        let shard = self.shard;
        let covered = LogIndex::new(self.meta.last_log_id.map_or(0, |id| id.index));
        let last_attach = fork.last_attach();
        let footprint = fork.footprint();
        debug_assert!(
            footprint.fresh == 0 || mutants::is_on(Mutant::PurgeBeforeWriteOut),
            "a snapshot gets its name only after the blobs that it refers to are durable"
        );
        let (image, roots) = offload(move || (fork.image(), fork.roots())).await?;
        let mut image: Arc<dyn Image> = image.into();
        let mut claim = self.claim(self.history.snapshot_pressure().next_bytes).await?;
        if claim.is_none() {
            // Unlike an attempt, a measurement does not fill the disk. It also tells the operator how much space is missing.
            let bytes;
            (bytes, image) =
                offload_low_priority("snapshot", move || (size_of_image(&*image), image)).await?;
            self.history.note_snapshot_size(footprint, bytes);
            free_disk_space(shard, &self.log).await;
            claim = self.claim(bytes).await?;
        }
        let Some(claim) = claim else {
            offload(move || drop(image)).await?;
            return Err(io::ErrorKind::StorageFull.into());
        };
        let snapshots = self.snapshots.clone();
        let meta = encode_snapshot_meta(&self.meta);
        let history = Arc::clone(&self.history);
        let build = move || -> io::Result<Snapshot> {
            let _claim = claim;
            let mut writer = snapshots.writer(shard, covered, &meta)?;
            let is_superseded = || history.received_upto.load(Relaxed) > covered.get();
            if let Err(error) = write(&*image, &mut writer, &is_superseded) {
                drop(writer);
                if is_disk_full(&error) {
                    history.note_snapshot_size(footprint, size_of_image(&*image));
                }
                return Err(error);
            }
            // Syncing the file and reading it back take about as long again.
            drop((image, held));
            let (file, ()) = writer.verify(|_| Ok::<_, io::Error>(()))?;
            history.publish_snapshot(file)
        };
        let snapshot = offload_low_priority("snapshot", build).await??;
        self.history.remove_copies(covered.get()).await;
        self.history.note_snapshot_size(footprint, snapshot.bytes());
        self.history.note_snapshot(covered.get(), snapshot.bytes(), roots, last_attach, self.garbage);
        tracing::info!(%shard, %covered, bytes = snapshot.bytes(), "snapshot built");
        Ok(snapshot)
    }

    /// Waits for the snapshots of other shards unless there is ample room for all. `None` if even this one alone does not fit.
    async fn claim(&self, bytes: u64) -> io::Result<Option<Claim>> {
        let node = self.history.node();
        loop {
            let claimed = node.claimed_disk_bytes.load(Relaxed);
            let snapshots = self.snapshots.clone();
            let room = offload(move || snapshots.room()).await?.snapshot_max();
            if claimed == 0 && bytes > room {
                return Ok(None);
            }
            // The smallest ones, such as those of the metadata, never wait.
            let may_begin = claimed == 0 || claimed + bytes <= room / 2 || bytes <= room / 1024;
            if !may_begin {
                tokio::time::sleep(CLAIM_POLL_INTERVAL).await;
            } else if node
                .claimed_disk_bytes
                .compare_exchange(claimed, claimed + bytes, Relaxed, Relaxed)
                .is_ok()
            {
                return Ok(Some(Claim { node: Arc::clone(node), bytes }));
            }
        }
    }
}

fn write(image: &dyn Image, writer: &mut SnapshotWriter, is_superseded: &dyn Fn() -> bool) -> io::Result<()> {
    for chunk in image.pieces() {
        if is_superseded() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        writer.push_chunk(&chunk)?;
    }
    Ok(())
}

fn size_of_image(image: &dyn Image) -> u64 {
    image.pieces().map(|chunk| chunk.len() as u64).sum()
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
            Err(error) if is_disk_full(&error) || error.kind() == io::ErrorKind::StorageFull => {
                let bytes = self.history.snapshot_pressure().next_bytes;
                tracing::warn!(shard = %self.shard, %error, bytes, "not enough free disk space for a snapshot; retrying later");
                free_disk_space(self.shard, &self.log).await;
            }
            // The replica is stopping, or has received a later snapshot.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        // The log is kept instead. For the engine, an empty snapshot changes nothing.
        Ok(EngineSnapshot { meta: SnapshotMeta::default(), snapshot: SnapshotData::Deferred })
    }
}
