//! The node's data directory: its identity, the numbers of its replicas, the log, the snapshots, the history and the cache.
//!
//! The locks on the numbers and on the identity are always taken in this order, and never held while the disk is used.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_fs::{DiskMonitor, SharedFileSystem};
use rivermark_history::HistoryStore;
use rivermark_raft_log::{LogFailed, RaftLog};
use rivermark_store::{
    Cache, ClusterId, IdentityError, NodeIdentity, ReplicaNumbers, SnapshotStore, StoreError,
    load_ack_watermarks, save_ack_watermarks,
};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::offload;
use rivermark_tiering::NodeHistory;
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis};
use tokio::sync::watch;

use crate::error::{FatalError, ReplicaError, StartError};
use crate::node::options::{NodeOptions, Role, history_files};
use crate::node::peers::node_info::NodeInfo;
use crate::node::peers::topology_cache::TopologyCache;
use crate::replica::data::remove_data;
use crate::replica::divergence::lineages::Lineages;
use crate::replica::legacy_promise;
use crate::replica::watermarks::AckWatermarks;

pub(crate) const LOG_DIRECTORY: &str = "log";

/// The available and the total bytes of a file system, as last measured. Only one thread at a time waits for one that hangs.
#[derive(Default)]
pub(crate) struct FileSystemSpace {
    pub(crate) is_measuring: AtomicBool,
    pub(crate) bytes: Mutex<Option<(u64, u64)>>,
}

pub(crate) struct DataDirectory {
    node: NodeId,
    pub(crate) fs: SharedFileSystem,
    pub(crate) disk: Arc<DiskMonitor>,
    pub(crate) space: FileSystemSpace,
    path: PathBuf,
    /// Locked while the files of the identity and of the numbers are used.
    identity_files: Mutex<()>,
    identity: Mutex<NodeIdentity>,
    numbers: Mutex<ReplicaNumbers>,
    /// `None` on a router.
    pub(crate) log: Option<RaftLog>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) history: Arc<NodeHistory>,
    pub(crate) watermarks: Arc<AckWatermarks>,
    pub(crate) lineages: Arc<Lineages>,
    pub(crate) cache: Option<Arc<Cache>>,
    topology_cache: Option<Arc<TopologyCache>>,
    /// The info that this node reports to its peers. Everything but `condition` is derived from the
    /// directory, and is updated here.
    pub(crate) info: watch::Sender<NodeInfo>,
}

impl DataDirectory {
    /// Opens the directory. Also returns the latest topology in the cache, if there is one.
    pub(crate) async fn open(options: &NodeOptions) -> Result<(Self, Option<Topology>), StartError> {
        let disk = Arc::new(DiskMonitor::default());
        let fs = disk.watch(Arc::clone(&options.fs));
        let path = options.data_dir.clone();
        let cache = options.cache.clone();
        let node = options.node_id;
        let protocol_version = options.protocol_version;
        let now =
            if mutants::is_on(Mutant::CountStartsFromOne) { UnixMillis::new(0) } else { options.clock.now() };
        let log_options = (options.role == Role::Replica).then(|| options.log.clone());
        let history_options = history_files(options.history);
        let history_memory = options.history.memory_bytes;
        let open = move || {
            let mut identity = NodeIdentity::open(&*fs, &path, node, now)?;
            let snapshots = SnapshotStore::open(Arc::clone(&fs), &path)?;
            let store = HistoryStore::open(
                Arc::clone(&fs),
                &path,
                history_options,
                NodeHistory::cache_bytes(history_memory),
            )?;
            let history = Arc::new(NodeHistory::new(store, history_memory));
            let mut log = None;
            let mut numbers = ReplicaNumbers::default();
            if let Some(log_options) = log_options {
                let (opened, is_empty) = open_log(&fs, path.join(LOG_DIRECTORY), log_options)?;
                numbers = ReplicaNumbers::open(&*fs, &path, &mut identity, is_empty)?;
                log = Some(opened);
            }
            let (topology_cache, topology) =
                cache.clone().map(|cache| TopologyCache::open(cache, &fs, &path)).unzip();
            let saved = load_ack_watermarks(&*fs, &path).inspect_err(
                |error| tracing::warn!(%error, "cannot read the saved progress of other replicas"),
            );
            let watermarks = Arc::new(AckWatermarks::decode(saved.unwrap_or_default()));
            let lineages = Arc::new(Lineages::open(&fs, &path)?);
            let info = watch::Sender::new(info(&identity, &numbers, log.as_ref(), protocol_version));
            let identity = Mutex::new(identity);
            let numbers = Mutex::new(numbers);
            Ok((
                Self {
                    node,
                    fs,
                    disk,
                    space: FileSystemSpace::default(),
                    path,
                    identity_files: Mutex::default(),
                    identity,
                    numbers,
                    log,
                    snapshots,
                    history,
                    watermarks,
                    lineages,
                    cache,
                    topology_cache,
                    info,
                },
                topology.flatten(),
            ))
        };
        offload(open).await.map_err(|error| StartError::Options(error.to_string()))?
    }

