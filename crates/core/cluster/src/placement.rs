//! Plans how replicas should move when nodes join or leave, for an operator to carry out one shard at a time.
//!
//! These are pure functions of the topology. A plan changes nothing by itself. Each of its moves is proposed
//! as a [`Command::SetReplicas`](crate::Command::SetReplicas), and the shard's leader does the rest.

use std::collections::BTreeMap;

use rivermark_types::{NodeId, ShardId};

use crate::topology::{NodeState, Topology};

/// The nodes that should hold a shard's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub shard: ShardId,
    /// Preferred leader first.
    pub replicas: Vec<NodeId>,
}

/// Why there is no plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    #[error("node {0} is not a member of this cluster")]
    NodeUnknown(NodeId),
    #[error("shard {0} does not exist in this cluster")]
    ShardUnknown(ShardId),
    /// There is no node to which the replica could move.
    #[error(
        "no other active node can take over the replica of shard {shard} on node {node}; add a node first"
    )]
    NoEligibleNode {
        shard: ShardId,
        /// The node that holds the replica.
        node: NodeId,
    },
    /// A draining node takes no replicas and no leadership.
    #[error("node {0} is drained or draining: run `rivermark cluster undrain {0}` first")]
    Draining(NodeId),
    #[error("node {0} cannot replace itself: name the old node and the new one")]
    SameNode(NodeId),
    /// Only a node with a replica of the shard can lead it.
    #[error("node {node} has no replica of shard {shard}")]
    NotAReplica {
        shard: ShardId,
        /// The node that should lead the shard.
        node: NodeId,
    },
}

/// Moves every replica off a node. Each one goes to the active node that has the fewest at that point.
///
/// # Errors
/// The node is unknown, or a shard already has a replica on every other active node.
pub fn moves_off(topology: &Topology, node: NodeId) -> Result<Vec<Move>, PlacementError> {
    evacuate(topology, node, None)
}

/// Moves every replica from one node to another. If that one already has a replica of a shard, the replica moves as in
/// [`moves_off`], so that no shard is left with fewer.
///
/// # Errors
/// A node is unknown, both are the same, the second one is draining, or no node can take a replica.
pub fn moves_between(topology: &Topology, from: NodeId, to: NodeId) -> Result<Vec<Move>, PlacementError> {
    topology.node(from).ok_or(PlacementError::NodeUnknown(from))?;
    let target = topology.node(to).ok_or(PlacementError::NodeUnknown(to))?;
    if from == to {
        return Err(PlacementError::SameNode(to));
    }
    if target.state == NodeState::Draining {
        return Err(PlacementError::Draining(to));
    }
    evacuate(topology, from, Some(to))
}

fn evacuate(
    topology: &Topology,
    node: NodeId,
    preferred: Option<NodeId>,
) -> Result<Vec<Move>, PlacementError> {
    topology.node(node).ok_or(PlacementError::NodeUnknown(node))?;
    let mut replica_counts = replica_counts(topology);
    replica_counts.remove(&node);
    let mut moves = Vec::new();
    for shard in topology.shards_on(node) {
        let target = replica_counts
            .iter()
            .filter(|(target, _)| !shard.replicas.contains(target))
            .min_by_key(|(target, count)| (Some(**target) != preferred, **count, **target))
            .map(|(target, _)| *target)
            .ok_or(PlacementError::NoEligibleNode { shard: shard.id, node })?;
        *replica_counts.get_mut(&target).expect("chosen among these") += 1;
        moves.push(Move { shard: shard.id, replicas: replaced(&shard.replicas, node, target) });
    }
    Ok(moves)
}

