//! Makes topologies for the tests of this directory.

use std::sync::Arc;

use rivermark_cluster::command::Bootstrap;
use rivermark_cluster::{Command, Machine, Node, NodeState, Outcome, Topology};
use rivermark_types::{NodeId, ShardId};

pub(crate) fn node(id: u64, address: &str) -> Node {
    Node {
        id: NodeId::new(id),
        rpc_address: address.to_owned(),
        resp_address: address.to_owned(),
        resp_tls_address: String::new(),
        http_address: String::new(),
        state: NodeState::Active,
    }
}

/// Returns the topology of a cluster with these nodes after some changes to it.
pub(crate) fn topology(cluster_id: u128, nodes: &[Node], changes: u32) -> Arc<Topology> {
    let bootstrap = Bootstrap { cluster_id, nodes: nodes.to_vec(), shards: 9, replication: 1 };
    let found = |shard| Command::MarkBootstrapped([ShardId::new(shard)].into());
    let mut machine = Machine::new();
    for command in std::iter::once(Command::Bootstrap(bootstrap)).chain((1..=changes).map(found)) {
        let outcome = machine.apply(&command);
        assert!(matches!(outcome, Outcome::Changed { .. }), "{command:?}: {outcome:?}");
    }
    machine.topology()
}