    /// The number of the node's current start.
    pub(crate) fn incarnation(&self) -> u64 {
        self.identity.lock().incarnation
    }

    /// The directory's cluster, even if that is still being bootstrapped.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.joined().or_else(|| self.numbers.lock().bootstrapped_cluster())
    }

    /// The directory's cluster, once it is known to exist.
    pub(crate) fn joined(&self) -> Option<ClusterId> {
        self.identity.lock().cluster
    }

    /// Persists the directory's cluster id.
    pub(crate) async fn join(self: &Arc<Self>, cluster: ClusterId) -> Result<(), FatalError> {
        if self.joined() == Some(cluster) {
            return Ok(());
        }
        self.change(move |directory, identity, _| identity.join(&*directory.fs, &directory.path, cluster))
            .await
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the cluster was bootstrapped with this directory.
    pub(crate) fn is_initial_member(&self) -> bool {
        self.numbers.lock().is_initial()
    }

    /// Persists the ids of the directories that the cluster is bootstrapped with.
    pub(crate) async fn set_initial_members(
        self: &Arc<Self>,
        initial_directories: Vec<u64>,
    ) -> Result<(), FatalError> {
        self.change_numbers(move |numbers| numbers.initial_directories = initial_directories).await
    }

    /// See [`ReplicaNumbers::of`]. `holds_data` is true if the replica may have voted or acknowledged anything.
    pub(crate) fn replica_number(&self, shard: ShardId, holds_data: bool, began_here: bool) -> Option<u64> {
        self.numbers.lock().of(shard, holds_data, began_here)
    }

    /// The directory's latest replica of a shard.
    pub(crate) fn replica_id(&self, shard: ShardId) -> ReplicaId {
        ReplicaId::new(self.node, self.replica_number(shard, true, true).unwrap_or_default())
    }

    /// Persists the number of the directory's next replica of a shard.
    pub(crate) async fn set_replica_number(
        self: &Arc<Self>,
        shard: ShardId,
        number: u64,
    ) -> Result<(), ReplicaError> {
        let changed = self.change_numbers(move |numbers| numbers.set(shard, number)).await;
        changed.map_err(|error| ReplicaError::Failed(error.to_string()))
    }

    /// Whether a replica of the shard may have voted or acknowledged anything here.
    pub(crate) fn holds_data(&self, shard: ShardId) -> bool {
        self.log.as_ref().is_some_and(|log| holds_data(log, shard))
    }

    /// Whether this node hosts replicas, but none of this shard that has voted or acknowledged anything. Any earlier
    /// one is permanently gone.
    pub(crate) fn has_lost(&self, shard: ShardId) -> bool {
        self.log.as_ref().is_some_and(|log| !holds_data(log, shard))
    }

    /// The shards whose replicas have data here.
    pub(crate) fn shards_with_data(&self) -> Vec<ShardId> {
        let Some(log) = &self.log else { return Vec::new() };
        let mut shards = log.shards();
        shards.retain(|shard| !legacy_promise::is_promise_shard(*shard) && holds_data(log, *shard));
        shards
    }

    /// Durably removes the log and the snapshots of a stopped replica. Its history stays for a successor.
    pub(crate) async fn remove_replica(&self, shard: ShardId) -> Result<(), ReplicaError> {
        let Some(log) = &self.log else { return Ok(()) };
        remove_data(log.shard(shard), self.snapshots.clone()).await
    }

    /// The shards of which the directory has a log, a directory for snapshots, or a replica number.
    pub(crate) fn known_shards(&self) -> BTreeSet<ShardId> {
        let numbered: Vec<_> = self.numbers.lock().numbers.keys().copied().collect();
        [self.shards_with_data(), self.snapshots.directories(), numbered].into_iter().flatten().collect()
    }

    /// Removes a stopped replica of a shard that no longer exists. Its number goes last, so that a log never lacks it.
    pub(crate) async fn remove_shard(self: &Arc<Self>, shard: ShardId) -> Result<(), ReplicaError> {
        let failed = |error: &dyn std::error::Error| ReplicaError::Failed(error.to_string());
        self.remove_replica(shard).await?;
        let snapshots = self.snapshots.clone();
        let removing = offload(move || snapshots.remove_directory(shard)).await;
        removing.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        self.watermarks.forget(shard);
        self.lineages.forget(shard);
        if self.numbers.lock().numbers.contains_key(&shard) {
            let changed = self.change_numbers(move |numbers| _ = numbers.numbers.remove(&shard)).await;
            changed.map_err(|error| failed(&error))?;
        }
        Ok(())
    }

    /// Why the log has stopped, if it has.
    pub(crate) fn log_failure(&self) -> Option<LogFailed> {
        self.log.as_ref().and_then(RaftLog::failure)
    }

    /// Rewrites damaged copies of the identity and of the numbers. Returns whether there were any.
    pub(crate) fn repair_identity(&self) -> Result<bool, StoreError> {
        let _files = self.identity_files.lock();
        let (numbers, identity) = self.copy_identity();
        let numbers_repaired = numbers.repair(&*self.fs, &self.path)?;
        Ok(identity.repair(&*self.fs, &self.path)? | numbers_repaired)
    }

    /// Persists encoded [`AckWatermarks`]. Returns whether it succeeded.
    pub(crate) async fn save_watermarks(self: &Arc<Self>, encoded: Bytes) -> bool {
        let directory = Arc::clone(self);
        let saving = offload(move || {
            save_ack_watermarks(&*directory.fs, &directory.path, &encoded)
                .inspect_err(|error| tracing::warn!(%error, "cannot save the progress of other replicas"))
        });
        matches!(saving.await, Ok(Ok(())))
    }

    /// Caches a topology, in case no peer is reachable at the next start.
    pub(crate) async fn cache_topology(&self, topology: &Topology) {
        if let Some(cache) = self.topology_cache.clone() {
            let encoded = topology.encode();
            // The call fails only if the runtime is shutting down.
            let _ = offload(move || cache.save(encoded)).await;
        }
    }

    async fn change_numbers(
        self: &Arc<Self>,
        change: impl FnOnce(&mut ReplicaNumbers) + Send + 'static,
    ) -> Result<(), FatalError> {
        self.change(move |directory, identity, numbers| {
            change(numbers);
            numbers.save(&*directory.fs, &directory.path, identity)?;
            Ok(())
        })
        .await
    }

    fn copy_identity(&self) -> (ReplicaNumbers, NodeIdentity) {
        let numbers = self.numbers.lock();
        (numbers.clone(), *self.identity.lock())
    }

    /// Makes a durable change, and then updates the info that is reported to peers.
    async fn change(
        self: &Arc<Self>,
        change: impl FnOnce(&Self, &mut NodeIdentity, &mut ReplicaNumbers) -> Result<(), IdentityError>
        + Send
        + 'static,
    ) -> Result<(), FatalError> {
        let directory = Arc::clone(self);
        let changed = offload(move || {
            let _files = directory.identity_files.lock();
            let (mut numbers, mut identity) = directory.copy_identity();
            let changed = change(&directory, &mut identity, &mut numbers);
            let mut current = directory.numbers.lock();
            *directory.identity.lock() = identity;
            changed.map(|()| *current = numbers)
        })
        .await;
        let failed = |error: &dyn std::error::Error| FatalError::Identity(error.to_string());
        changed.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        self.update_info();
        Ok(())
    }

    pub(crate) fn protocol_version(&self) -> u32 {
        self.info.borrow().protocol_version
    }

    fn update_info(&self) {
        let protocol_version = self.protocol_version();
        let info = {
            let numbers = self.numbers.lock();
            info(&self.identity.lock(), &numbers, self.log.as_ref(), protocol_version)
        };
        self.info.send_if_modified(|reported| {
            let info = NodeInfo { condition: reported.condition.clone(), ..info };
            let has_changed = *reported != info;
            *reported = info;
            has_changed
        });
    }
}

