//! This node's view of the cluster: the topology, the shard leaders, and the state of the peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_store::ClusterId;
use rivermark_types::{NodeId, ShardId};
use tokio::sync::{SetOnce, watch};

use crate::node::leadership::failures::FailureRecord;
use crate::node::leadership::leaders::Leaders;
use crate::node::peers::node_info::version_too_old_error;
use crate::node::peers::states::PeerStates;
use crate::node::peers::topology_exchange::TopologyExchange;
use crate::replica::convert::low_half;

pub(crate) struct ClusterView {
    /// The low half of the cluster's id, which every message between nodes carries; zero until the cluster is known.
    id: Arc<AtomicU64>,
    /// The cluster of the data directory when the node started.
    home: Option<ClusterId>,
    topology: watch::Sender<Arc<Topology>>,
    /// The greatest epoch of which this node has seen two different topologies.
    disputed_epoch: AtomicU64,
    /// Set once `topology` is at least as new as the cluster's was when this node started.
    caught_up: SetOnce<()>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) peers: PeerStates,
    /// This node's own.
    pub(crate) failures: Mutex<FailureRecord>,
    pub(crate) exchange: TopologyExchange,
}

impl ClusterView {
    /// `home` is the cluster of the data directory. `topology` is the one that the node knew before it was last stopped.
    pub(crate) fn new(own: NodeId, home: Option<ClusterId>, topology: Option<Topology>) -> Self {
        let topology = topology.map(|topology| as_forked(Arc::new(topology), home.map(ClusterId::get)));
        Self {
            home,
            id: Arc::new(AtomicU64::new(home.map_or(0, |home| low_half(home.get())))),
            topology: watch::Sender::new(topology.unwrap_or_default()),
            disputed_epoch: AtomicU64::default(),
            caught_up: SetOnce::new(),
            leaders: Arc::new(Leaders::new(own)),
            peers: PeerStates::default(),
            failures: Mutex::default(),
            exchange: TopologyExchange::default(),
        }
    }

