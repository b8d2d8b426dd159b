//! Follows the other nodes. Each of them streams the topology that it knows, who leads its shards, and news of itself.
//!
//! Every node follows every other one. That is how routers, and nodes without a replica of the metadata shard, learn the
//! topology, how every node finds the leaders of shards that it does not host, and how it knows which nodes are up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Node, Topology};
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_types::{NodeId, ReplicaId, ShardId, Term};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::node::cluster_view::ClusterView;
use crate::node::leaders::KnownLeader;
use crate::node::node_news::NodeNews;
use crate::node::options::InitialCluster;
use crate::node::succession::{Succession, is_refusal};
use crate::runtime::spawn;
use crate::transport::Peers;

/// A node that has just stopped answering is tried again at once and often, to find out whether it has ended or only the
/// connection broke.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
const LOOK_FOR: Duration = Duration::from_millis(300);
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Follower {
    pub(crate) node: NodeId,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) succession: Succession,
}

/// The tasks that follow peers, one for each. They end when this is dropped.
pub(crate) struct Followed {
    follower: Arc<Follower>,
    tasks: BTreeMap<NodeId, JoinHandle<()>>,
}

impl Followed {
    pub(crate) fn new(follower: Arc<Follower>) -> Self {
        Self { follower, tasks: BTreeMap::new() }
    }

    /// Follows exactly the nodes that are known at present.
    pub(crate) fn update(&mut self) {
        let follower = &self.follower;
        follower.update_addresses();
        let mut peers = follower.peers.nodes();
        peers.retain(|node| *node != follower.node);
        self.tasks.retain(|node, task| {
            let stays = peers.contains(node);
            if !stays {
                task.abort();
                follower.view.peers.set_up(*node, false);
            }
            stays
        });
        for peer in peers {
            self.tasks.entry(peer).or_insert_with(|| spawn(Arc::clone(follower).follow(peer)));
        }
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.tasks.values().for_each(JoinHandle::abort);
    }
}

/// Returns the nodes to talk to. A node that is not in the topology is not a member yet, or is a router. The nodes named in its
/// options may then know more than it does.
fn reachable<'a>(own: NodeId, topology: &'a Topology, named: &'a [Node]) -> Vec<&'a Node> {
    let is_member = topology.cluster_id().is_some() && topology.node(own).is_some();
    let named = named.iter().filter(|node| !is_member && topology.node(node.id).is_none());
    topology.nodes().values().chain(named).collect()
}

impl Follower {
    pub(crate) fn update_addresses(&self) {
        let topology = self.view.topology();
        self.peers.update(reachable(self.node, &topology, &self.initial.nodes).into_iter());
    }

    async fn follow(self: Arc<Self>, peer: NodeId) {
        let mut retry = RETRY_MIN;
        let mut lost_at: Option<Instant> = None;
        loop {
            let ended = self.listen(peer).await;
            if let Err(status) = &ended {
                tracing::debug!(%peer, %status, "not following");
            }
            if self.view.peers.set_up(peer, false) {
                tracing::info!(%peer, "lost sight of the node");
                self.peers.give_up_bulk(peer);
                lost_at = Some(Instant::now());
                retry = RETRY_MIN;
            } else if lost_at.is_some() && ended.is_err_and(|status| is_refusal(&status)) {
                lost_at = None;
                self.succession.succeed(peer);
            }
            if lost_at.is_some_and(|at| at.elapsed() < LOOK_FOR) {
                tokio::time::sleep(LOOK_INTERVAL).await;
                continue;
            }
            lost_at = None;
            tokio::time::sleep(retry).await;
            // Without a cluster, every node waits for the others.
            let has_cluster = self.view.topology().cluster_id().is_some();
            retry = if has_cluster { (retry * 2).min(RETRY_MAX) } else { RETRY_MIN };
        }
    }

    async fn listen(&self, peer: NodeId) -> Result<(), tonic::Status> {
        let Some(channel) = self.peers.control(peer) else { return Ok(()) };
        let request = wire::WatchTopologyRequest { from_node: self.node.get(), ..Default::default() };
        let mut client = RaftClient::new(channel).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let mut updates = client.watch_topology(request).await?.into_inner();
        let mut is_refused = false;
        while let Some(update) = updates.message().await? {
            // The news come before the topology, because a node that hears of its cluster must not found another one.
            let news = NodeNews::from_wire(&update);
            let belongs = self.view.check_cluster_of_peer(news.cluster);
            self.view.peers.hear_news(peer, news);
            if let Err(reason) = belongs.and_then(|()| self.view.admit(peer)) {
                if !std::mem::replace(&mut is_refused, true) {
                    tracing::error!(%peer, "refused the node: {reason}");
                }
                self.view.peers.set_up(peer, false);
                continue;
            }
            let epoch = take_topology(&self.view, peer, &update.topology);
            // The epoch is recorded before the peer counts as up. Otherwise somebody could rely on what the peer knew before it
            // restarted.
            self.view.peers.hear_epoch(peer, epoch);
            if self.view.peers.set_up(peer, true) {
                tracing::info!(%peer, "following the node");
            }
            self.view.leaders.heard(update.leaders.into_iter().map(leader_from_wire));
        }
        Ok(())
    }
}

fn leader_from_wire(known: wire::ShardLeader) -> (ShardId, KnownLeader) {
    let members = known.members.into_iter().map(ReplicaId::from).collect();
    let (term, leader) = (Term::new(known.term), NodeId::new(known.leader));
    (ShardId::new(known.shard), KnownLeader { term, leader, members })
}

/// Takes over the topology that a peer told. Returns its epoch, or zero if there was none.
fn take_topology(view: &ClusterView, peer: NodeId, encoded: &[u8]) -> u64 {
    if encoded.is_empty() {
        return 0;
    }
    match Topology::decode(encoded) {
        Ok(topology) => {
            let epoch = topology.epoch();
            view.publish(Arc::new(topology));
            epoch
        }
        Err(error) => {
            tracing::warn!(%peer, %error, "topology not understood");
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::{node, topology};

    #[test]
    fn only_a_node_that_is_not_a_member_talks_to_nodes_outside_the_topology() {
        let cluster = topology(7, &[node(1, "new:1"), node(2, "new:2")], 0);
        let named = [node(1, "old:1"), node(3, "old:3")];
        for (case, own, topology, expected) in [
            ("a member", 1, &*cluster, &["new:1", "new:2"][..]),
            ("a node that is about to join", 3, &*cluster, &["new:1", "new:2", "old:3"]),
            ("no topology is known yet", 1, &Topology::default(), &["old:1", "old:3"]),
        ] {
            let found = reachable(NodeId::new(own), topology, &named);
            let found: Vec<&str> = found.iter().map(|node| node.rpc_address.as_str()).collect();
            assert_eq!(found, expected, "{case}");
        }
    }
}
