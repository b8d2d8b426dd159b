//! A cluster node. This file assembles and owns its components, and gives each task only the ones that it needs.
//!
//! Once all initial nodes have reported that they are empty, they bootstrap the metadata shard together ([`bootstrap`]),
//! and its leader proposes Bootstrap. From then on, the topology determines which shards a node hosts. Every later start
//! resumes from disk, and a shard with data is never bootstrapped again.

pub(crate) mod admin_client;
pub(crate) mod api;
pub(crate) mod bootstrap;
pub(crate) mod cluster_view;
pub(crate) mod data_directory;
pub(crate) mod disk_space;
pub(crate) mod hosted;
pub(crate) mod hosting;
pub(crate) mod leadership;
pub(crate) mod lifetime;
pub(crate) mod metadata;
pub(crate) mod offline;
pub(crate) mod options;
pub(crate) mod peers;
pub(crate) mod reconcile;
pub(crate) mod repair;
pub(crate) mod rpc;
pub(crate) mod session_seed;
pub(crate) mod starter;
#[cfg(test)]
mod tests;
pub(crate) mod version;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_cluster::{METADATA, Machine, Topology};
use rivermark_raft_log::RaftLog;
use rivermark_types::{ReplicaId, ShardId};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clocks::Clocks;
use crate::error::StartError;
use crate::node::bootstrap::announce::Announcer;
use crate::node::bootstrap::bootstrapper::Bootstrapper;
use crate::node::bootstrap::catch_up;
use crate::node::bootstrap::discovery::Discovery;
use crate::node::bootstrap::discovery::rules::LocalIdentity;
use crate::node::bootstrap::join::Joiner;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::hosting::HostingController;
use crate::node::leadership::balance::LeaderBalancer;
use crate::node::leadership::election_monitor::ElectionMonitor;
use crate::node::leadership::fast_failover::FastFailover;
use crate::node::lifetime::Lifetime;
use crate::node::metadata::MetadataProposer;
use crate::node::options::{InitialCluster, NodeOptions, Role};
use crate::node::peers::watch::{PeerWatchTasks, PeerWatcher};
use crate::node::reconcile::Reconciler;
use crate::node::repair::comparison::Comparer;
use crate::node::repair::damage::ScrubCounters;
use crate::node::repair::rebuild::ReplicaRebuilder;
use crate::node::repair::scrub::Scrubber;
use crate::node::repair::{audit, failures, rollback_evidence};
use crate::node::rpc::caller::RpcCaller;
use crate::node::starter::ReplicaStarter;
use crate::offload::offload;
use crate::replica::apply::Observers;
use crate::replica::engine::ReplicaContext;
use crate::replica::history::HistoryContext;
use crate::replica::network::ReplicaNetwork;
use crate::runtime::spawn;
use crate::ticker::Ticker;
use crate::transport::Peers;
use crate::transport::heartbeats::Heartbeats;

