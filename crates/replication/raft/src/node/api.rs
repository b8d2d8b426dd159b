//! The API of [`RaftNode`] that the server calls.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rivermark_cluster::{Command, Outcome, Topology};
use rivermark_mux as mux;
use rivermark_raft_log::RaftLog;
use rivermark_store::LostFile;
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;
use tokio::time::{Instant, Interval};

use crate::error::{FatalError, ProposeError, ReplicaError};
use crate::node::RaftNode;
use crate::node::bootstrap::discovery::rules::ClusterConflict;
use crate::node::disk_space::{self, DiskUsage};
use crate::node::leadership::quorum_loss::why_leaderless;
use crate::node::leadership::transfer::transfer_all;
use crate::node::recovery::survivor::Survivor;
use crate::node::repair::comparison::Comparison;
use crate::node::repair::damage::ScrubCounters;
use crate::node::rpc::append_handler::handle_appends;
use crate::node::rpc::heartbeat_handler::HeartbeatHandler;
use crate::node::rpc::replica_lookup::ReplicaLookup;
use crate::node::rpc::service::Service;
use crate::node::session_seed::session_seed;
use crate::replica::Replica;
use crate::replica::history::budget::{DiskPressure, HistoryStats};
use crate::replica::status::ReplicaStatus;
use crate::transport::Peers;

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

    pub fn set_disk_pressure(&self, pressure: DiskPressure) {
        self.directory.history.set_disk_pressure(pressure);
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

    /// If the file system does not answer at once, its part is that of an earlier call.
    pub fn disk_usage(&self) -> BoxFuture<'_, DiskUsage> {
        Box::pin(disk_space::usage(&self.directory))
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
        mux::Routes::default().with(mux::Method::Append, append)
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

    /// The latest version that a node supports, if it is this one or reachable.
    pub fn protocol_version(&self, node: NodeId) -> Option<u32> {
        let of_peer = || self.view.peers.protocol_version(node).filter(|_| self.view.peers.is_up(node));
        (node == self.options.node_id).then_some(self.options.protocol_version).or_else(of_peer)
    }

    /// The processes of release 0.1.0 that follow this node's topology and are not in it.
    pub fn earliest_routers(&self) -> BTreeSet<NodeId> {
        let callers = self.discovery.contacts.callers().into_iter().filter(|caller| caller.process == 0);
        callers.map(|caller| caller.node).filter(|node| self.view.topology().node(*node).is_none()).collect()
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
        self.directory.histories.dropped.lost()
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

    /// While this is set, the leaders on this node wait a moment for fuller batches.
    pub fn set_cpu_starved(&self, is_cpu_starved: bool) {
        self.load.is_cpu_starved.store(is_cpu_starved, Ordering::Relaxed);
    }

    /// Ticks in step with the heartbeats, so that an idle node wakes once for both.
    pub fn ticks(&self, every: Duration) -> Interval {
        self.ticker.ticks(every)
    }

    /// Avoids leadership for the next minute, if other nodes can lead. Returns false if the node was already avoiding
    /// it.
    pub fn avoid_leadership(&self) -> bool {
        self.lifetime.avoid_leadership()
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
