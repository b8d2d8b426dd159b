//! A node of the cluster: everything that it does for all its replicas.
//!
//! Once all founding nodes have said that they hold nothing, they found the metadata shard together ([`founding`]), and its
//! leader then proposes Bootstrap. From then on, the topology says which shards a node hosts. Every later start resumes from the
//! disk, and a shard with data is never founded again.
//!
//! This file puts the parts of a node together and owns them. Everything that runs gets only the parts that it needs.

pub(crate) mod admin_client;
pub(crate) mod api;
pub(crate) mod bootstrap;
pub(crate) mod cluster_view;
pub(crate) mod data_directory;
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
use crate::node::bootstrap::bootstrapper::Founding;
use crate::node::bootstrap::catch_up;
use crate::node::bootstrap::discovery::Discovery;
use crate::node::bootstrap::discovery::rules::LocalIdentity;
use crate::node::bootstrap::join::Joiner;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataFolder;
use crate::node::hosted::HostedReplicas;
use crate::node::hosting::Hosting;
use crate::node::leadership::balance::Balance;
use crate::node::leadership::election_monitor::ElectionWatch;
use crate::node::leadership::fast_failover::Succession;
use crate::node::lifetime::Lifetime;
use crate::node::metadata::MetadataProposer;
use crate::node::options::{InitialCluster, NodeOptions, Role};
use crate::node::peers::watch::{Followed, Follower};
use crate::node::reconcile::Reconciler;
use crate::node::repair::comparison::Comparer;
use crate::node::repair::damage::ScrubCounters;
use crate::node::repair::rebuild::Healer;
use crate::node::repair::scrub::Scrubber;
use crate::node::repair::{audit, failures, rollback_evidence};
use crate::node::rpc::caller::Caller;
use crate::node::starter::Starter;
use crate::offload::file_work;
use crate::replica::ReplicaContext;
use crate::replica::apply::Audience;
use crate::replica::network::Speaker;
use crate::runtime::spawn;
use crate::ticker::Beat;
use crate::transport::Peers;
use crate::transport::heartbeats::Heartbeats;

/// A node's share of the cluster's replication.
///
/// Its futures are boxed here. An async function is compiled where it is polled, so without boxes each crate above this one would
/// compile the engine and everything in this crate once more.
pub struct RaftNode {
    options: NodeOptions,
    initial: Arc<InitialCluster>,
    beat: Beat,
    lacks_processor: Arc<AtomicBool>,
    clocks: Arc<Clocks>,
    peers: Arc<Peers>,
    view: Arc<ClusterView>,
    folder: Arc<DataFolder>,
    hosted: Arc<HostedReplicas>,
    lifetime: Arc<Lifetime>,
    metadata: Arc<MetadataProposer>,
    comparer: Arc<Comparer>,
    discovery: Arc<Discovery>,
    scrub_counters: Arc<ScrubCounters>,
    /// What stands in the way of founding a cluster, for people.
    founding_waits_for: Arc<Mutex<Vec<String>>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl RaftNode {
    /// Opens the data folder and starts the replicas that this node hosts. They elect leaders and serve as soon as peers can
    /// reach the routes of [`Self::grpc_routes`].
    ///
    /// # Errors
    /// A damaged replica is not an error. It is left out, shown in [`Self::statuses`], and rebuilt from its peers.
    pub fn start(options: NodeOptions) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(async move {
            options.check()?;
            let (folder, topology) = DataFolder::open(&options).await?;
            let node = Self::new(options, folder, topology);
            let follower = Arc::new(node.follower());
            node.discovery.update_addresses();
            // A copy of a running node must stop before its replicas vote.
            node.discovery.check_id_is_free(&node.view.topology()).await.map_err(StartError::Duplicate)?;
            let hosting = node.hosting();
            if let Some(hosting) = &hosting {
                hosting.resume().await?;
            }
            node.discovery.begin_listening();
            *node.tasks.lock() = node.start_loops(follower, hosting);
            Ok(Arc::new(node))
        })
    }