/// The replication layer of one node.
///
/// Its futures are boxed here. An async function is compiled where it is polled, so without boxes each crate above this one would
/// compile the engine and everything in this crate once more.
pub struct RaftNode {
    options: NodeOptions,
    initial: Arc<InitialCluster>,
    ticker: Ticker,
    is_cpu_starved: Arc<AtomicBool>,
    clocks: Arc<Clocks>,
    peers: Arc<Peers>,
    view: Arc<ClusterView>,
    directory: Arc<DataDirectory>,
    hosted: Arc<HostedReplicas>,
    lifetime: Arc<Lifetime>,
    metadata: Arc<MetadataProposer>,
    comparer: Arc<Comparer>,
    discovery: Arc<Discovery>,
    scrub_counters: Arc<ScrubCounters>,
    /// Human-readable reasons why the cluster cannot be bootstrapped yet.
    bootstrap_blockers: Arc<Mutex<Vec<String>>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl RaftNode {
    /// Opens the data directory and starts the replicas that this node hosts. They elect leaders and serve as soon as peers can
    /// reach the routes of [`Self::grpc_routes`].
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
        let comparer = Comparer { caller, view: Arc::clone(&view), hosted: Arc::clone(&hosted) };
        let (initial, directory) = (Arc::new(options.initial.clone()), Arc::new(directory));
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
            is_address_wrong: AtomicBool::default(),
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
            is_cpu_starved: Arc::default(),
            scrub_counters: Arc::default(),
            bootstrap_blockers: Arc::default(),
            tasks: Mutex::default(),
            options,
        }
    }

    fn watcher(&self) -> PeerWatcher {
        PeerWatcher {
            node: self.options.node_id,
            discovery: Arc::clone(&self.discovery),
            peers: Arc::clone(&self.peers),
            view: Arc::clone(&self.view),
            fast_failover: FastFailover {
                lease_reads: self.options.timing.lease_reads,
                hosted: Arc::clone(&self.hosted),
                lifetime: Arc::clone(&self.lifetime),
            },
        }
    }

    /// Returns `None` on a router, which hosts nothing.
    fn hosting(&self) -> Option<HostingController> {
        let (node, log) = (self.options.node_id, self.directory.log.as_ref()?);
        let starter = ReplicaStarter {
            context: self.replica_context(log),
            initial: Arc::clone(&self.initial),
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
        };
        let bootstrapper = Bootstrapper {
            node,
            initial: Arc::clone(&self.initial),
            directory: Arc::clone(&self.directory),
            starter,
            blockers: Arc::clone(&self.bootstrap_blockers),
        };
        Some(HostingController {
            node,
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            bootstrapper,
        })
    }

    fn replica_context(&self, log: &RaftLog) -> ReplicaContext {
        let (options, snapshots) = (&self.options, &self.directory.snapshots);
        let (view, leaders) = (Arc::clone(&self.view), Arc::clone(&self.view.leaders));
        let (placed, on_fatal) =
            (Arc::clone(&view), failures::on_fatal(&self.hosted, &self.lifetime, log, snapshots));
        ReplicaContext {
            node: options.node_id,
            clocks: Arc::clone(&self.clocks),
            timing: options.timing,
            ticker: self.ticker,
            is_cpu_starved: Arc::clone(&self.is_cpu_starved),
            log: log.clone(),
            snapshots: snapshots.clone(),
            history: HistoryContext {
                node: Arc::clone(&self.directory.history),
                placement: Arc::new(move |shard| placed.placement(shard)),
                on_lost: failures::on_history_lost(&self.hosted),
                on_fatal: Arc::clone(&on_fatal),
            },
            snapshot_log_bytes: options.snapshot_log_bytes,
            metadata: METADATA,
            streams: options.streams,
            observers: Observers {
                effects: Arc::clone(&options.effect_sink),
                metadata: Arc::new(move |machine| {
                    let machine: &dyn Any = machine;
                    let machine: &Machine =
                        machine.downcast_ref().expect("the metadata shard has this machine");
                    view.publish_local(machine.topology());
                }),
                leadership: Arc::new(move |shard, leadership, members| {
                    leaders.record_local(shard, leadership, members);
                }),
            },
            network: ReplicaNetwork {
                shard: ShardId::METADATA,
                replica: ReplicaId::new(options.node_id, 0),
                log: log.clone(),
                peers: Arc::clone(&self.peers),
                heartbeats: Arc::new(Heartbeats::new(Arc::clone(&self.peers), Arc::clone(&self.clocks))),
                cluster: self.view.id(),
                watermarks: Arc::clone(&self.directory.watermarks),
                histories: Arc::clone(&self.directory.histories),
                pin_snapshot: self.directory.history.snapshot_pinner(),
                quorum_evidence: Arc::default(),
                snapshot_transfers: Arc::default(),
                was_rolled_back: Arc::default(),
                on_rollback: failures::on_rollback(&self.hosted),
            },
            on_fatal,
        }
    }

    fn start_loops(
        &self,
        watcher: Arc<PeerWatcher>,
        hosting: Option<HostingController>,
    ) -> Vec<JoinHandle<()>> {
        let stopping = || self.lifetime.stopping();
        let mut loops = vec![
            spawn(self.reconciler(watcher, hosting).run(self.ticker)),
            spawn(Arc::clone(&self.discovery).run(self.ticker)),
            spawn(self.balancer().run(self.ticker)),
            spawn(catch_up::run(Arc::clone(&self.view), Arc::clone(&self.metadata), stopping())),
            spawn(Arc::new(self.rebuilder()).run(self.ticker, stopping())),
            spawn(rollback_evidence::run(
                Arc::clone(&self.hosted),
                Arc::clone(&self.directory),
                Arc::clone(&self.view),
                self.ticker,
                stopping(),
            )),
            spawn(Arc::new(self.scrubber()).run()),
            spawn(audit::run(Arc::clone(&self.comparer), self.options.compare_every, stopping())),
        ];
        if self.options.role == Role::Replica {
            let (directory, view) = (Arc::clone(&self.directory), Arc::clone(&self.view));
            loops.push(spawn(disk_space::reclaim(
                self.options.node_id,
                directory,
                view,
                self.ticker,
                stopping(),
            )));
            loops.push(spawn(self.election_monitor().run()));
        }
        loops
    }

    fn reconciler(&self, watcher: Arc<PeerWatcher>, hosting: Option<HostingController>) -> Reconciler {
        let announcer = Announcer {
            node: self.options.node_id,
            advertised: hosting.as_ref().map(|_| self.options.advertised.clone()),
            view: Arc::clone(&self.view),
            initial: Arc::clone(&self.initial),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            metadata: Arc::clone(&self.metadata),
        };
        Reconciler {
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            discovery: Arc::clone(&self.discovery),
            watch_tasks: PeerWatchTasks::new(watcher),
            hosting,
            announcer,
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn balancer(&self) -> LeaderBalancer {
        LeaderBalancer {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            hosted: Arc::clone(&self.hosted),
            info: self.directory.info.clone(),
            clocks: Arc::clone(&self.clocks),
            peers: Arc::clone(&self.peers),
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn election_monitor(&self) -> ElectionMonitor {
        ElectionMonitor {
            ticker: self.ticker,
            timing: self.options.timing,
            clocks: Arc::clone(&self.clocks),
            hosted: Arc::clone(&self.hosted),
            leaders: Arc::clone(&self.view.leaders),
            stopping: self.lifetime.stopping(),
        }
    }

    fn scrubber(&self) -> Scrubber {
        Scrubber {
            settings: self.options.scrub,
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            counters: Arc::clone(&self.scrub_counters),
            stopping: self.lifetime.stopping(),
        }
    }

    fn rebuilder(&self) -> ReplicaRebuilder {
        let joiner = Joiner {
            caller: self.comparer.caller.clone(),
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
        };
        ReplicaRebuilder {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            joiner: Arc::new(joiner),
            counters: Arc::clone(&self.scrub_counters),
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
