//! A cluster node. It owns its components, and gives each task only the ones that it needs.
//!
//! Once all initial nodes have reported that they are empty, they bootstrap the metadata shard together ([`bootstrap`]),
//! and its leader proposes Bootstrap. From then on, the topology determines which shards a node hosts. Every later start
//! resumes from disk, and a shard with data is never bootstrapped again.

pub(crate) mod admin_client;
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
pub(crate) mod starter;
mod time;
pub(crate) mod version;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_cluster::{Command, METADATA, Machine, Outcome, Topology};
use rivermark_fs::DiskMonitor;
use rivermark_mux as mux;
use rivermark_raft_log::RaftLog;
use rivermark_store::LostFile;
use rivermark_tasks::{Ticker, offload, spawn};
use rivermark_tiering::{Clones, HistoryContext, HistoryStats, MoveThrottle};
use rivermark_types::room::{DiskUsage, Room};
use rivermark_types::{NodeId, ReplicaId, ShardId};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval};

use self::bootstrap::announce::Announcer;
use self::bootstrap::bootstrapper::Bootstrapper;
use self::bootstrap::catch_up;
use self::bootstrap::discovery::rules::{ClusterConflict, LocalIdentity};
use self::bootstrap::discovery::{self, Discovery};
use self::bootstrap::founder::Founder;
use self::bootstrap::join::Joiner;
use self::cluster_view::ClusterView;
use self::data_directory::DataDirectory;
use self::hosted::HostedReplicas;
use self::hosting::HostingController;
use self::leadership::balance::LeaderBalancer;
use self::leadership::election_monitor::ElectionMonitor;
use self::leadership::failures::{Failure, Hold};
use self::leadership::fast_failover::FastFailover;
use self::leadership::quorum_loss::why_leaderless;
use self::leadership::stall_monitor::{StallMonitor, describe_operation};
use self::leadership::transfer::transfer_all;
use self::lifetime::Lifetime;
use self::metadata::MetadataProposer;
use self::options::{InitialCluster, NodeOptions, Role};
use self::peers::probes::{self, Probes};
use self::peers::topology_cache::TopologyCache;
use self::peers::watch::{PeerWatchTasks, PeerWatcher};
use self::reconcile::Reconciler;
use self::recovery::survivor::Survivor;
use self::repair::comparison::{Comparer, Comparison};
use self::repair::damage::ScrubCounters;
use self::repair::rebuild::ReplicaRebuilder;
use self::repair::removal::RemovalGuard;
use self::repair::scrub::Scrubber;
use self::repair::verification::Verifier;
use self::repair::{audit, failures, rollback_evidence};
use self::rpc::append_handler::handle_appends;
use self::rpc::caller::RpcCaller;
use self::rpc::heartbeat_handler::HeartbeatHandler;
use self::rpc::replica_lookup::ReplicaLookup;
use self::rpc::service::Service;
use self::session_seed::session_seed;
use self::starter::ReplicaStarter;
use crate::clocks::Clocks;
use crate::error::{FatalError, ProposeError, ReplicaError, StartError};
use crate::replica::Replica;
use crate::replica::apply::Observers;
use crate::replica::engine::ReplicaContext;
use crate::replica::network::ReplicaNetwork;
use crate::replica::propose::linger::NodeLoad;
use crate::replica::status::ReplicaStatus;
use crate::replica::status::stall::STALL_REPORTED_AFTER;
use crate::transport::Peers;
use crate::transport::heartbeats::Heartbeats;

async fn cached_topology(options: &NodeOptions) -> Option<Topology> {
    let cache = options.cache.clone()?;
    let fs = Arc::clone(&options.fs);
    let path = options.data_dir.clone();
    offload(move || TopologyCache::open(cache, &fs, &path).1).await.ok()?
}

#[cfg(test)]
mod tests;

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
    probes: Arc<Probes>,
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
            if let Some(topology) = &cached_topology(&options).await {
                // Before the data directory is opened, so that the node's earlier release finds it unchanged.
                let peers = Peers::new(options.node_id, Arc::clone(&options.dialer), Arc::default());
                version::check_peers(&peers, topology, &options).await.map_err(StartError::OldCluster)?;
            }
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
        let node = options.node_id;
        let timing = options.timing;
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
        let initial = Arc::new(options.initial.clone());
        let directory = Arc::new(directory);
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
            probes: Arc::new(Probes::new(Arc::clone(&peers), Arc::clone(&view))),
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