/// Balances the replicas over the active nodes, with the fewest moves after which the numbers of any two
/// nodes differ by at most one.
pub fn moves_to_balance(topology: &Topology) -> Vec<Move> {
    let mut replica_counts = replica_counts(topology);
    let mut placed: BTreeMap<ShardId, Vec<NodeId>> =
        topology.shards().values().map(|shard| (shard.id, shard.replicas.clone())).collect();
    let mut moves = Vec::new();
    loop {
        let fullest = replica_counts.iter().max_by_key(|(node, count)| (**count, std::cmp::Reverse(**node)));
        let emptiest = replica_counts.iter().min_by_key(|(node, count)| (**count, **node));
        let (Some((&from, &most)), Some((&to, &least))) = (fullest, emptiest) else { return moves };
        let movable = |replicas: &Vec<NodeId>| replicas.contains(&from) && !replicas.contains(&to);
        // Take the last shard first, so that the metadata shard, which every node follows, stays in place if possible.
        let found = placed.iter_mut().rev().find(|(_, replicas)| movable(replicas));
        let Some((&shard, replicas)) = found.filter(|_| most > least + 1) else { return moves };
        *replicas = replaced(replicas, from, to);
        moves.push(Move { shard, replicas: replicas.clone() });
        *replica_counts.get_mut(&from).expect("counted") -= 1;
        *replica_counts.get_mut(&to).expect("counted") += 1;
    }
}

/// Makes a node the preferred leader of a shard. To keep the leaders balanced, the shard's previous preferred
/// leader gets another shard in exchange: one that prefers this node and has a replica on the previous
/// leader, if there is any.
///
/// # Errors
/// The shard or the node is unknown, or the node is draining or has no replica of the shard.
pub fn moves_to_lead(topology: &Topology, shard: ShardId, node: NodeId) -> Result<Vec<Move>, PlacementError> {
    let wanted = topology.shard(shard).ok_or(PlacementError::ShardUnknown(shard))?;
    let known = topology.node(node).ok_or(PlacementError::NodeUnknown(node))?;
    if known.state == NodeState::Draining {
        return Err(PlacementError::Draining(node));
    }
    if !wanted.replicas.contains(&node) {
        return Err(PlacementError::NotAReplica { shard, node });
    }
    let previous = wanted.replicas[0];
    if previous == node {
        return Ok(Vec::new());
    }
    let mut moves = vec![Move { shard, replicas: led_by(&wanted.replicas, node) }];
    let exchange = topology
        .stream_shards()
        .find(|other| other.id != shard && other.replicas[0] == node && other.replicas.contains(&previous));
    if let Some(other) = exchange.filter(|_| shard != ShardId::METADATA) {
        moves.push(Move { shard: other.id, replicas: led_by(&other.replicas, previous) });
    }
    Ok(moves)
}

/// The number of replicas on each active node.
fn replica_counts(topology: &Topology) -> BTreeMap<NodeId, usize> {
    let active = topology.nodes().values().filter(|node| node.state == NodeState::Active);
    active.map(|node| (node.id, topology.shards_on(node.id).count())).collect()
}

fn replaced(replicas: &[NodeId], from: NodeId, to: NodeId) -> Vec<NodeId> {
    replicas.iter().map(|node| if *node == from { to } else { *node }).collect()
}