/// Opens the log. Also returns whether it is empty.
fn open_log(
    fs: &SharedFileSystem,
    path: PathBuf,
    options: rivermark_raft_log::Options,
) -> Result<(RaftLog, bool), StartError> {
    let (log, recovered) = RaftLog::open(Arc::clone(fs), path, options)?;
    for corruption in &recovered.corruptions {
        tracing::error!(%corruption, "the log is damaged");
    }
    tracing::info!(records = recovered.records, torn = recovered.torn_records, "log recovered");
    Ok((log, recovered.shards.is_empty() && recovered.corruptions.is_empty()))
}

/// A log that cannot be read may hold anything.
fn holds_data(log: &RaftLog, shard: ShardId) -> bool {
    log.shard(shard).vote().map_or(true, |vote| vote.is_some())
}

fn info(identity: &NodeIdentity, numbers: &ReplicaNumbers, log: Option<&RaftLog>, version: u32) -> NodeInfo {
    let holds_data = log.is_none_or(|log| log.shards().into_iter().any(|shard| holds_data(log, shard)));
    let is_unused =
        identity.cluster.is_none() && numbers.directory != 0 && numbers.initial_directories.is_empty();
    NodeInfo {
        cluster: identity.cluster.or(numbers.bootstrapped_cluster()).map(ClusterId::get),
        empty_directory: (is_unused && !holds_data).then_some(numbers.directory),
        initial_directories: if numbers.is_initial() {
            numbers.initial_directories.clone()
        } else {
            Vec::new()
        },
        protocol_version: version,
        ..NodeInfo::default()
    }
}
