//! The node's data folder: its identity, the numbers of its replicas, the log, the snapshots and the cache.
//!
//! The locks on the numbers and on the identity are always taken in this order.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_fs::SharedFileSystem;
use rivermark_raft_log::{LogFailed, RaftLog};
use rivermark_store::{
    Cache, ClusterId, IdentityError, NodeIdentity, ReplicaNumbers, SnapshotStore, StoreError,
    load_acknowledged, save_acknowledged,
};
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis};
use tokio::sync::watch;

use crate::error::{FatalError, ReplicaError, StartError};
use crate::mutants::{self, Mutant};
use crate::node::options::{NodeOptions, Role};
use crate::node::peers::node_info::{NodeNews, SPOKEN};
use crate::offload::file_work;
use crate::replica::data::remove_data;
use crate::replica::divergence::histories::Histories;
use crate::replica::legacy_promise;
use crate::replica::watermarks::Memory;

pub(crate) const LOG_FOLDER: &str = "log";
const TOPOLOGY_CACHE_KEY: &[u8] = b"topology";

pub(crate) struct DataFolder {
    node: NodeId,
    fs: SharedFileSystem,
    path: PathBuf,
    identity: Mutex<NodeIdentity>,
    numbers: Mutex<ReplicaNumbers>,
    /// `None` on a router.
    pub(crate) log: Option<RaftLog>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) memory: Arc<Memory>,
    pub(crate) histories: Arc<Histories>,
    pub(crate) cache: Option<Arc<Cache>>,
    /// What this node tells its peers about itself. Everything but `yields` follows from the folder, and is updated here.
    pub(crate) news: watch::Sender<NodeNews>,
}

impl DataFolder {
    /// Opens the folder. Also returns the latest topology in the cache, if there is one.
    pub(crate) async fn open(options: &NodeOptions) -> Result<(Self, Option<Topology>), StartError> {
        let (fs, path, cache) = (Arc::clone(&options.fs), options.data_dir.clone(), options.cache.clone());
        let node = options.node_id;
        let now =
            if mutants::is_on(Mutant::CountStartsFromOne) { UnixMillis::new(0) } else { options.clock.now() };
        let log_options = (options.role == Role::Replica).then(|| options.log.clone());
        let open = move || {
            let mut identity = NodeIdentity::open(&*fs, &path, node, now)?;
            let snapshots = SnapshotStore::open(Arc::clone(&fs), &path)?;
            let (mut log, mut numbers) = (None, ReplicaNumbers::default());
            if let Some(log_options) = log_options {
                let (opened, is_empty) = open_log(&fs, path.join(LOG_FOLDER), log_options)?;
                numbers = ReplicaNumbers::open(&*fs, &path, &mut identity, is_empty)?;
                log = Some(opened);
            }
            let topology = cache.as_deref().and_then(cached_topology);
            let remembered = load_acknowledged(&*fs, &path).inspect_err(
                |error| tracing::warn!(%error, "cannot read the saved progress of other replicas"),
            );
            let memory = Arc::new(Memory::decode(remembered.unwrap_or_default()));
            let histories = Arc::new(Histories::open(&fs, &path)?);
            let news = watch::Sender::new(news(&identity, &numbers, log.as_ref()));
            let (identity, numbers) = (Mutex::new(identity), Mutex::new(numbers));
            Ok((
                Self { node, fs, path, identity, numbers, log, snapshots, memory, histories, cache, news },
                topology,
            ))
        };
        file_work(open).await.map_err(|error| StartError::Options(error.to_string()))?
    }

    /// The number of the node's current start.
    pub(crate) fn incarnation(&self) -> u64 {
        self.identity.lock().incarnation
    }

