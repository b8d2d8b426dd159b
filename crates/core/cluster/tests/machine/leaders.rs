//! Leader targets are balanced, use preferred leaders where that does not upset the balance, and are stable and optimal.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rivermark_cluster::{Command, NodeState, Step, Topology, leader_targets};
use rivermark_types::{NodeId, ShardId, versions};

use crate::strategies::{machine, raise_version};

type Leaders = BTreeMap<ShardId, NodeId>;

fn leaders(raw: &[(u32, u64)]) -> Leaders {
    raw.iter().map(|(shard, node)| (ShardId::new(*shard), NodeId::new(*node))).collect()
}

fn healthy(raw: &[u64]) -> BTreeSet<NodeId> {
    raw.iter().copied().map(NodeId::new).collect()
}

fn targets(topology: &Topology, current: &[(u32, u64)], up: &[u64]) -> Vec<(u32, u64)> {
    let moves = leader_targets(topology, &leaders(current), &healthy(up));
    moves.into_iter().map(|(shard, node)| (shard.get(), node.get())).collect()
}

#[test]
fn preferred_leaders_lead_when_all_is_well() {
    let topology = machine(3, 3, 3).topology();
    assert_eq!(targets(&topology, &[], &[1, 2, 3]), [(0, 1), (1, 2), (2, 3), (3, 1)]);
    assert_eq!(targets(&topology, &[(0, 1), (1, 2), (2, 3), (3, 1)], &[1, 2, 3]), []);
    assert_eq!(targets(&topology, &[(0, 1), (1, 1), (2, 3), (3, 1)], &[1, 2, 3]), [(1, 2)]);
    assert_eq!(targets(&topology, &[(0, 1), (1, 3), (2, 2), (3, 1)], &[1, 2, 3]), [(1, 2), (2, 3)]);
}

#[test]
fn the_others_take_over_evenly() {
    // There are six shards. Node 1 is preferred by shards 3 and 6, node 2 by 1 and 4, and node 3 by 2 and 5.
    let topology = machine(3, 6, 3).topology();
    let all = [(0, 1), (1, 2), (2, 3), (3, 1), (4, 2), (5, 3), (6, 1)];
    assert_eq!(targets(&topology, &all, &[1, 2, 3]), []);
    let moves = targets(&topology, &all, &[1, 2]);
    assert_eq!(moves.iter().map(|(shard, _)| *shard).collect::<Vec<_>>(), [2, 5]);
    assert_eq!(moves.iter().map(|(_, node)| *node).collect::<BTreeSet<_>>(), BTreeSet::from([1, 2]));
    // An election gave both shards to node 1, so one of them moves on.
    let after = [(0, 1), (1, 2), (2, 1), (3, 1), (4, 2), (5, 1), (6, 1)];
    assert_eq!(targets(&topology, &after, &[1, 2]).len(), 1);
}

#[test]
fn shards_without_a_healthy_replica_get_no_target() {
    let topology = machine(3, 3, 1).topology();
    assert_eq!(targets(&topology, &[(1, 2)], &[1]), [(0, 1), (3, 1)]);
    assert_eq!(targets(&topology, &[(1, 2)], &[]), []);
    assert_eq!(targets(&Topology::default(), &[], &[1]), []);
}

#[test]
fn shards_without_slots_do_not_count() {
    let mut machine = machine(3, 2, 3);
    machine.apply(&raise_version(versions::RESHARDING, 3));
    let add =
        |shard| Step::AddShard { shard: ShardId::new(shard), replicas: [2, 3, 1].map(NodeId::new).into() };
    machine.apply(&Command::TakeSteps { epoch: machine.topology().epoch(), steps: vec![add(3), add(4)] });
    assert_eq!(machine.topology().stream_shards().count(), 4);
    let current = [(0, 1), (1, 3), (2, 3), (3, 2), (4, 2)];
    assert_eq!(targets(&machine.topology(), &current, &[1, 2, 3]), [(1, 2)]);
}

#[test]
fn draining_nodes_lead_only_as_a_last_resort() {
    let mut machine = machine(3, 3, 2);
    machine.apply(&Command::SetNodeState { node: NodeId::new(2), state: NodeState::Draining });
    let topology = machine.topology();
    assert_eq!(topology.replicas(ShardId::new(1)), [2, 3].map(NodeId::new));
    let current = [(0, 1), (1, 2), (2, 3), (3, 1)];
    assert_eq!(targets(&topology, &current, &[1, 2, 3]), [(1, 3)]);
    assert_eq!(targets(&topology, &current, &[1, 2]), [(2, 1)]);
}

/// The sum of the squared loads, and the number of shards not led by their eligible preferred leader.
fn cost(topology: &Topology, up: &BTreeSet<NodeId>, leaders: &Leaders) -> (usize, usize) {
    let mut loads: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut not_preferred = 0;
    for shard in topology.stream_shards() {
        let Some(leader) = leaders.get(&shard.id) else { continue };
        *loads.entry(*leader).or_default() += 1;
        not_preferred += usize::from(up.contains(&shard.replicas[0]) && shard.replicas[0] != *leader);
    }
    (loads.values().map(|load| load * load).sum(), not_preferred)
}

/// The lowest cost of any assignment, found by trying all of them.
fn least_cost(topology: &Topology, up: &BTreeSet<NodeId>) -> (usize, usize) {
    let mut assignments = vec![Leaders::new()];
    for shard in topology.stream_shards() {
        let choices: Vec<NodeId> = shard.replicas.iter().filter(|node| up.contains(node)).copied().collect();
        if choices.is_empty() {
            continue;
        }
        assignments = assignments
            .iter()
            .flat_map(|leaders| {
                choices.iter().map(|node| {
                    let mut more = leaders.clone();
                    more.insert(shard.id, *node);
                    more
                })
            })
            .collect();
    }
    assignments.iter().map(|leaders| cost(topology, up, leaders)).min().expect("at least the empty one")
}

