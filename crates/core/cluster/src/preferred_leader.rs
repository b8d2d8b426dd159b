//! Changes which node a shard prefers as its leader.

use std::collections::BTreeMap;

use rivermark_types::{NodeId, ShardId};

use crate::leaders::leader_targets;
use crate::outcome::Rejection;
use crate::topology::{NodeState, Topology};

/// Returns the new order of replicas for each shard that changes. Balance comes before preferences when leaders are assigned, so
/// the other shards get the preferences of a balanced assignment in which this node leads this shard.
///
/// # Errors
/// The shard or the node is unknown, or the node is draining or has no replica of the shard.
pub fn prefer_leader(
    topology: &Topology,
    shard: ShardId,
    node: NodeId,
) -> Result<Vec<(ShardId, Vec<NodeId>)>, Rejection> {
    let wanted = topology.shard(shard).ok_or(Rejection::ShardUnknown { shard })?;
    let known = topology.node(node).ok_or(Rejection::NodeUnknown { node })?;
    if known.state == NodeState::Draining {
        return Err(Rejection::NodeDraining { node });
    }
    if !wanted.replicas.contains(&node) {
        return Err(Rejection::NotAReplica { shard, node });
    }
    let mut pinned = topology.clone();
    pinned.shards.entry(shard).and_modify(|pinned| pinned.replicas = vec![node]);
    let mut leaders = leader_targets(&pinned, &BTreeMap::new(), &topology.nodes().keys().copied().collect());
    leaders.retain(|(other, leader)| {
        let is_affected = (*other == ShardId::METADATA) == (shard == ShardId::METADATA);
        is_affected && topology.replicas(*other).first() != Some(leader)
    });
    Ok(leaders.into_iter().map(|(shard, leader)| (shard, led_by(topology.replicas(shard), leader))).collect())
}

fn led_by(replicas: &[NodeId], leader: NodeId) -> Vec<NodeId> {
    let others = replicas.iter().copied().filter(|node| *node != leader);
    std::iter::once(leader).chain(others).collect()
}