fn led_by(replicas: &[NodeId], leader: NodeId) -> Vec<NodeId> {
    let others = replicas.iter().copied().filter(|node| *node != leader);
    std::iter::once(leader).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::Bootstrap;
    use crate::{Command, Machine, Node, Outcome};

    fn node(id: u64) -> Node {
        Node {
            id: NodeId::new(id),
            rpc_address: format!("n{id}:1"),
            resp_address: format!("n{id}:2"),
            resp_tls_address: String::new(),
            http_address: format!("n{id}:3"),
            state: NodeState::Active,
        }
    }

    fn cluster(nodes: u64, shards: u32, joined: u64) -> Machine {
        let mut machine = Machine::new();
        let initial_nodes = (1..=nodes).map(node).collect();
        let bootstrap = Bootstrap { cluster_id: 1, nodes: initial_nodes, shards, replication: 3 };
        apply(&mut machine, Command::Bootstrap(bootstrap));
        for id in nodes + 1..=nodes + joined {
            apply(&mut machine, Command::AddNode(node(id)));
        }
        machine
    }

    fn apply(machine: &mut Machine, command: Command) {
        let outcome = machine.apply(&command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{command:?}: {outcome:?}");
    }

    fn execute(machine: &mut Machine, moves: Vec<Move>) {
        for Move { shard, replicas } in moves {
            apply(machine, Command::SetReplicas { shard, replicas });
        }
    }

    fn spread(machine: &Machine) -> (usize, usize) {
        let replica_counts = replica_counts(&machine.topology());
        (*replica_counts.values().min().expect("nodes"), *replica_counts.values().max().expect("nodes"))
    }

    #[test]
    fn a_node_of_three_cannot_be_drained() {
        let machine = cluster(3, 3, 0);
        let refused = moves_off(&machine.topology(), NodeId::new(2));
        assert!(matches!(refused, Err(PlacementError::NoEligibleNode { .. })), "{refused:?}");
        assert_eq!(
            moves_off(&machine.topology(), NodeId::new(9)),
            Err(PlacementError::NodeUnknown(NodeId::new(9)))
        );
    }

    #[test]
    fn a_new_node_takes_over_the_replicas_of_a_lost_one() {
        let mut machine = cluster(3, 3, 1);
        let moves = moves_between(&machine.topology(), NodeId::new(2), NodeId::new(4)).expect("a plan");
        assert_eq!(moves.len(), 4);
        execute(&mut machine, moves);
        apply(&mut machine, Command::RemoveNode(NodeId::new(2)));
        assert_eq!(spread(&machine), (4, 4));
    }

    #[test]
    fn replacing_a_node_leaves_no_shard_with_fewer_replicas() {
        let [two, three, four] = [2, 3, 4].map(NodeId::new);
        let topology = cluster(3, 3, 0).topology();
        let refused = moves_between(&topology, two, three);
        assert!(matches!(refused, Err(PlacementError::NoEligibleNode { .. })), "{refused:?}");
        assert_eq!(moves_between(&topology, two, two), Err(PlacementError::SameNode(two)));

        let topology = cluster(4, 8, 0).topology();
        assert!(topology.shards_on(three).any(|shard| shard.replicas.contains(&four)));
        for Move { replicas, .. } in moves_between(&topology, three, four).expect("a plan") {
            assert!(
                replicas.len() == 3 && replicas.contains(&four) && !replicas.contains(&three),
                "{replicas:?}"
            );
        }
    }

    #[test]
    fn leadership_is_exchanged_with_the_shard_that_preferred_the_node() {
        let mut machine = cluster(3, 3, 0);
        let (first, second) = (ShardId::new(1), ShardId::new(2));
        let old = machine.topology().replicas(first)[0];
        let new = machine.topology().replicas(second)[0];
        let moves = moves_to_lead(&machine.topology(), first, new).expect("a plan");
        execute(&mut machine, moves);
        assert_eq!(machine.topology().replicas(first)[0], new);
        assert_eq!(machine.topology().replicas(second)[0], old);
        assert_eq!(moves_to_lead(&machine.topology(), first, new), Ok(Vec::new()));
    }

    proptest! {
        #[test]
        fn plans_can_be_executed(nodes in 3u64..7, shards in 1u32..40, joined in 0u64..5, gone in 1u64..12) {
            let mut machine = cluster(nodes, shards, joined);
            let moves = moves_to_balance(&machine.topology());
            execute(&mut machine, moves);
            let (least, most) = spread(&machine);
            prop_assert!(most <= least + 1, "{least} to {most}");
            prop_assert!(moves_to_balance(&machine.topology()).is_empty());
            let gone = NodeId::new(1 + gone % (nodes + joined));
            match moves_off(&machine.topology(), gone) {
                Ok(moves) => {
                    execute(&mut machine, moves);
                    apply(&mut machine, Command::RemoveNode(gone));
                }
                Err(error) => prop_assert!(nodes + joined == 3, "{error}"),
            }
        }
    }
}