/// Up to `shards` shards with replicas anywhere on five nodes, their current leaders, and the healthy nodes.
fn cluster_state(shards: usize) -> impl Strategy<Value = (Topology, Leaders, BTreeSet<NodeId>)> {
    let replicas = Just((1u64..=5).collect::<Vec<_>>()).prop_shuffle().prop_flat_map(|nodes| {
        (1usize..=3)
            .prop_map(move |count| nodes[..count].iter().copied().map(NodeId::new).collect::<Vec<_>>())
    });
    let shard = (replicas, prop::option::weighted(0.8, any::<prop::sample::Index>()));
    let up = prop::collection::btree_set((1u64..=5).prop_map(NodeId::new), 0..=5);
    (prop::collection::vec(shard, 1..=shards), up).prop_map(|(shards, up)| {
        let mut machine = machine(5, shards.len() as u32, 1);
        let mut current = Leaders::new();
        for (number, (replicas, leader)) in (1u32..).zip(shards) {
            let shard = ShardId::new(number);
            if let Some(leader) = leader {
                current.insert(shard, *leader.get(&replicas));
            }
            machine.apply(&Command::SetReplicas { shard, replicas }).into_result().expect("good replicas");
        }
        ((*machine.topology()).clone(), current, up)
    })
}

fn apply_targets(topology: &Topology, current: &Leaders, up: &BTreeSet<NodeId>) -> Leaders {
    let mut after = current.clone();
    for (shard, node) in leader_targets(topology, current, up) {
        assert_ne!(current.get(&shard), Some(&node), "a move is needed");
        assert!(up.contains(&node) && topology.replicas(shard).contains(&node), "its target can lead");
        after.insert(shard, node);
    }
    after
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn targets_are_stable_once_reached((topology, current, up) in cluster_state(40)) {
        let after = apply_targets(&topology, &current, &up);
        prop_assert_eq!(leader_targets(&topology, &after, &up), vec![]);
    }

    #[test]
    fn targets_are_optimal((topology, current, up) in cluster_state(6)) {
        let mut after = apply_targets(&topology, &current, &up);
        after.retain(|shard, _| topology.replicas(*shard).iter().any(|node| up.contains(node)));
        prop_assert_eq!(cost(&topology, &up, &after), least_cost(&topology, &up));
    }

    #[test]
    fn with_all_replicas_everywhere_loads_differ_by_one_at_most(
        nodes in 1u64..=7,
        shards in 1u32..60,
        down in prop::collection::btree_set(1u64..=7, 0..6),
    ) {
        let topology = machine(nodes, shards, nodes as u32).topology();
        let up: BTreeSet<NodeId> = (1..=nodes).filter(|node| !down.contains(node)).map(NodeId::new).collect();
        let after = apply_targets(&topology, &Leaders::new(), &up);
        let led = |node: &NodeId| {
            after.iter().filter(|(shard, leader)| **shard != ShardId::METADATA && *leader == node).count()
        };
        let loads: Vec<usize> = up.iter().map(led).collect();
        if let (Some(least), Some(most)) = (loads.iter().min(), loads.iter().max()) {
            prop_assert!(most - least <= 1, "{:?}", loads);
        }
    }
}

#[test]
fn a_large_cluster_is_balanced_quickly() {
    let topology = machine(64, 512, 3).topology();
    let up: BTreeSet<NodeId> = (1..=64).filter(|node| node % 8 != 0).map(NodeId::new).collect();
    let first: Leaders = topology
        .stream_shards()
        .filter_map(|shard| {
            shard.replicas.iter().rfind(|node| up.contains(node)).map(|node| (shard.id, *node))
        })
        .collect();
    let after = apply_targets(&topology, &first, &up);
    assert_eq!(leader_targets(&topology, &after, &up), []);
}

#[test]
fn a_preferred_leader_is_exchanged_with_the_shard_that_preferred_the_node() {
    let topology = machine(3, 3, 3).topology();
    let changes =
        |shard, node| rivermark_cluster::prefer_leader(&topology, ShardId::new(shard), NodeId::new(node));
    let order = |shard, nodes: [u64; 3]| (ShardId::new(shard), nodes.map(NodeId::new).to_vec());
    assert_eq!(changes(1, 3), Ok(vec![order(1, [3, 2, 1]), order(2, [2, 3, 1])]));
    assert_eq!(changes(1, 2), Ok(Vec::new()));
}

#[test]
fn a_preferred_leader_leads_even_if_all_shards_preferred_one_node() {
    let nodes = [1, 2, 3].map(NodeId::new);
    for (shard, node) in (1..=4).map(ShardId::new).flat_map(|shard| nodes.map(|node| (shard, node))) {
        let mut machine = machine(3, 4, 3);
        for shard in (1..=4).map(ShardId::new) {
            machine.apply(&Command::SetReplicas { shard, replicas: nodes.to_vec() });
        }
        for (shard, replicas) in
            rivermark_cluster::prefer_leader(&machine.topology(), shard, node).expect("a replica")
        {
            machine.apply(&Command::SetReplicas { shard, replicas });
        }
        let targets = leader_targets(&machine.topology(), &BTreeMap::new(), &nodes.into());
        assert!(targets.contains(&(shard, node)), "shard {shard}, node {node}: {targets:?}");
    }
}