    /// The cluster that the folder belongs to, even if that is still being founded.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.joined().or_else(|| self.numbers.lock().founded_cluster())
    }

    /// The folder's cluster, once it is known to exist.
    pub(crate) fn joined(&self) -> Option<ClusterId> {
        self.identity.lock().cluster
    }

    /// Stores durably which cluster the folder belongs to.
    pub(crate) async fn join(self: &Arc<Self>, cluster: ClusterId) -> Result<(), FatalError> {
        if self.joined() == Some(cluster) {
            return Ok(());
        }
        self.change(move |folder| folder.identity.lock().join(&*folder.fs, &folder.path, cluster)).await
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the cluster was founded with this folder.
    pub(crate) fn is_founder(&self) -> bool {
        self.numbers.lock().is_founder()
    }

    /// Stores durably which folders the cluster is founded with.
    pub(crate) async fn set_founders(self: &Arc<Self>, founders: Vec<u64>) -> Result<(), FatalError> {
        self.change_numbers(move |numbers| numbers.founders = founders).await
    }

    /// See [`ReplicaNumbers::of`]. `holds_data` tells whether the replica may have promised anything.
    pub(crate) fn replica_number(&self, shard: ShardId, holds_data: bool, began_here: bool) -> Option<u64> {
        self.numbers.lock().of(shard, holds_data, began_here)
    }

    /// The folder's latest replica of a shard.
    pub(crate) fn replica_id(&self, shard: ShardId) -> ReplicaId {
        ReplicaId::new(self.node, self.replica_number(shard, true, true).unwrap_or_default())
    }

    /// Stores durably which number the folder's next replica of a shard has.
    pub(crate) async fn set_replica_number(
        self: &Arc<Self>,
        shard: ShardId,
        number: u64,
    ) -> Result<(), ReplicaError> {
        let changed = self.change_numbers(move |numbers| numbers.set(shard, number)).await;
        changed.map_err(|error| ReplicaError::Failed(error.to_string()))
    }

    /// Whether a replica of the shard may have promised something here.
    pub(crate) fn holds_data(&self, shard: ShardId) -> bool {
        self.log.as_ref().is_some_and(|log| holds_data(log, shard))
    }

    /// Whether this node holds replicas, but none of this shard that has promised anything. If there was one, it is gone for
    /// good.
    pub(crate) fn has_lost(&self, shard: ShardId) -> bool {
        self.log.as_ref().is_some_and(|log| !holds_data(log, shard))
    }

    /// The shards whose replicas have data here.
    pub(crate) fn shards_with_data(&self) -> Vec<ShardId> {
        let Some(log) = &self.log else { return Vec::new() };
        let mut shards = log.shards();
        shards.retain(|shard| !legacy_promise::is_kept_of_another(*shard) && holds_data(log, *shard));
        shards
    }

    /// Durably removes the log and the snapshots of a stopped replica.
    pub(crate) async fn remove_replica(&self, shard: ShardId) -> Result<(), ReplicaError> {
        let Some(log) = &self.log else { return Ok(()) };
        remove_data(log.shard(shard), self.snapshots.clone()).await
    }

    /// Why the log has stopped, if it has.
    pub(crate) fn log_failure(&self) -> Option<LogFailed> {
        self.log.as_ref().and_then(RaftLog::failure)
    }

    /// Rewrites damaged copies of the identity and of the numbers. Returns whether there were any.
    pub(crate) fn mend(&self) -> Result<bool, StoreError> {
        let (numbers, identity) = (self.numbers.lock(), self.identity.lock());
        let numbers_mended = numbers.mend(&*self.fs, &self.path)?;
        Ok(identity.mend(&*self.fs, &self.path)? | numbers_mended)
    }

    /// Stores an encoded [`Memory`] durably. Returns whether that worked.
    pub(crate) async fn save_memory(self: &Arc<Self>, encoded: Bytes) -> bool {
        let folder = Arc::clone(self);
        let saving = file_work(move || {
            save_acknowledged(&*folder.fs, &folder.path, &encoded)
                .inspect_err(|error| tracing::warn!(%error, "cannot save the progress of other replicas"))
        });
        matches!(saving.await, Ok(Ok(())))
    }

    /// Caches a topology for a start at which no peer answers.
    pub(crate) async fn cache_topology(&self, topology: &Topology) {
        let Some(cache) = self.cache.clone() else { return };
        let encoded = topology.encode();
        let writing = file_work(move || {
            cache.put(TOPOLOGY_CACHE_KEY, encoded).or_else(|error| {
                // Without a cached topology, the node asks its peers when it starts. An old one would bring back users that
                // have been deleted since.
                tracing::warn!(%error, "the topology was not cached");
                cache.remove(TOPOLOGY_CACHE_KEY)
            })
        });
        if let Ok(Err(error)) = writing.await {
            tracing::warn!(%error, "an old topology stays in the cache");
        }
    }

    async fn change_numbers(
        self: &Arc<Self>,
        change: impl FnOnce(&mut ReplicaNumbers) + Send + 'static,
    ) -> Result<(), FatalError> {
        self.change(move |folder| {
            let mut numbers = folder.numbers.lock();
            let mut changed = numbers.clone();
            change(&mut changed);
            changed.save(&*folder.fs, &folder.path, &mut folder.identity.lock())?;
            *numbers = changed;
            Ok(())
        })
        .await
    }

    /// Makes a durable change, and then tells the peers what they should know about it.
    async fn change(
        self: &Arc<Self>,
        change: impl FnOnce(&Self) -> Result<(), IdentityError> + Send + 'static,
    ) -> Result<(), FatalError> {
        let folder = Arc::clone(self);
        let changed = file_work(move || change(&folder)).await;
        let failed = |error: &dyn std::error::Error| FatalError::Identity(error.to_string());
        changed.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        self.update_news();
        Ok(())
    }

    fn update_news(&self) {
        let news = {
            let numbers = self.numbers.lock();
            news(&self.identity.lock(), &numbers, self.log.as_ref())
        };
        self.news.send_if_modified(|told| {
            let news = NodeNews { yields: told.yields, ..news };
            let has_changed = *told != news;
            *told = news;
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

/// If the cache cannot be read, it counts as empty.
fn cached_topology(cache: &Cache) -> Option<Topology> {
    match cache.get(TOPOLOGY_CACHE_KEY) {
        Ok(bytes) => Topology::decode(&bytes?).ok(),
        Err(error) => {
            tracing::warn!(%error, "the cached topology is lost");
            None
        }
    }
}

/// A log that cannot be read may hold anything.
fn holds_data(log: &RaftLog, shard: ShardId) -> bool {
    log.shard(shard).vote().map_or(true, |vote| vote.is_some())
}

fn news(identity: &NodeIdentity, numbers: &ReplicaNumbers, log: Option<&RaftLog>) -> NodeNews {
    let holds_data = log.is_none_or(|log| log.shards().into_iter().any(|shard| holds_data(log, shard)));
    let holds_nothing = identity.cluster.is_none() && numbers.folder != 0 && numbers.founders.is_empty();
    NodeNews {
        cluster: identity.cluster.or(numbers.founded_cluster()).map(ClusterId::get),
        holds_nothing: (holds_nothing && !holds_data).then_some(numbers.folder),
        founders: if numbers.is_founder() { numbers.founders.clone() } else { Vec::new() },
        speaks: SPOKEN,
        yields: false,
    }
}