    fn new(options: NodeOptions, folder: DataFolder, topology: Option<Topology>) -> Self {
        let (node, timing) = (options.node_id, options.timing);
        let view = Arc::new(ClusterView::new(node, folder.cluster(), topology));
        let hosted = Arc::new(HostedReplicas::new(Arc::clone(&view.leaders)));
        let lifetime = Arc::new(Lifetime::default());
        let peers = Arc::new(Peers::new(node, Arc::clone(&options.dialer), view.id()));
        let caller = Caller { node, cluster: view.id(), peers: Arc::clone(&peers) };
        let metadata = MetadataProposer {
            caller: caller.clone(),
            leaders: Arc::clone(&view.leaders),
            hosted: Arc::clone(&hosted),
            lease_retry_max: timing.election_max() * 2,
            stopping: lifetime.stopping(),
        };
        let comparer = Comparer { caller, view: Arc::clone(&view), hosted: Arc::clone(&hosted) };
        let (initial, folder) = (Arc::new(options.initial.clone()), Arc::new(folder));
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
            folder: Arc::clone(&folder),
            lifetime: Arc::clone(&lifetime),
        };
        Self {
            initial,
            discovery: Arc::new(discovery),
            beat: Beat::new(timing.heartbeat_ms, Instant::now(), options.clock.now()),
            clocks: Arc::new(Clocks::new(Arc::clone(&options.clock))),
            peers,
            view,
            folder,
            hosted,
            lifetime,
            metadata: Arc::new(metadata),
            comparer: Arc::new(comparer),
            lacks_processor: Arc::default(),
            scrub_counters: Arc::default(),
            founding_waits_for: Arc::default(),
            tasks: Mutex::default(),
            options,
        }
    }

    fn follower(&self) -> Follower {
        Follower {
            node: self.options.node_id,
            discovery: Arc::clone(&self.discovery),
            peers: Arc::clone(&self.peers),
            view: Arc::clone(&self.view),
            succession: Succession {
                lease_reads: self.options.timing.lease_reads,
                hosted: Arc::clone(&self.hosted),
                lifetime: Arc::clone(&self.lifetime),
            },
        }
    }

    /// Returns `None` on a router, which hosts nothing.
    fn hosting(&self) -> Option<Hosting> {
        let (node, log) = (self.options.node_id, self.folder.log.as_ref()?);
        let starter = Starter {
            context: self.replica_context(log),
            initial: Arc::clone(&self.initial),
            view: Arc::clone(&self.view),
            folder: Arc::clone(&self.folder),
            hosted: Arc::clone(&self.hosted),
        };
        let founding = Founding {
            node,
            initial: Arc::clone(&self.initial),
            folder: Arc::clone(&self.folder),
            starter,
            waits_for: Arc::clone(&self.founding_waits_for),
        };
        Some(Hosting {
            node,
            view: Arc::clone(&self.view),
            folder: Arc::clone(&self.folder),
            hosted: Arc::clone(&self.hosted),
            founding,
        })
    }

    fn replica_context(&self, log: &RaftLog) -> ReplicaContext {
        let (options, snapshots) = (&self.options, &self.folder.snapshots);
        let (view, leaders) = (Arc::clone(&self.view), Arc::clone(&self.view.leaders));
        ReplicaContext {
            node: options.node_id,
            clocks: Arc::clone(&self.clocks),
            timing: options.timing,
            beat: self.beat,
            lacks_processor: Arc::clone(&self.lacks_processor),
            log: log.clone(),
            snapshots: snapshots.clone(),
            snapshot_log_bytes: options.snapshot_log_bytes,
            metadata: METADATA,
            streams: options.streams,
            audience: Audience {
                effects: Arc::clone(&options.effect_sink),
                metadata: Arc::new(move |machine| {
                    let machine: &dyn Any = machine;
                    let machine: &Machine =
                        machine.downcast_ref().expect("the metadata shard has this machine");
                    view.publish_local(machine.topology());
                }),
                leadership: Arc::new(move |shard, leadership, members| {
                    leaders.observed(shard, leadership, members);
                }),
            },
            speaker: Speaker {
                shard: ShardId::METADATA,
                replica: ReplicaId::new(options.node_id, 0),
                log: log.clone(),
                peers: Arc::clone(&self.peers),
                heartbeats: Arc::new(Heartbeats::new(Arc::clone(&self.peers), Arc::clone(&self.clocks))),
                cluster: self.view.id(),
                memory: Arc::clone(&self.folder.memory),
                histories: Arc::clone(&self.folder.histories),
                since_start: Arc::default(),
                passages: Arc::default(),
                has_forgotten: Arc::default(),
                on_forgotten: failures::on_forgotten(&self.hosted),
            },
            on_fatal: failures::on_fatal(&self.hosted, &self.lifetime, log, snapshots),
        }
    }

    fn start_loops(&self, follower: Arc<Follower>, hosting: Option<Hosting>) -> Vec<JoinHandle<()>> {
        let stopping = || self.lifetime.stopping();
        let mut loops = vec![
            spawn(self.reconciler(follower, hosting).run(self.beat)),
            spawn(Arc::clone(&self.discovery).run(self.beat)),
            spawn(self.balance().run(self.beat)),
            spawn(catch_up::run(Arc::clone(&self.view), Arc::clone(&self.metadata), stopping())),
            spawn(Arc::new(self.healer()).run(self.beat, stopping())),
            spawn(rollback_evidence::run(
                Arc::clone(&self.hosted),
                Arc::clone(&self.folder),
                Arc::clone(&self.view),
                self.beat,
                stopping(),
            )),
            spawn(Arc::new(self.scrubber()).run()),
            spawn(audit::run(Arc::clone(&self.comparer), self.options.compare_every, stopping())),
        ];
        if self.options.role == Role::Replica {
            loops.push(spawn(self.election_watch().run()));
        }
        loops
    }

    fn reconciler(&self, follower: Arc<Follower>, hosting: Option<Hosting>) -> Reconciler {
        let announcer = Announcer {
            node: self.options.node_id,
            advertised: hosting.as_ref().map(|_| self.options.advertised.clone()),
            view: Arc::clone(&self.view),
            initial: Arc::clone(&self.initial),
            folder: Arc::clone(&self.folder),
            hosted: Arc::clone(&self.hosted),
            metadata: Arc::clone(&self.metadata),
        };
        Reconciler {
            view: Arc::clone(&self.view),
            folder: Arc::clone(&self.folder),
            discovery: Arc::clone(&self.discovery),
            followed: Followed::new(follower),
            hosting,
            announcer,
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn balance(&self) -> Balance {
        Balance {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            hosted: Arc::clone(&self.hosted),
            news: self.folder.news.clone(),
            clocks: Arc::clone(&self.clocks),
            peers: Arc::clone(&self.peers),
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn election_watch(&self) -> ElectionWatch {
        ElectionWatch {
            beat: self.beat,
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
            folder: Arc::clone(&self.folder),
            hosted: Arc::clone(&self.hosted),
            counters: Arc::clone(&self.scrub_counters),
            stopping: self.lifetime.stopping(),
        }
    }

    fn healer(&self) -> Healer {
        let joiner = Joiner {
            caller: self.comparer.caller.clone(),
            view: Arc::clone(&self.view),
            folder: Arc::clone(&self.folder),
            hosted: Arc::clone(&self.hosted),
        };
        Healer {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            folder: Arc::clone(&self.folder),
            hosted: Arc::clone(&self.hosted),
            joiner: Arc::new(joiner),
            counters: Arc::clone(&self.scrub_counters),
        }
    }

    /// Ends all tasks, all replicas and the log. Proposals that have not been answered yet are answered now.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.lifetime.stop();
            let tasks = std::mem::take(&mut *self.tasks.lock());
            for task in tasks {
                if let Err(error) = task.await {
                    tracing::error!(%error, "a task of the node panicked");
                }
            }
            self.hosted.stop_all().await;
            if let Some(log) = self.folder.log.clone()
                && let Err(error) = file_work(move || log.close()).await
            {
                tracing::error!(%error, "the log did not close");
            }
        })
    }
}
