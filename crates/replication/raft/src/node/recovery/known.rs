//! Keeps an operator's program away from the nodes that have missed a recovery.
//!
//! Old voters that reach only each other still have a majority, and serve the state from before the recovery. A program may reach both
//! them and the survivor. It would then back up that state, or make changes that are lost once those nodes are fenced.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_cluster::Topology;
use rivermark_types::{NodeId, ShardId};

/// The recoveries in the newest topology that a program has seen, and the nodes that know of them.
#[derive(Debug, Default)]
pub(crate) struct KnownRecoveries {
    epoch: u64,
    /// The first term after each shard's latest recovery.
    terms: BTreeMap<ShardId, u64>,
    informed: BTreeSet<NodeId>,
}

impl KnownRecoveries {
    pub fn note(&mut self, topology: &Topology) {
        if topology.epoch() <= self.epoch {
            return;
        }
        self.epoch = topology.epoch();
        let terms = terms_of(topology);
        if terms != self.terms {
            self.terms = terms;
            self.informed.clear();
        }
    }

    /// Notes the topology with which a node has responded.
    pub fn note_response(&mut self, node: NodeId, topology: &Topology) {
        self.note(topology);
        if terms_of(topology) == self.terms {
            self.informed.insert(node);
        } else {
            self.informed.remove(&node);
        }
    }

    /// Whether a node is known to have missed no recovery.
    pub fn is_informed(&self, node: NodeId) -> bool {
        self.terms.is_empty() || self.informed.contains(&node)
    }
}

fn terms_of(topology: &Topology) -> BTreeMap<ShardId, u64> {
    topology.recoveries().map(|recovery| (recovery.shard, recovery.term)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rivermark_cluster::command::{Bootstrap, Recover};
    use rivermark_cluster::{Command, Machine, Recovery};
    use rivermark_types::ReplicaId;

    use super::*;
    use crate::node::tests::node;

    const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];

    /// The topology after so many recoveries of shard 1 from node 1.
    fn recovered(times: u64) -> Arc<Topology> {
        let nodes = vec![node(1, "a:1"), node(2, "b:1"), node(3, "c:1")];
        let mut machine = Machine::new();
        let shard = ShardId::new(1);
        let mut apply = |command| machine.apply(&command).into_result().expect("accepted");
        apply(Command::Bootstrap(Bootstrap { cluster_id: 7, nodes, shards: 1, replication: 3 }));
        apply(Command::MarkBootstrapped([shard].into()));
        apply(Command::RaiseVersion {
            version: rivermark_types::versions::PROTOCOL_VERSION,
            supported_by: NODES.into(),
        });
        for number in 1..=times {
            let survivor = ReplicaId::new(NODES[0], number);
            let recovery = Recovery { shard, number, survivor, term: number << 20, ..Recovery::default() };
            apply(Command::Recover(Box::new(Recover { recovery, replicas: vec![NODES[0]], latest: None })));
        }
        machine.topology()
    }

    fn informed(known: &KnownRecoveries) -> [bool; 3] {
        NODES.map(|node| known.is_informed(node))
    }

    #[test]
    fn without_a_recovery_no_node_has_to_be_asked() {
        let mut known = KnownRecoveries::default();
        known.note_response(NODES[0], &recovered(0));
        assert_eq!(informed(&known), [true; 3]);
    }

    #[test]
    fn a_node_must_have_shown_the_latest_recovery_in_whatever_order_the_nodes_respond() {
        for order in [[0, 1], [1, 0]] {
            let mut known = KnownRecoveries::default();
            for index in order {
                known.note_response(NODES[index], &[recovered(1), recovered(0)][index]);
            }
            assert_eq!(informed(&known), [true, false, false]);
            known.note_response(NODES[1], &recovered(1));
            assert_eq!(informed(&known), [true, true, false]);
            known.note(&recovered(2));
            known.note_response(NODES[2], &recovered(1));
            assert_eq!(informed(&known), [false; 3]);
        }
    }

    #[test]
    fn a_node_that_has_forgotten_a_recovery_is_no_longer_informed() {
        let mut known = KnownRecoveries::default();
        known.note_response(NODES[0], &recovered(1));
        known.note_response(NODES[0], &recovered(0));
        assert!(!known.is_informed(NODES[0]));
    }
}
