//! A node's view of the cluster's current state, in addition to the topology. These are hints, and may be stale.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_cluster::{Shard, Topology};
use rivermark_types::{NodeId, ShardId};

/// Leaders and reachability as one node sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The observing node.
    pub local: NodeId,
    /// Leaders by shard, as far as known.
    pub leaders: BTreeMap<ShardId, NodeId>,
    /// Nodes that do not respond.
    pub unreachable: BTreeSet<NodeId>,
}

impl Observation {
    /// A shard's leader, if it is known and reachable. The topology may not list it: a replica that is moving away leads until its
    /// successor has caught up.
    pub fn leader_of(&self, shard: &Shard) -> Option<NodeId> {
        self.leaders.get(&shard.id).copied().filter(|leader| self.is_reachable(*leader))
    }

    /// Whether the node is not known to be unreachable.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        !self.unreachable.contains(&node)
    }

    /// Whether enough of the shard's replicas are reachable to have or elect a leader.
    pub fn has_quorum(&self, shard: &Shard) -> bool {
        let reachable = shard.replicas.iter().filter(|node| self.is_reachable(**node)).count();
        reachable > shard.replicas.len() / 2
    }

    /// The node that is advertised to clients for a shard: its leader or, while none is known, a reachable replica,
    /// since any node forwards requests.
    pub fn advertised_node(&self, topology: &Topology, shard: &Shard) -> Option<NodeId> {
        let known = |node: &NodeId| topology.node(*node).is_some();
        let reachable =
            || shard.replicas.iter().copied().find(|node| self.is_reachable(*node) && known(node));
        self.leader_of(shard)
            .filter(known)
            .or_else(reachable)
            .or_else(|| shard.replicas.iter().copied().find(known))
    }
}

#[cfg(test)]
pub(crate) mod fixtures {
    //! A cluster of nodes 1.. at 10.0.0.n:6379, and its leaders.

    use super::*;
    use rivermark_cluster::command::Bootstrap;
    use rivermark_cluster::{Command, Machine, Node, NodeState, Outcome};

    pub(crate) const CLUSTER_ID: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;

    pub(crate) fn node(id: u64) -> Node {
        Node {
            id: NodeId::new(id),
            rpc_address: format!("10.0.0.{id}:16379"),
            resp_address: format!("10.0.0.{id}:6379"),
            resp_tls_address: String::new(),
            http_address: format!("10.0.0.{id}:8379"),
            state: NodeState::Active,
        }
    }

    pub(crate) fn cluster(nodes: u64, shards: u32) -> Topology {
        bootstrapped((1..=nodes).map(node).collect(), shards)
    }

    /// The same, but node `tls` also has the TLS port 6380.
    pub(crate) fn cluster_with_tls_at(tls: u64, nodes: u64, shards: u32) -> Topology {
        let mut nodes: Vec<Node> = (1..=nodes).map(node).collect();
        for node in nodes.iter_mut().filter(|node| node.id.get() == tls) {
            node.resp_tls_address = format!("10.0.0.{tls}:6380");
        }
        bootstrapped(nodes, shards)
    }

    fn bootstrapped(nodes: Vec<Node>, shards: u32) -> Topology {
        let replication = nodes.len().min(3) as u32;
        let mut machine = Machine::new();
        let bootstrap = Bootstrap { cluster_id: CLUSTER_ID, nodes, shards, replication };
        assert_eq!(machine.apply(&Command::Bootstrap(bootstrap)), Outcome::Changed { epoch: 1 });
        (*machine.topology()).clone()
    }

    pub(crate) fn observe(local: u64, leaders: &[(u32, u64)], unreachable: &[u64]) -> Observation {
        Observation {
            local: NodeId::new(local),
            leaders: leaders.iter().map(|(shard, node)| (ShardId::new(*shard), NodeId::new(*node))).collect(),
            unreachable: unreachable.iter().copied().map(NodeId::new).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::fixtures::{cluster, observe};
    use super::*;

    #[test]
    fn the_advertised_node_is_the_leader_or_a_reachable_replica() {
        let topology = cluster(4, 2);
        let shard = topology.shard(ShardId::new(1)).expect("shard 1");
        assert_eq!(shard.replicas, [2, 3, 4].map(NodeId::new));
        let check = |leaders: &[(u32, u64)], unreachable: &[u64], expected: u64| {
            let contact = observe(1, leaders, unreachable).advertised_node(&topology, shard);
            assert_eq!(contact, Some(NodeId::new(expected)), "{leaders:?} {unreachable:?}");
        };
        check(&[(1, 3)], &[], 3);
        check(&[], &[], 2);
        check(&[], &[2], 3);
        check(&[(1, 2)], &[2], 3);
        // The leader's replica is moving away.
        check(&[(1, 1)], &[], 1);
        check(&[(1, 9)], &[], 2);
        check(&[], &[2, 3, 4], 2);
    }

    #[test]
    fn a_quorum_is_more_than_half() {
        let topology = cluster(3, 1);
        let shard = topology.shard(ShardId::new(1)).expect("shard 1");
        for (unreachable, expected) in [(&[][..], true), (&[1], true), (&[1, 2], false), (&[1, 2, 3], false)]
        {
            assert_eq!(observe(1, &[], unreachable).has_quorum(shard), expected, "{unreachable:?}");
        }
    }
}