    /// See the field. It is shared with everything that sends messages.
    pub(crate) fn id(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.id)
    }

    /// Must be called when this node takes part in bootstrapping a cluster, before any replica starts.
    pub(crate) fn set_cluster_id(&self, cluster: ClusterId) {
        self.id.store(low_half(cluster.get()), Ordering::Relaxed);
    }

    /// The latest topology; empty, at epoch zero, until one is known.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    pub(crate) fn follow_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.topology.subscribe()
    }

    /// The nodes that the topology places a shard on.
    pub(crate) fn placement(&self, shard: ShardId) -> Vec<NodeId> {
        self.topology.borrow().replicas(shard).to_vec()
    }

    /// Whether this node's replica of a shard takes over from one on another node, which votes until then. A replica that is
    /// rebuilt in its own place does not.
    pub(crate) fn is_moving_here(&self, shard: ShardId) -> bool {
        self.leaders.is_moving_here(shard, self.topology.borrow().replicas(shard))
    }

    /// Checks that a peer has not reported a lower protocol version than the cluster requires.
    pub(crate) fn admit(&self, peer: NodeId) -> Result<(), String> {
        match self.peers.protocol_version(peer) {
            Some(protocol_version) if !self.topology.borrow().admits(protocol_version) => {
                Err(version_too_old_error(peer))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a peer has not reported membership of another cluster. Its terms and leaders would mean nothing
    /// here.
    pub(crate) fn check_cluster_of_peer(&self, reported: Option<u128>) -> Result<(), String> {
        match reported.filter(|reported| self.is_foreign(*reported)) {
            Some(other) => Err(format!("its data directory belongs to another cluster, {other:032x}")),
            None => Ok(()),
        }
    }

    fn is_foreign(&self, cluster: u128) -> bool {
        let own = self.id.load(Ordering::Relaxed);
        own != 0 && own != low_half(cluster)
    }

    /// Whether the node belongs to a cluster, or takes part in bootstrapping one.
    pub(crate) fn has_cluster(&self) -> bool {
        self.id.load(Ordering::Relaxed) != 0
    }

    /// Like [`Self::publish`], for the topology of this node's replica of the metadata shard.
    pub(crate) fn publish_local(&self, topology: Arc<Topology>) {
        let cluster = self.home.map(ClusterId::get).or(self.topology.borrow().cluster_id());
        self.publish(as_forked(topology, cluster));
    }

    /// Adopts a topology if it is newer than the current one and belongs to the same cluster.
    pub(crate) fn publish(&self, topology: Arc<Topology>) {
        let Some(id) = topology.cluster_id() else { return };
        let known = self.topology.borrow().cluster_id();
        // A node that has just started may hear of another cluster before its own. It must not vote there.
        if known.is_some_and(|known| known != id) || self.is_foreign(id) {
            tracing::error!("refused the topology of another cluster: {id:032x}");
            return;
        }
        self.id.store(low_half(id), Ordering::Relaxed);
        self.topology.send_if_modified(|known| {
            // A node of an earlier release forwards topologies without their version.
            let age = |topology: &Topology| (topology.version(), topology.epoch());
            let is_newer = known.cluster_id().is_none() || age(&topology) > age(known);
            if is_newer {
                *known = topology;
            } else if age(&topology) == age(known) && topology != *known {
                self.disputed_epoch.fetch_max(topology.epoch(), Ordering::Relaxed);
            }
            is_newer
        });
    }

    /// Returns an epoch that the metadata shard must have reached, unless a topology from a history that it has lost is in
    /// circulation.
    pub(crate) fn implied_epoch(&self) -> u64 {
        self.topology.borrow().epoch().max(self.disputed_epoch.load(Ordering::Relaxed) + 1)
    }

    /// Whether the topology holds every change that was acknowledged before this node started. Once it does, it always will.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up.initialized()
    }

    pub(crate) async fn caught_up(&self) {
        self.caught_up.wait().await;
    }

    pub(crate) fn set_caught_up(&self) {
        // This fails only if it was set before, and then there is nothing to do.
        let _ = self.caught_up.set(());
    }
}

fn as_forked(topology: Arc<Topology>, cluster: Option<u128>) -> Arc<Topology> {
    cluster.and_then(|cluster| topology.forked_as(cluster)).map_or(topology, Arc::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::{node, topology};

    #[test]
    fn only_newer_topologies_of_the_same_cluster_are_adopted() {
        let view = ClusterView::new(NodeId::new(1), None, None);
        let epoch_after = |reported: Arc<Topology>| {
            view.publish(reported);
            view.topology().epoch()
        };
        let topology = |cluster_id, changes| topology(cluster_id, &[node(1, "a:1")], changes);
        let epochs = [0, 1, 2].map(|changes| topology(7, changes).epoch());
        assert_eq!(epoch_after(Arc::default()), 0);
        assert_eq!(epoch_after(topology(7, 1)), epochs[1]);
        assert_eq!(epoch_after(topology(7, 0)), epochs[1], "an older one");
        assert_eq!(epoch_after(topology(8, 2)), epochs[1], "another cluster");
        assert_eq!(epoch_after(topology(7, 2)), epochs[2]);
        assert_eq!(view.id().load(Ordering::Relaxed), 7);
    }

    #[test]
    fn two_topologies_of_one_epoch_call_for_a_later_one() {
        let view = ClusterView::new(NodeId::new(1), None, None);
        let implied = ["a:1", "a:1", "b:1"].map(|address| {
            view.publish(topology(7, &[node(1, address)], 1));
            view.implied_epoch() - view.topology().epoch()
        });
        assert_eq!(implied, [0, 0, 1]);
    }

    #[test]
    fn a_fork_takes_its_parents_topology_only_from_its_own_replica() {
        let fork = rivermark_cluster::fork_id(7, "staging");
        let view = ClusterView::new(NodeId::new(1), Some(ClusterId::new(fork)), None);
        view.publish(topology(7, &[node(1, "a:1")], 2));
        assert_eq!(view.topology().cluster_id(), None);
        view.publish_local(topology(7, &[node(1, "a:1")], 0));
        assert_eq!(view.topology().cluster_id(), Some(fork));
    }

    #[test]
    fn only_peers_that_name_another_cluster_are_refused() {
        let view = ClusterView::new(NodeId::new(1), None, None);
        assert!(view.check_cluster_of_peer(Some(8)).is_ok(), "it knows no cluster yet");
        view.set_cluster_id(ClusterId::new(7));
        let accepted = [Some(7), None, Some(8)].map(|reported| view.check_cluster_of_peer(reported).is_ok());
        assert_eq!(accepted, [true, true, false]);
    }

    #[test]
    fn a_node_refuses_other_clusters_before_it_hears_of_its_own() {
        let view = ClusterView::new(NodeId::new(1), Some(ClusterId::new(7)), None);
        view.publish(topology(8, &[node(1, "a:1")], 2));
        assert_eq!((view.topology().cluster_id(), view.id().load(Ordering::Relaxed)), (None, 7));
        view.publish(topology(7, &[node(1, "a:1")], 0));
        assert_eq!(view.topology().cluster_id(), Some(7));
    }
}
