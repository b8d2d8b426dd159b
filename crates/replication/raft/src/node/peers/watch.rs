//! Watches the other nodes. Each streams its topology, the leaders of its shards, and its node info.
//!
//! Every node watches every other one. That is how routers, and nodes without a replica of the metadata shard, learn
//! the topology, how every node finds the leaders of shards that it does not host, and how it knows which nodes are up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_tasks::spawn;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_types::{NodeId, ReplicaId, ShardId, Term};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::sync::MutexGuard;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

use crate::node::bootstrap::discovery::Discovery;
use crate::node::bootstrap::discovery::probe::identity_from_wire;
use crate::node::cluster_view::ClusterView;
use crate::node::leadership::fast_failover::{FastFailover, is_connection_refused};
use crate::node::leadership::leaders::KnownLeader;
use crate::node::peers::node_info::NodeInfo;
use crate::node::peers::source_address::{self, Following};
use crate::transport::Peers;

/// A peer that has just stopped responding is retried immediately and often, to find out whether its process exited or
/// only the connection broke.
const FAST_RETRY_INTERVAL: Duration = Duration::from_millis(5);
const FAST_RETRY_PERIOD: Duration = Duration::from_millis(300);
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(1);

pub(crate) struct PeerWatcher {
    pub(crate) node: NodeId,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) fast_failover: FastFailover,
}

/// One watch task for each peer. The tasks are aborted on drop.
pub(crate) struct PeerWatchTasks {
    watcher: Arc<PeerWatcher>,
    tasks: BTreeMap<NodeId, JoinHandle<()>>,
}

impl PeerWatchTasks {
    pub(crate) fn new(watcher: Arc<PeerWatcher>) -> Self {
        Self { watcher, tasks: BTreeMap::new() }
    }

    /// Starts and stops tasks to match the currently known nodes.
    pub(crate) fn update(&mut self) {
        let watcher = &self.watcher;
        watcher.discovery.update_addresses();
        let mut peers = watcher.peers.nodes();
        peers.retain(|node| *node != watcher.node);
        self.tasks.retain(|node, task| {
            let stays = peers.contains(node);
            if !stays {
                task.abort();
                watcher.view.peers.forget(*node);
            }
            stays
        });
        for peer in peers {
            self.tasks.entry(peer).or_insert_with(|| spawn(Arc::clone(watcher).watch(peer)));
        }
    }
}

impl Drop for PeerWatchTasks {
    fn drop(&mut self) {
        self.tasks.values().for_each(JoinHandle::abort);
    }
}

impl PeerWatcher {
    async fn watch(self: Arc<Self>, peer: NodeId) {
        let mut retry = RETRY_MIN;
        let mut lost_at: Option<Instant> = None;
        // It outlasts the relayed call, which ends as soon as the address allows a direct one.
        let mut following = None;
        loop {
            let ended = self.receive_updates(peer, &mut following).await;
            if let Err(status) = &ended {
                tracing::debug!(%peer, %status, "cannot watch peer");
            }
            if self.view.peers.set_up(peer, false) {
                tracing::info!(%peer, "lost connection to peer");
                self.peers.disconnect_bulk(peer);
                lost_at = Some(Instant::now());
                retry = RETRY_MIN;
            } else {
                following = None;
                if lost_at.is_some() && ended.is_err_and(|status| is_connection_refused(&status)) {
                    lost_at = None;
                    self.fast_failover.on_peer_exit(peer, &self.view.peers.conditions());
                }
            }
            if lost_at.is_some_and(|at| at.elapsed() < FAST_RETRY_PERIOD) {
                tokio::time::sleep(FAST_RETRY_INTERVAL).await;
                continue;
            }
            lost_at = None;
            tokio::time::sleep(retry).await;
            // Without a cluster, every node waits for the others.
            let has_cluster = self.view.topology().cluster_id().is_some();
            retry = if has_cluster { (retry * 2).min(RETRY_MAX) } else { RETRY_MIN };
        }
    }

