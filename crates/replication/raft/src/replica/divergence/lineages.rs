//! The [`Lineage`] of each replica of a node, kept in one file, and the files of the entries that its replicas have dropped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut, Bytes, TryGetError};
use parking_lot::Mutex;
use rivermark_fs::SharedFileSystem;
use rivermark_raft_log::{LeaderId, LogError, LogId, ShardLog};
use rivermark_store::{DroppedStore, StorageError, load_history, save_history};
use rivermark_tasks::offload;
use rivermark_types::{LogIndex, ReplicaId, ShardId};
use tonic::Status;

use crate::replica::divergence::lineage::Lineage;

const READERS_MAX: usize = 8;

/// A replica's log at one moment.
pub(crate) struct LogSummary {
    pub(crate) history: Lineage,
    /// The entries below this index are known to be committed.
    pub(crate) committed_end: u64,
    pub(crate) vote: Option<LeaderId>,
}

pub(crate) struct Lineages {
    fs: SharedFileSystem,
    data_dir: PathBuf,
    /// Only about committed entries, so it never has to be corrected. A rebuilt replica does not inherit its predecessor's.
    committed: Mutex<BTreeMap<ShardId, (ReplicaId, Lineage)>>,
    /// The content of the file.
    saved: Mutex<Bytes>,
    is_unsaved: AtomicBool,
    /// Leaders open their streams again and again, and each attempt would leave a thread waiting for a disk that hangs.
    reading: Arc<tokio::sync::Semaphore>,
    pub(crate) dropped: DroppedStore,
}

impl Lineages {
    pub(crate) fn open(fs: &SharedFileSystem, data_dir: &Path) -> Result<Self, StorageError> {
        let saved = load_history(&**fs, data_dir).unwrap_or_else(|error| {
            tracing::warn!(target: "rivermark_raft::replica::divergence::histories", %error, "cannot read the saved history of the logs; rebuilding it from the logs");
            Bytes::new()
        });
        let mut rest = saved.clone();
        let mut take = || -> Result<_, TryGetError> {
            let shard = ShardId::new(rest.try_get_u32_le()?);
            let replica = rest.try_get_u64_le()?.into();
            Ok((shard, (replica, Lineage::decode(&mut rest)?)))
        };
        Ok(Self {
            committed: Mutex::new(std::iter::from_fn(|| take().ok()).collect()),
            saved: Mutex::new(saved),
            is_unsaved: AtomicBool::new(false),
            reading: Arc::new(tokio::sync::Semaphore::new(READERS_MAX)),
            dropped: DroppedStore::open(fs, data_dir)?,
            fs: Arc::clone(fs),
            data_dir: data_dir.to_owned(),
        })
    }

    fn with<T>(&self, shard: ShardId, replica: ReplicaId, access: impl FnOnce(&mut Lineage) -> T) -> T {
        let mut all = self.committed.lock();
        let (owner, history) = all.entry(shard).or_insert_with(|| (replica, Lineage::default()));
        if std::mem::replace(owner, replica) != replica {
            *history = Lineage::default();
        }
        access(history)
    }

    /// Adds facts about committed entries.
    pub(crate) fn learn(&self, shard: ShardId, replica: ReplicaId, committed: Lineage) {
        self.with(shard, replica, |history| {
            let before = history.clone();
            history.merge(committed);
            self.is_unsaved.fetch_or(*history != before, Ordering::Relaxed);
        });
    }

    /// For a shard that no longer exists.
    pub(crate) fn forget(&self, shard: ShardId) {
        self.is_unsaved.fetch_or(self.committed.lock().remove(&shard).is_some(), Ordering::Relaxed);
    }

    /// Runs a comparison that may read the log on a thread that may block.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let permit = Arc::clone(&self.reading).acquire_owned().await;
        let done = offload(move || (read(), drop(permit)).0).await;
        done.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Describes a replica's log, including what was purged from it. Reads each sampled entry once after it is committed.
    pub(crate) async fn summary(
        self: &Arc<Self>,
        replica: ReplicaId,
        log: ShardLog,
    ) -> Result<LogSummary, Status> {
        let lineages = Arc::clone(self);
        let summary = self.offload(move || lineages.summarize(replica, &log)).await?;
        summary.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn summarize(&self, replica: ReplicaId, log: &ShardLog) -> Result<LogSummary, LogError> {
        let outline = log.outline()?;
        let committed_end = outline.committed.map_or(0, |id| id.index.get() + 1);
        let mut history = self.with(log.shard(), replica, |history| history.before(committed_end));
        for (leader, indexes) in outline.runs {
            history.add(leader, indexes.start().get(), indexes.end().get());
        }
        history.sample(|leader, index| log.checksum_of(LogId { leader, index: LogIndex::new(index) }));
        self.learn(log.shard(), replica, history.before(committed_end));
        Ok(LogSummary { history, committed_end, vote: outline.vote.map(|vote| vote.leader) })
    }

    /// Whether a replica has committed entries since it was last summarized, or the file has not been updated since.
    pub(crate) fn is_behind(&self, replica: ReplicaId, log: &ShardLog) -> bool {
        let end = self.with(log.shard(), replica, |history| history.end());
        self.is_unsaved.load(Ordering::Relaxed)
            || log.committed().is_ok_and(|committed| committed.is_some_and(|id| id.index.get() >= end))
    }

    /// Records what these replicas have committed, before it is purged, and saves it if it has changed. Blocks.
    pub(crate) fn update(&self, replicas: &[(ReplicaId, ShardLog)]) -> Result<(), StorageError> {
        for (replica, log) in replicas {
            // A log that cannot be read is reported by its replica.
            self.summarize(*replica, log).ok();
        }
        self.is_unsaved.store(false, Ordering::Relaxed);
        let mut encoded = Vec::new();
        for (shard, (replica, history)) in &*self.committed.lock() {
            encoded.put_u32_le(shard.get());
            encoded.put_u64_le(replica.get());
            history.encode(&mut encoded);
        }
        let mut saved = self.saved.lock();
        if *saved != encoded {
            save_history(&*self.fs, &self.data_dir, &encoded)
                .inspect_err(|_| self.is_unsaved.store(true, Ordering::Relaxed))?;
            *saved = encoded.into();
        }
        Ok(())
    }
}
