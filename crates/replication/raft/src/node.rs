//! A cluster node. It owns its components, and [`assembly`] gives each task only the ones that it needs.
//!
//! Once all initial nodes have reported that they are empty, they bootstrap the metadata shard together ([`bootstrap`]),
//! and its leader proposes Bootstrap. From then on, the topology determines which shards a node hosts. Every later start
//! resumes from disk, and a shard with data is never bootstrapped again.

pub(crate) mod admin_client;
pub(crate) mod api;
mod assembly;
pub(crate) mod bootstrap;
pub(crate) mod cluster_view;
pub(crate) mod data_directory;
pub(crate) mod disk_space;
pub(crate) mod erasure;
pub(crate) mod hosted;
pub(crate) mod hosting;
pub(crate) mod leadership;
pub(crate) mod lifetime;
pub(crate) mod metadata;
pub(crate) mod offline;
pub(crate) mod options;
pub(crate) mod peers;
pub(crate) mod reconcile;
pub(crate) mod recovery;
pub(crate) mod repair;
pub(crate) mod rpc;
pub(crate) mod session_seed;
mod stalls;
pub(crate) mod starter;
#[cfg(test)]
mod tests;
mod time;
pub(crate) mod version;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_cluster::Topology;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clocks::Clocks;
use crate::error::StartError;
use crate::node::bootstrap::discovery::Discovery;
use crate::node::bootstrap::discovery::rules::LocalIdentity;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::lifetime::Lifetime;
use crate::node::metadata::MetadataProposer;
use crate::node::options::{InitialCluster, NodeOptions};
use crate::node::repair::comparison::Comparer;
use crate::node::repair::removal::RemovalGuard;
use crate::node::repair::scrub::Scrubber;
use crate::node::repair::verification::Verifier;
use crate::node::rpc::caller::RpcCaller;
use crate::offload::offload;
use crate::replica::propose::linger::NodeLoad;
use crate::replica::snapshot::move_throttle::MoveThrottle;
use crate::ticker::Ticker;
use crate::transport::Peers;

/// The replication layer of one node.
///
/// Its futures are boxed here. An async function is compiled where it is polled, so without boxes each crate above this one would
/// compile the engine and everything in this crate once more.
pub struct RaftNode {
    options: NodeOptions,
    initial: Arc<InitialCluster>,
    ticker: Ticker,
    load: Arc<NodeLoad>,
    /// See [`Self::stalled_for`].
    stalled_ms: Arc<AtomicU64>,
    move_throttle: Arc<MoveThrottle>,
    clocks: Arc<Clocks>,
    peers: Arc<Peers>,
    view: Arc<ClusterView>,
    directory: Arc<DataDirectory>,
    hosted: Arc<HostedReplicas>,
    lifetime: Arc<Lifetime>,
    metadata: Arc<MetadataProposer>,
    comparer: Arc<Comparer>,
    discovery: Arc<Discovery>,
    removals: Arc<RemovalGuard>,
    /// Human-readable reasons why the cluster cannot be bootstrapped yet.
    bootstrap_blockers: Arc<Mutex<Vec<String>>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl RaftNode {
    /// Opens the data directory and starts the replicas that this node hosts. They elect leaders and serve as soon as peers can
    /// reach [`Self::grpc_routes`] and [`Self::mux_routes`].
    ///
    /// # Errors
    /// A damaged replica is not an error. It is left out, shown in [`Self::statuses`], and rebuilt from its peers.
    pub fn start(options: NodeOptions) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(async move {
            options.check()?;
            let (directory, topology) = DataDirectory::open(&options).await?;
            let node = Self::new(options, directory, topology);
            let watcher = Arc::new(node.watcher());
            node.discovery.update_addresses();
            // A copy of a running node must stop before its replicas vote.
            node.discovery.check_id_is_free(&node.view.topology()).await.map_err(StartError::Duplicate)?;
            let hosting = node.hosting();
            if let Some(hosting) = &hosting {
                hosting.resume().await?;
            }
            node.discovery.begin_listening();
            *node.tasks.lock() = node.start_loops(watcher, hosting);
            Ok(Arc::new(node))
        })
    }

    fn new(options: NodeOptions, directory: DataDirectory, topology: Option<Topology>) -> Self {
        let (node, timing) = (options.node_id, options.timing);
        let view = Arc::new(ClusterView::new(node, directory.cluster(), topology));
        let hosted = Arc::new(HostedReplicas::new(Arc::clone(&view.leaders)));
        let lifetime = Arc::new(Lifetime::default());
        let peers = Arc::new(Peers::new(node, Arc::clone(&options.dialer), view.id()));
        let caller = RpcCaller { node, cluster: view.id(), peers: Arc::clone(&peers) };
        let metadata = MetadataProposer {
            caller: caller.clone(),
            leaders: Arc::clone(&view.leaders),
            hosted: Arc::clone(&hosted),
            lease_retry_max: timing.election_max() * 2,
            stopping: lifetime.stopping(),
        };
        let comparer =
            Comparer { caller: caller.clone(), view: Arc::clone(&view), hosted: Arc::clone(&hosted) };
        let (initial, directory) = (Arc::new(options.initial.clone()), Arc::new(directory));
        let scrubber = Arc::new(Scrubber {
            settings: options.scrub,
            directory: Arc::clone(&directory),
            hosted: Arc::clone(&hosted),
            counters: Arc::default(),
            stopping: lifetime.stopping(),
        });
        let verifier = Verifier { caller, view: Arc::clone(&view), scrubber, passes: Default::default() };
        let discovery = Discovery {
            own: LocalIdentity {
                node,
                process: peers.process(),
                address: options.advertised.rpc_address.clone(),
            },
            role: options.role,
            initial: Arc::clone(&initial),
            listening_since: Default::default(),
            bootstrap_delay: options.bootstrap_delay,
            is_address_wrong: false.into(),
            contacts: Arc::default(),
            peers: Arc::clone(&peers),
            view: Arc::clone(&view),
            directory: Arc::clone(&directory),
            lifetime: Arc::clone(&lifetime),
        };
        Self {
            initial,
            discovery: Arc::new(discovery),
            ticker: Ticker::new(timing.heartbeat_ms, Instant::now(), options.clock.now()),
            clocks: Arc::new(Clocks::new(Arc::clone(&options.clock))),
            peers,
            view,
            directory,
            hosted,
            lifetime,
            metadata: Arc::new(metadata),
            comparer: Arc::new(comparer),
            load: Arc::default(),
            stalled_ms: Arc::default(),
            move_throttle: Arc::default(),
            removals: Arc::new(RemovalGuard::new(verifier)),
            bootstrap_blockers: Arc::default(),
            tasks: Mutex::default(),
            options,
        }
    }

    /// Stops all tasks, all replicas and the log. Pending proposals are answered now.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.lifetime.stop();
            let tasks = std::mem::take(&mut *self.tasks.lock());
            for task in tasks {
                if let Err(error) = task.await {
                    tracing::error!(%error, "node task panicked");
                }
            }
            self.hosted.stop_all().await;
            if let Some(log) = self.directory.log.clone()
                && let Err(error) = offload(move || log.close()).await
            {
                tracing::error!(%error, "cannot close the Raft log");
            }
        })
    }
}