    /// `following` has the peer's process, to which the address belongs.
    async fn receive_updates(
        &self,
        peer: NodeId,
        following: &mut Option<(u64, Following)>,
    ) -> Result<(), Status> {
        let Some(channel) = self.peers.control(peer) else { return Ok(()) };
        let mut client = RaftClient::new(channel.clone()).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let opened = client.watch_topology(self.discovery.request_to(peer)).await;
        let mut updates = opened.inspect_err(|_| self.discovery.forget_offer(peer))?.into_inner();
        let mut is_refused = false;
        let mut fetched = None;
        let mut leaders = BTreeMap::new();
        while let Some(mut update) = updates.message().await? {
            // The peer does not repeat them, so they are kept until they can be recorded.
            leaders.extend(std::mem::take(&mut update.leaders).into_iter().map(leader_from_wire));
            // After a failover, they must not wait for a topology that the dead node was sending.
            if self.view.peers.is_up(peer) && !is_refused && self.view.has_cluster() && self.is_own(&update) {
                self.view.leaders.record_remote(std::mem::take(&mut leaders).into_iter());
            }
            let (topology, _lock) = self.topology_of(&update, &channel, &mut fetched).await?;
            let identity = identity_from_wire(&update, topology.as_ref());
            if let Some(other) = identity.node.filter(|node| *node != peer) {
                // No node calls a router, so this may be its only way to learn that the nodes have swapped addresses.
                let own = self.view.topology().cluster_id();
                let of_own_cluster = topology.filter(|topology| topology.cluster_id() == own);
                if let Some(topology) = of_own_cluster {
                    self.view.publish(Arc::new(topology));
                }
                self.peers.disconnect(peer);
                return Err(Status::failed_precondition(format!(
                    "the peer's address is in use by node {other}"
                )));
            }
            // The node info is recorded before the topology, because a node that learns of its cluster must not
            // bootstrap another one.
            let info = NodeInfo::from_wire(&update);
            let belongs = self.view.check_cluster_of_peer(info.cluster);
            self.view.peers.record_info(peer, info);
            if let Err(reason) = belongs.and_then(|()| self.view.admit(peer)) {
                if !std::mem::replace(&mut is_refused, true) {
                    tracing::error!(%peer, "rejected peer: {reason}");
                }
                self.view.peers.set_up(peer, false);
                continue;
            }
            // The next attempt decides again.
            if !self.view.has_cluster() && topology.is_some() && !self.discovery.may_join(peer, &identity) {
                return Err(Status::failed_precondition("not joining its cluster yet"));
            }
            if !update.duplicate_at.is_empty() {
                self.discovery.lifetime.fail(self.discovery.duplicate(&update.duplicate_at));
                return Ok(());
            }
            // The epoch is recorded before the peer counts as up. Otherwise a caller could rely on the epoch that the
            // peer had before it restarted.
            let epoch = update
                .announcement
                .map(|of| of.epoch)
                .or(topology.as_ref().map(Topology::epoch))
                .unwrap_or(0);
            if let Some(topology) = topology {
                self.view.publish(Arc::new(topology));
            }
            self.view.peers.record_epoch(peer, epoch);
            self.view.peers.record_process(peer, identity.process);
            if self.view.peers.set_up(peer, true) {
                tracing::info!(%peer, "connected to peer");
                if following.as_ref().is_none_or(|(process, _)| *process != update.process) {
                    let started = source_address::follow_relayed(&self.peers, &update);
                    *following = started.map(|started| (update.process, started));
                }
            }
            // Terms mean nothing until it is known which cluster they are from.
            if self.view.has_cluster() {
                self.view.leaders.record_remote(std::mem::take(&mut leaders).into_iter());
            }
        }
        Ok(())
    }

    fn is_own(&self, update: &wire::TopologyUpdate) -> bool {
        let cluster = NodeInfo::from_wire(update).cluster;
        cluster.is_some() && self.view.check_cluster_of_peer(cluster).is_ok()
    }

    /// The topology that an update has, or that it announces and this node lacks. `fetched` is the fingerprint that was last
    /// fetched on this stream, which this node may not have adopted.
    async fn topology_of(
        &self,
        update: &wire::TopologyUpdate,
        channel: &Channel,
        fetched: &mut Option<u64>,
    ) -> Result<(Option<Topology>, Option<MutexGuard<'_, ()>>), Status> {
        let exchange = &self.view.exchange;
        let Some(announced) = &update.announcement else {
            return Ok((exchange.decode(&update.topology, None), None));
        };
        let is_news = || exchange.is_news(&self.view.topology(), announced);
        if *fetched == Some(announced.fingerprint) || !is_news() {
            return Ok((None, None));
        }
        let lock = exchange.lock().await;
        if !is_news() {
            return Ok((None, None));
        }
        *fetched = Some(announced.fingerprint);
        Ok((exchange.fetch(channel.clone(), &self.view.topology()).await?, lock))
    }
}

fn leader_from_wire(known: wire::ShardLeader) -> (ShardId, KnownLeader) {
    let members = known.members.into_iter().map(ReplicaId::from).collect();
    let term = Term::new(known.term);
    let leader = NodeId::new(known.leader);
    (ShardId::new(known.shard), KnownLeader { term, leader, members })
}
