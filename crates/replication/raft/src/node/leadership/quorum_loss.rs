//! Diagnoses a leaderless shard: some of its nodes are temporarily down, or a majority of its replicas is permanently
//! lost.
//!
//! In both cases no leader is elected and no data is deleted. But in the second, waiting does not help, and the
//! operator has to know.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use rivermark_cluster::Topology;
use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft::raft_client::RaftClient;
use tonic::Code;

use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::replica::membership::members::is_majority;
use crate::replica::{Replica, convert};

/// How long a node may take to say whether it still has a replica.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Describes the loss if the replicas in `gone` are permanently lost. Returns `None` if the others can still elect a
/// leader.
fn loss(voters: &[BTreeSet<ReplicaId>], gone: &BTreeSet<ReplicaId>) -> Option<String> {
    let left = voters.iter().flatten().filter(|voter| !gone.contains(voter)).copied().collect();
    if is_majority(voters, &left) {
        return None;
    }
    let nodes: Vec<String> = gone.iter().map(|replica| replica.node().to_string()).collect();
    let nodes = nodes.join(", ");
    Some(format!(
        "a majority of its replicas is lost for good, those on nodes {nodes}: it refuses every command"
    ))
}

/// Whether a replica that is missing has been lost. While a shard is created or removed, its replicas come and go one by one.
fn can_lose_replicas(topology: &Topology, shard: ShardId, has_had_leader: bool) -> bool {
    let is_created = has_had_leader || topology.shard(shard).is_some_and(|shard| shard.is_bootstrapped);
    is_created && !topology.is_shard_removed(shard)
}

/// Explains why a shard placed on these nodes is unavailable, as seen from node `own`, which can reach the nodes in
/// `up`.
fn describe_unreachable(own: NodeId, placed: &[NodeId], up: &BTreeSet<NodeId>) -> String {
    let down = placed.iter().filter(|node| **node != own && !up.contains(node));
    let down: Vec<String> = down.map(NodeId::to_string).collect();
    match &down[..] {
        [] => "no leader answered in time".to_owned(),
        [node] => format!("node {node} does not answer node {own}"),
        _ => format!("nodes {} do not answer node {own}", down.join(", ")),
    }
}

/// Returns a human-readable reason why a shard is unavailable, as seen from node `own`.
pub(crate) fn why_leaderless(
    own: NodeId,
    view: &ClusterView,
    hosted: &HostedReplicas,
    shard: ShardId,
) -> String {
    match hosted.get(shard).and_then(|replica| replica.loss()) {
        Some(loss) => format!("{loss}; {}", loss.advice()),
        None => describe_unreachable(own, &view.placement(shard), &view.peers.up().borrow()),
    }
}

/// Asks the nodes of all voters whether they still have these replicas.
pub(crate) async fn check_quorum_loss(replica: Arc<Replica>, view: Arc<ClusterView>) {
    let (members, _) = replica.members();
    let voters: BTreeSet<ReplicaId> = members.voters.iter().flatten().copied().collect();
    let others = voters.into_iter().filter(|voter| *voter != replica.id);
    let probes = others.map(|voter| {
        let replica = &replica;
        async move { is_gone(replica, voter).await.then_some(voter) }
    });
    let gone = join_all(probes).await.into_iter().flatten().collect();
    // The first log entry is the initial membership, which each replica writes by itself.
    let has_had_leader = replica.raft.metrics().borrow_watched().last_log_index > Some(0);
    let found = loss(&members.voters, &gone)
        .filter(|_| can_lose_replicas(&view.topology(), replica.shard, has_had_leader));
    let mut known = replica.lost_majority.lock();
    if let Some(loss) = found.as_ref().filter(|found| known.as_ref() != Some(found)) {
        tracing::error!(shard = %replica.shard(), loss, "the shard has permanently lost its quorum");
    }
    *known = found;
}

async fn is_gone(replica: &Replica, voter: ReplicaId) -> bool {
    // This pre-vote has no side effects.
    let request = VoteRequest::new(replica.raft.metrics().borrow_watched().vote, None);
    let request = convert::vote_request_to_wire(request, replica.network.target(voter));
    let Some(channel) = replica.network.peers.control(voter.node()) else { return false };
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, RaftClient::new(channel).pre_vote(request)).await;
    matches!(answer, Ok(Err(status)) if status.code() == Code::DataLoss)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::{node, topology};

    #[test]
    fn unreachable_nodes_are_named() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<Vec<_>>();
        let describe = |up: &[u64]| {
            describe_unreachable(NodeId::new(1), &nodes(&[1, 2, 3]), &nodes(up).into_iter().collect())
        };
        assert_eq!(describe(&[]), "nodes 2, 3 do not answer node 1");
        assert_eq!(describe(&[3]), "node 2 does not answer node 1");
        assert_eq!(describe(&[2, 3]), "no leader answered in time");
    }

    #[test]
    fn a_shard_that_is_being_created_has_lost_nothing() {
        let topology = topology(7, &[node(1, "a:1")], 1);
        let can_lose =
            |shard, has_had_leader| can_lose_replicas(&topology, ShardId::new(shard), has_had_leader);
        assert!(can_lose(1, false), "the topology knows that it has had a leader");
        assert!(can_lose(2, true) && !can_lose(2, false));
        assert!(!can_lose_replicas(&Topology::default(), ShardId::METADATA, false));
        assert!(can_lose_replicas(&Topology::default(), ShardId::METADATA, true));
    }

    #[test]
    fn a_shard_is_lost_only_with_a_majority() {
        let ids = |ids: &[u64]| ids.iter().copied().map(ReplicaId::from).collect::<BTreeSet<_>>();
        assert_eq!(loss(&[ids(&[1, 2, 3])], &ids(&[2])), None);
        let lost = loss(&[ids(&[1, 2, 3])], &ids(&[2, 3])).expect("two of three");
        assert!(lost.contains("on nodes 2, 3:"), "{lost}");
        assert!(loss(&[ids(&[1, 2, 3]), ids(&[1, 4, 5])], &ids(&[4, 5])).is_some(), "it takes both");
    }
}
