//! Chooses the node that Sentinel clients see as the master.
//!
//! Any node can serve them, but clients listen to several sentinels and close their connections whenever one names
//! another master. So all nodes name the leader of one shard: they agree on it, it belongs to the majority, and it transfers
//! leadership before it stops.

use rivermark_cluster::{Shard, Topology};
use rivermark_types::{NodeId, ShardId};

use crate::cluster_view::{Endpoint, endpoint};
use crate::observation::Observation;
use crate::transport::Transport;

/// The nodes that accept clients with this transport, ordered by id.
pub fn sentinels(topology: &Topology, transport: Transport) -> impl Iterator<Item = Endpoint> {
    topology
        .nodes()
        .values()
        .map(move |node| endpoint(topology, node, transport))
        .filter(|node| node.port != 0)
}

/// Whether this node reaches enough of the others for its view to count.
pub fn has_quorum(topology: &Topology, observation: &Observation) -> bool {
    let reachable = topology.nodes().keys().filter(|node| observation.is_reachable(**node)).count();
    reachable > topology.nodes().len() / 2
        || topology.shard(ShardId::METADATA).is_some_and(|shard| observation.has_quorum(shard))
}

/// The current master, given the `previous` one. A node without a quorum keeps the previous one, so that it does not
/// draw clients away from the majority.
pub fn master(
    topology: &Topology,
    observation: &Observation,
    transport: Transport,
    previous: Option<NodeId>,
) -> Option<Endpoint> {
    let find = |id: Option<NodeId>| sentinels(topology, transport).find(|node| Some(node.node) == id);
    if !has_quorum(topology, observation) {
        return find(previous);
    }
    let leader = shard_of_master(topology).and_then(|shard| observation.leader_of(shard));
    let is_up = |node: &Endpoint| observation.is_reachable(node.node);
    find(leader.or(previous)).filter(is_up).or_else(|| sentinels(topology, transport).find(is_up))
}

/// The only stream shard, whose leader forwards no command, or else the metadata shard.
fn shard_of_master(topology: &Topology) -> Option<&Shard> {
    let mut owners = topology.slot_owners();
    match (owners.next(), owners.next()) {
        (Some(only), None) => Some(only),
        _ => topology.shard(ShardId::METADATA),
    }
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::command::Bootstrap;
    use rivermark_cluster::{Command, Machine};

    use super::*;
    use crate::observation::fixtures::{cluster, cluster_with_tls_at, observe};

    #[test]
    fn the_master_is_the_metadata_leader_or_else_a_node_that_is_up() {
        let topology = cluster(3, 2);
        for (case, leaders, unreachable, previous, expected) in [
            ("the leader", &[(0, 2), (1, 3)][..], &[][..], Some(1), Some(2)),
            ("an election while the master is up", &[], &[], Some(2), Some(2)),
            ("the master has died", &[(0, 1)], &[1], Some(1), Some(2)),
            ("a start during an election", &[], &[], None, Some(1)),
            ("this node is cut off", &[(0, 1)], &[1, 2], Some(1), Some(1)),
            ("it is cut off, and thinks that it leads", &[(0, 3)], &[1, 2], Some(1), Some(1)),
            ("it has always been cut off", &[], &[1, 2], None, None),
        ] {
            let observation = observe(3, leaders, unreachable);
            let chosen = master(&topology, &observation, Transport::Plain, previous.map(NodeId::new));
            assert_eq!(chosen.map(|master| master.node.get()), expected, "{case}");
        }
    }

    #[test]
    fn a_majority_of_the_nodes_names_a_master_without_the_metadata_shard() {
        let topology = cluster(5, 2);
        let down: Vec<u64> =
            topology.replicas(ShardId::METADATA)[..2].iter().map(|node| node.get()).collect();
        let chosen = master(&topology, &observe(5, &[], &down), Transport::Plain, Some(NodeId::new(down[0])));
        assert!(chosen.is_some_and(|master| !down.contains(&master.node.get())));
    }

    #[test]
    fn tls_clients_get_a_tls_port() {
        let topology = cluster_with_tls_at(3, 3, 2);
        let chosen = master(&topology, &observe(1, &[(0, 1)], &[]), Transport::Tls, None).expect("a master");
        assert_eq!((chosen.host.as_str(), chosen.port), ("10.0.0.3", 6380));
        assert_eq!(sentinels(&topology, Transport::Tls).count(), 1);
        assert_eq!(master(&topology, &observe(1, &[(0, 1)], &[3]), Transport::Tls, None), None);
    }

    #[test]
    fn a_single_shard_prefers_the_first_node_and_its_leader_is_the_master() {
        for (shards, version, preferred, expected) in [(1, 10, 1, 3), (1, 9, 2, 3), (2, 10, 2, 2)] {
            let nodes = cluster(3, 1).nodes().values().cloned().collect();
            let bootstrap = Bootstrap { cluster_id: 1, nodes, shards, replication: 3 };
            let mut machine = Machine::new();
            machine.apply(&Command::BootstrapAt { bootstrap, version });
            let topology = machine.topology();
            assert_eq!(topology.replicas(ShardId::new(1))[0], NodeId::new(preferred));
            let chosen = master(&topology, &observe(1, &[(0, 2), (1, 3)], &[]), Transport::Plain, None);
            assert_eq!(
                chosen.expect("a master").node,
                NodeId::new(expected),
                "{shards} shards at version {version}"
            );
        }
    }
}