/// The API of [`RaftNode`] that the server calls.
impl RaftNode {
    pub fn node_id(&self) -> NodeId {
        self.options.node_id
    }

    /// Returns a number that differs between all starts of all nodes, with its lowest [`crate::SESSION_SEED_FREE_BITS`] bits
    /// zero. Session ids made by adding to it are unique in the cluster.
    pub fn session_seed(&self) -> u64 {
        session_seed(self.options.node_id, self.directory.incarnation())
    }

    /// Subscribes to the cluster's topology. Until one is known, it is empty and has epoch zero.
    pub fn topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.view.follow_topology()
    }

    /// Whether the topology, if it is read after this call, holds every change that was acknowledged before the node started.
    /// Once it does, it always will. Finding out takes a quorum of the metadata shard.
    pub fn has_caught_up(&self) -> bool {
        self.view.has_caught_up()
    }

    /// Waits until [`Self::has_caught_up`].
    pub fn caught_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.view.caught_up())
    }

    /// Returns the replica of a stream shard if this node hosts it.
    pub fn replica(&self, shard: ShardId) -> Option<Arc<Replica>> {
        if shard == ShardId::METADATA { None } else { self.hosted.get(shard) }
    }

    /// Reads this node's replica of the metadata shard, which may be behind. `None` if it has none.
    pub fn with_metadata<T>(&self, read: impl FnOnce(&rivermark_cluster::Machine) -> T) -> Option<T> {
        Some(self.hosted.get(ShardId::METADATA)?.with_machine(read))
    }

    /// Returns the replicas of all stream shards that this node hosts.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        let mut replicas = self.hosted.all();
        replicas.retain(|replica| replica.shard() != ShardId::METADATA);
        replicas
    }

    /// Sets `history-memory`.
    pub fn set_history_memory(&self, bytes: u64) {
        self.directory.history.set_memory_max(bytes);
    }

    /// Lets snapshots, the log and the collection of garbage adapt to the room on the disk.
    pub fn set_room(&self, room: Room) {
        self.directory.history.set_room(room);
    }

    pub fn clones(&self) -> &Clones {
        &self.directory.history.clones
    }

    /// Limits how fast the replicas that move to this node are received, all together. Zero is no limit.
    pub fn set_move_rate(&self, bytes_per_second: u64) {
        self.move_throttle.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Whether this node's replica of a shard takes over from one on another node, which votes until then.
    pub fn is_moving_here(&self, shard: ShardId) -> bool {
        self.view.is_moving_here(shard)
    }

    /// The size of all topologies that peers have sent.
    pub fn topology_received_bytes(&self) -> u64 {
        self.view.exchange.received_bytes.load(Ordering::Relaxed)
    }

    /// Measures the use of the disk. If the file system does not answer at once, its part is that of an earlier call.
    pub fn disk_usage(&self) -> BoxFuture<'_, DiskUsage> {
        Box::pin(disk_space::usage(&self.directory, &self.hosted))
    }

    /// The size of a full history file.
    pub fn history_file_bytes(&self) -> u64 {
        self.options.history.file_bytes
    }

    pub fn history_stats(&self) -> HistoryStats {
        self.directory.history.stats()
    }

    fn replica_lookup(&self) -> ReplicaLookup {
        ReplicaLookup {
            node: self.options.node_id,
            cluster: self.view.id(),
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
        }
    }

    /// Returns this crate's methods for multiplexed connections, which the server serves on the RPC port.
    pub fn mux_routes(&self) -> mux::Routes {
        let lookup = self.replica_lookup();
        let append = move |requests| std::future::ready(Ok(handle_appends(lookup.clone(), requests)));
        let probe = |requests| std::future::ready(Ok(probes::answer(requests)));
        mux::Routes::default().with(mux::Method::Append, append).with(mux::Method::Probe, probe)
    }

    /// Returns this crate's gRPC services, which the server serves on the RPC port.
    pub fn grpc_routes(&self) -> tonic::service::Routes {
        let lookup = self.replica_lookup();
        let heartbeats = HeartbeatHandler {
            lookup: lookup.clone(),
            watermarks: Arc::clone(&self.directory.watermarks),
            clocks: Arc::clone(&self.clocks),
            timeout: self.options.timing.election_max(),
        };
        let service = Service {
            lookup,
            heartbeats,
            watermarks: Arc::clone(&self.directory.watermarks),
            snapshots: self.directory.snapshots.clone(),
            metadata: Arc::clone(&self.metadata),
            view: Arc::clone(&self.view),
            discovery: Arc::clone(&self.discovery),
            dialer: Arc::clone(&self.options.dialer),
            verifier: Arc::clone(&self.removals.verifier),
            survivor: Arc::new(Survivor {
                view: Arc::clone(&self.view),
                directory: Arc::clone(&self.directory),
                hosted: Arc::clone(&self.hosted),
                clocks: Arc::clone(&self.clocks),
                taking_over: tokio::sync::Mutex::default(),
            }),
        };
        service.routes()
    }

    /// The cluster's time.
    pub fn now(&self) -> rivermark_types::UnixMillis {
        self.clocks.now()
    }

    /// Returns the leader of a shard, whether or not this node hosts it. This is only a hint: the leader may have changed.
    pub fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        self.view.leaders.leader_of(shard)
    }

    /// Subscribes to the known leaders of all shards.
    pub fn leaders(&self) -> watch::Receiver<BTreeMap<ShardId, NodeId>> {
        self.view.leaders.latest()
    }

    /// Returns a human-readable reason why a shard is unavailable, as far as this node knows.
    pub fn why_leaderless(&self, shard: ShardId) -> String {
        why_leaderless(self.options.node_id, &self.view, &self.hosted, shard)
    }

    /// Subscribes to the set of reachable peers.
    pub fn peers_up(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.view.peers.up()
    }

    /// Waits until every reachable peer has reported a topology of this epoch or a later one.
    pub fn wait_for_peers_epoch(&self, epoch: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.view.peers.wait_for_epoch(epoch))
    }

    /// Proposes a change of the metadata, wherever its leader is, and retries for some seconds while leadership changes. The
    /// command may be proposed more than once, which must not make a difference.
    ///
    /// # Errors
    /// Returns the last error when time has run out.
    pub fn propose_metadata(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move { self.metadata.propose(&command).await })
    }

    /// The version below which this node serves no client.
    pub fn required_version(&self) -> u32 {
        version::required(&self.options)
    }

    /// The latest version that this node supports.
    pub fn protocol_version(&self) -> u32 {
        self.options.protocol_version
    }

    pub fn scrub_counters(&self) -> Arc<ScrubCounters> {
        Arc::clone(&self.removals.verifier.scrubber.counters)
    }

    /// Returns human-readable reasons why this node has not bootstrapped or joined a cluster yet.
    pub fn bootstrap_blockers(&self) -> Vec<String> {
        let mut obstacles = self.bootstrap_blockers.lock().clone();
        obstacles.extend(self.discovery.contacts.refusals());
        obstacles
    }

    /// Returns the cause and the fix if this node is unreachable at its advertised address.
    pub fn address_problem(&self) -> Option<String> {
        self.discovery.address_problem()
    }

    /// Whether the process at a peer's address has said that it belongs to another cluster.
    pub fn is_foreign(&self, peer: NodeId) -> bool {
        self.view
            .peers
            .info()
            .get(&peer)
            .is_some_and(|info| self.view.check_cluster_of_peer(info.cluster).is_err())
    }

    /// Returns the other clusters that have this node as a member.
    pub fn cluster_conflicts(&self) -> Vec<ClusterConflict> {
        self.discovery.contacts.conflicts()
    }

    /// Compares the replicas of a shard at one log index while the shard serves.
    pub fn compare_replicas(&self, shard: ShardId) -> BoxFuture<'_, Comparison> {
        Box::pin(self.comparer.compare(shard))
    }

    /// Returns the status of each replica, beginning with that of the metadata shard.
    pub fn statuses(&self) -> Vec<ReplicaStatus> {
        self.hosted.statuses()
    }

    /// The shards that keep a replica because those that would stay could not be verified, each with the reason.
    pub fn unverified_shards(&self) -> Vec<(ShardId, String)> {
        self.removals.failures()
    }

    /// Returns this node's files of acknowledged writes that their shards have lost.
    pub fn lost_files(&self) -> Vec<LostFile> {
        self.directory.lineages.dropped.lost()
    }

    /// Whether the node has begun to shut down.
    pub fn is_stopping(&self) -> bool {
        self.lifetime.is_draining()
    }

    /// Returns the peers that this node can currently reach only through a relay.
    pub fn relayed_peers(&self) -> Vec<NodeId> {
        self.peers.relay().relayed_peers()
    }

    /// Returns the clock skew: how far this machine is ahead of the median of the nodes.
    pub fn clock_ahead_ms(&self) -> i64 {
        self.clocks.ahead_ms()
    }

    /// Returns the channels to the other nodes, for the server's own calls.
    pub fn peers(&self) -> Arc<Peers> {
        Arc::clone(&self.peers)
    }

    /// Returns how long the log's current write has lasted, or zero if it is idle.
    pub fn log_busy_for(&self) -> Duration {
        self.directory.log.as_ref().map_or(Duration::ZERO, RaftLog::busy_for)
    }

    /// Returns how often the log has been synced.
    pub fn log_syncs(&self) -> u64 {
        self.directory.log.as_ref().map_or(0, |log| log.counters().syncs)
    }

    /// Records whether the node is short of CPU time. While this is set, the leaders on this node wait a moment for fuller batches.
    pub fn set_cpu_starved(&self, is_cpu_starved: bool) {
        self.load.is_cpu_starved.store(is_cpu_starved, Ordering::Relaxed);
    }

    /// Ticks in step with the heartbeats, so that an idle node wakes once for both.
    pub fn ticks(&self, every: Duration) -> Interval {
        self.ticker.ticks(every)
    }

    /// Records that the node's machine is too slow or too full to lead well.
    pub fn note_overload(&self) {
        self.view.failures.lock().note(Failure::Overloaded, Instant::now());
    }

    /// Why and for how long other nodes are preferred as leaders, if they are.
    pub fn leadership_hold(&self) -> Option<Hold> {
        self.view.failures.lock().hold(Instant::now())
    }

    /// Tests whether commands get through to a leader, because some client's node has had no answer from it. The leader hands over if
    /// a majority finds that they do not.
    pub fn probe_leader(&self, leader: NodeId) {
        self.probes.request(leader);
    }

    /// Returns the longest sync of the log since the last call, or zero if there was none.
    pub fn take_longest_sync(&self) -> Duration {
        self.directory.log.as_ref().map_or(Duration::ZERO, RaftLog::take_longest_sync)
    }

    /// Returns how long the syncs of the log took. A router has no log.
    pub fn sync_times(&self) -> Option<rivermark_raft_log::SyncTimes> {
        self.directory.log.as_ref().map(|log| log.counters().sync_times)
    }

    /// Takes a snapshot of each replica of this node, including that of the metadata shard. Returns the number of replicas once
    /// each snapshot covers what its machine had applied when this was called.
    ///
    /// # Errors
    /// A replica is damaged, or has not finished its snapshot within `timeout`.
    pub fn save(&self, timeout: Duration) -> BoxFuture<'_, Result<usize, ReplicaError>> {
        Box::pin(async move {
            if let Some((_, damaged)) = self.hosted.damaged().first_key_value() {
                return Err(damaged.error());
            }
            let replicas = self.hosted.all();
            let saves = replicas.iter().map(|replica| async move {
                let is_removed = || self.view.topology().is_shard_removed(replica.shard());
                replica.save(timeout).await.or_else(|error| if is_removed() { Ok(()) } else { Err(error) })
            });
            futures_util::future::try_join_all(saves).await.map(|saved| saved.len())
        })
    }

    /// Resolves when the node must stop immediately, because its data or the entries that it would apply can no longer
    /// be trusted. The process must exit, and recovers from disk when it restarts.
    pub fn fatal(&self) -> impl Future<Output = FatalError> + Send + 'static {
        let mut fatal = self.lifetime.fatal();
        async move {
            match fatal.wait_for(Option::is_some).await.map(|found| (*found).clone()) {
                Ok(Some(error)) => error,
                // The node was dropped.
                Ok(None) | Err(_) => std::future::pending().await,
            }
        }
    }

    /// Transfers every shard that is led here to a follower that has caught up, and accepts no leadership afterwards.
    /// Returns whether all transfers finished in time.
    pub fn transfer_all_leadership(&self, deadline: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.lifetime.begin_draining();
            transfer_all(&self.hosted, &self.view.peers, Instant::now() + deadline).await
        })
    }
}

/// The part of the API of [`RaftNode`] that tells whether its disk and its shards make progress.
impl RaftNode {
    pub fn disk_monitor(&self) -> &Arc<DiskMonitor> {
        &self.directory.disk
    }

    /// A router has no log.
    pub fn log(&self) -> Option<&RaftLog> {
        self.directory.log.as_ref()
    }

    /// Describes the operation that this node's disk has not completed for seconds, if there is one.
    pub fn disk_stall(&self) -> Option<String> {
        let hangs = self.directory.info.borrow().condition.stalls.disk.current >= STALL_REPORTED_AFTER;
        if hangs { self.directory.disk.oldest().as_ref().map(describe_operation) } else { None }
    }

    /// The shards whose leaders, on any node, have had work and have applied none for seconds.
    pub fn stalled_shards(&self) -> Vec<ShardId> {
        let mut nodes = self.view.peers.conditions();
        nodes.insert(self.node_id(), self.directory.info.borrow().condition.clone());
        let replicas =
            nodes.iter().flat_map(|(node, of)| of.stalls.shards.iter().map(|stall| (*node, stall)));
        let stalled = replicas.filter(|(node, (shard, stall))| {
            stall.current >= STALL_REPORTED_AFTER && self.leader_of(**shard) == Some(*node)
        });
        stalled.map(|(_, (shard, _))| *shard).collect()
    }

    /// Whether this node's replica, or the one that it takes for the leader, says that the shard has had no leader for a while.
    /// [`Self::leader_of`] names the last leader until another is elected.
    pub fn is_leaderless(&self, shard: ShardId) -> bool {
        let is_placed_here = self.view.placement(shard).contains(&self.node_id());
        let peers = self.view.peers.conditions();
        let last_leader = self.leader_of(shard).and_then(|leader| peers.get(&leader));
        (is_placed_here && self.directory.info.borrow().condition.leaderless.contains(&shard))
            || last_leader.is_some_and(|condition| condition.leaderless.contains(&shard))
    }

    /// Returns for how much of the time since its start this node has kept any of its replicas from making progress.
    pub fn stalled_for(&self) -> Duration {
        Duration::from_millis(self.stalled_ms.load(Ordering::Relaxed))
    }
}

/// Builds the node's loops from its components, and starts them.
impl RaftNode {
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
                info: self.directory.info.subscribe(),
            },
        }
    }

    /// Returns `None` on a router, which hosts nothing.
    fn hosting(&self) -> Option<HostingController> {
        let node = self.options.node_id;
        let log = self.directory.log.as_ref()?;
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
            removals: Arc::clone(&self.removals),
            founder: Founder::new(Arc::clone(&self.metadata)),
        })
    }

    fn replica_context(&self, log: &RaftLog) -> ReplicaContext {
        let options = &self.options;
        let snapshots = &self.directory.snapshots;
        let view = Arc::clone(&self.view);
        let leaders = Arc::clone(&self.view.leaders);
        let [placed, moving, versioned] = [(); 3].map(|()| Arc::clone(&view));
        let peers_up = view.peers.up();
        let on_fatal = failures::on_fatal(&self.hosted, &self.lifetime, log, snapshots);
        let stop_node = Arc::clone(&on_fatal);
        ReplicaContext {
            node: options.node_id,
            clocks: Arc::clone(&self.clocks),
            timing: options.timing,
            ticker: self.ticker,
            load: Arc::clone(&self.load),
            log: log.clone(),
            snapshots: snapshots.clone(),
            history: HistoryContext {
                node: Arc::clone(&self.directory.history),
                placement: Arc::new(move |shard| placed.placement(shard)),
                peers_up: Arc::new(move || peers_up.borrow().clone()),
                is_moving_here: Arc::new(move |shard| moving.is_moving_here(shard)),
                move_throttle: Arc::clone(&self.move_throttle),
                may_amend: Arc::new(move || version::check_upgrade_window(&versioned.topology()).is_ok()),
                on_lost: failures::on_history_lost(&self.hosted),
                on_fatal: Arc::new(move |shard, what| {
                    stop_node(FatalError::Replica { shard, source: ReplicaError::Failed(what) })
                }),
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
                lineages: Arc::clone(&self.directory.lineages),
                pin_snapshot: self.directory.history.snapshot_pinner(),
                quorum_evidence: Arc::default(),
                log_end: Default::default(),
                urgent_commit: Default::default(),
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
        let name = self.options.discovery_name.clone();
        self.discovery
            .contacts
            .set_discovery_obstacle(name.as_ref().map(|name| format!("looking up {name}")));
        let mut loops = vec![
            spawn(self.reconciler(watcher, hosting).run(self.ticker)),
            spawn(Arc::clone(&self.discovery).run(self.ticker)),
            spawn(self.balancer().run(self.ticker)),
            spawn(self.catch_up().run()),
            spawn(Arc::new(self.rebuilder()).run(self.ticker, stopping())),
            spawn(rollback_evidence::run(
                Arc::clone(&self.hosted),
                Arc::clone(&self.directory),
                Arc::clone(&self.view),
                self.ticker,
                stopping(),
            )),
            spawn(Arc::clone(&self.removals.verifier.scrubber).run()),
            spawn(audit::run(
                Arc::clone(&self.comparer),
                self.options.protocol_version,
                self.options.compare_every,
                stopping(),
            )),
        ];
        loops.extend(name.map(|name| spawn(discovery::name::run(Arc::clone(&self.discovery), name))));
        if self.options.role == Role::Replica {
            let directory = Arc::clone(&self.directory);
            let view = Arc::clone(&self.view);
            loops.push(spawn(disk_space::reclaim(
                self.options.node_id,
                directory,
                view,
                self.ticker,
                stopping(),
            )));
            loops.push(spawn(self.election_monitor().run()));
            let probing = time::probe_clocks(
                Arc::clone(&self.clocks),
                Arc::clone(&self.hosted),
                Arc::clone(&self.view),
                self.ticker,
                stopping(),
            );
            loops.push(spawn(probing));
        }
        loops
    }

    fn reconciler(&self, watcher: Arc<PeerWatcher>, hosting: Option<HostingController>) -> Reconciler {
        let announcer = Announcer {
            node: self.options.node_id,
            advertised: hosting.as_ref().map(|_| self.options.advertised.clone()),
            zone: self.options.zone.clone(),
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

    fn catch_up(&self) -> catch_up::CatchUp {
        catch_up::CatchUp {
            options: self.options.clone(),
            view: Arc::clone(&self.view),
            metadata: Arc::clone(&self.metadata),
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn balancer(&self) -> LeaderBalancer {
        LeaderBalancer {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            hosted: Arc::clone(&self.hosted),
            info: self.directory.info.subscribe(),
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn election_monitor(&self) -> ElectionMonitor {
        ElectionMonitor {
            node: self.options.node_id,
            ticker: self.ticker,
            timing: self.options.timing,
            hosted: Arc::clone(&self.hosted),
            view: Arc::clone(&self.view),
            peers: Arc::clone(&self.peers),
            clocks: Arc::clone(&self.clocks),
            info: self.directory.info.clone(),
            stalls: StallMonitor {
                tick: std::time::Duration::from_millis(self.options.timing.heartbeat_ms),
                disk: Arc::clone(&self.directory.disk),
                disk_timer: Default::default(),
                view: Arc::clone(&self.view),
                probes: Arc::clone(&self.probes),
                stalled_ms: Arc::clone(&self.stalled_ms),
            },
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
            counters: self.scrub_counters(),
            removals: Arc::clone(&self.removals),
        }
    }
}
