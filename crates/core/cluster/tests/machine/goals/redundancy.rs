//! The standing goal: a number of live replicas for each shard, on whichever members exist.

use proptest::test_runner::RngSeed;
use rivermark_cluster::command::Recover;
use rivermark_cluster::planner::review_members;
use rivermark_cluster::{ConfiguredGoal, GoalRequest, NodeState, Recovery, Setting};
use rivermark_types::ReplicaId;

use super::*;

const DELAY_MS: u64 = 15 * 60_000;

impl Model {
    fn current(nodes: u64, shards: u32, zones: u64) -> Self {
        Self::at(versions::PROTOCOL_VERSION, nodes, shards, zones)
    }

    /// Takes the steps for nodes that have been down for this long, and returns them.
    fn review(&mut self, down_ms: u64) -> Vec<Step> {
        let topology = self.machine.topology();
        let absences =
            topology.nodes().keys().map(|node| (*node, self.down.contains(node).then_some(down_ms)));
        let steps = review_members(&topology, &absences.collect());
        self.apply(&Command::TakeSteps { epoch: topology.epoch(), steps: steps.clone() });
        steps
    }

    fn members(&self) -> Vec<u64> {
        self.machine.topology().nodes().keys().map(|node| node.get()).collect()
    }

    fn has_live_replicas(&self, count: usize) -> bool {
        self.voters.values().all(|voters| voters.len() == count && voters.is_disjoint(&self.down))
    }

    fn depart(&mut self, node: u64, departure: Departure) {
        self.set(GoalChange::Depart(id(node), departure)).expect("possible");
    }

    fn recover(&mut self, shard: u32, nodes: &[u64], latest: Option<Topology>) {
        let shard = ShardId::new(shard);
        let number = self.machine.topology().next_recovery_number();
        let recovery =
            Recovery { shard, number, survivor: ReplicaId::new(id(nodes[0]), number), ..Recovery::default() };
        let replicas: Vec<NodeId> = nodes.iter().copied().map(id).collect();
        self.voters.insert(shard, [replicas[0]].into());
        self.apply(&Command::Recover(Box::new(Recover { recovery, replicas, latest })));
    }
}

#[test]
fn three_of_six_nodes_die_one_after_another_and_one_returns() {
    let mut model = Model::current(6, 6, 0);
    for dead in 4..=6 {
        model.down.insert(id(dead));
        assert_eq!(model.review(DELAY_MS - 1), []);
        assert_eq!(model.review(DELAY_MS), [Step::MarkDead(id(dead))]);
        model.finish();
        assert!(model.has_live_replicas(3) && model.machine.topology().goal().is_empty());
    }
    model.down.remove(&id(5));
    assert_eq!(model.review(DELAY_MS), [Step::MarkAlive(id(5))]);
    model.finish();
    assert_eq!(model.counts().into_iter().map(|count| count / 5).collect::<Vec<_>>(), [1, 1, 1, 0, 1, 0]);
}

#[test]
fn nothing_is_rebuilt_for_a_third_of_the_nodes_or_without_room_or_when_it_is_off() {
    let mut model = Model::current(6, 6, 0);
    model.down = [id(3), id(6)].into();
    assert_eq!(model.review(u64::MAX), []);

    model.down = [id(6)].into();
    model.disk_limit = 10 * GIB;
    model.bytes = (0..=6).map(|shard| (shard, 9 * GIB)).collect();
    model.review(DELAY_MS);
    assert!(
        model.plan().steps.is_empty() && matches!(model.plan().blockers.first(), Some(Blocker::NoRoom(..)))
    );

    model.disk_limit = u64::MAX;
    model.apply(&Command::SetSettings([(Setting::RebuildAfterSeconds, 0)].into()));
    assert_eq!(model.plan(), Plan::default());
}

#[test]
fn a_dead_node_that_nobody_can_relieve_is_no_goal_until_a_node_is_added() {
    let mut model = Model::current(3, 3, 0);
    model.down.insert(id(2));
    model.review(DELAY_MS);
    assert_eq!(model.plan(), Plan::default());
    model.apply(&Command::AddNode(node(9)));
    model.finish();
    assert!(model.has_live_replicas(3));
}

#[test]
fn replication_changes_with_the_nodes_and_a_cancel_returns_to_the_former() {
    let mut model = Model::current(1, 3, 3);
    assert_eq!(model.set(GoalChange::Replicate(3)), Err(Rejection::ReplicationAboveNodes { nodes: 1 }));
    model.set(GoalChange::Scale(6)).expect("possible");
    model.reach(GoalChange::Replicate(3));
    assert!(model.has_live_replicas(3) && model.is_spread() && model.counts() == [2; 6]);

    model.set(GoalChange::Replicate(5)).expect("possible");
    model.round(|_| true);
    model.reach(GoalChange::Cancel);
    assert!(model.has_live_replicas(3) && model.is_spread());

    model.set(GoalChange::Replicate(1)).expect("possible");
    model.reach(GoalChange::Scale(1));
    assert!(model.has_live_replicas(1) && model.members() == [1]);
}

#[test]
fn nodes_are_replaced_and_added_by_name_while_the_cluster_scales() {
    let mut model = Model::current(3, 3, 0);
    model.down.insert(id(2));
    model.set(GoalChange::Scale(5)).expect("possible");
    for _ in 0..3 {
        model.round(|_| true);
    }
    model.apply(&Command::AddNode(node(9)));
    model.depart(2, Departure::ReplaceWith(id(9)));
    model.finish();
    assert!(model.members() == [1, 3, 4, 5, 9] && model.has_live_replicas(3));

    model.set(GoalChange::Scale(3)).expect("possible");
    model.apply(&Command::SetNodeState { node: id(9), state: NodeState::Active });
    model.finish();
    assert_eq!(model.members(), [1, 3, 4, 9]);
}

#[test]
fn scale_counts_members_and_lets_a_replaced_node_return() {
    let mut model = Model::current(3, 3, 0);
    model.apply(&Command::AddNode(node(4)));
    model.depart(2, Departure::ReplaceWith(id(4)));
    model.reach(GoalChange::Scale(4));
    assert_eq!(model.members(), [1, 3, 4, 5]);
    model.reach(GoalChange::Scale(4));
    assert_eq!((model.members(), model.moves), (vec![1, 3, 4, 5], 0));

    model.set(GoalChange::Scale(4)).expect("possible");
    model.apply(&Command::Join { node: node(2), zone: String::new() });
    model.finish();
    assert_eq!(model.members(), [1, 2, 3, 4]);
}

#[test]
fn replicas_move_before_shards_split_and_splits_share_the_free_space() {
    let mut model = Model::current(3, 3, 0);
    model.set(GoalChange::ScaleWithShards { nodes: 6, shards: 6 }).expect("possible");
    while model.migrations == 0 {
        model.round(|_| true);
    }
    assert!(model.counts().iter().all(|count| *count >= 2), "{:?}", model.counts());

    // The shards take 60 % of each disk, and so does each one 20 % more while it is rewritten.
    let mut model = Model::current(3, 3, 0);
    model.bytes = (1..=3).map(|shard| (shard, 2 * GIB)).collect();
    model.disk_limit = 10 * GIB;
    model.set(GoalChange::Reshard(6)).expect("possible");
    while model.migrations == 0 {
        model.round(|_| true);
    }
    assert_eq!(model.migrations, 1);
    assert!(matches!(model.plan().blockers.first(), Some(Blocker::Rewriting(_))));
}

#[test]
fn a_node_that_more_replicas_will_need_cannot_be_drained() {
    let mut model = Model::current(4, 1, 0);
    model.set(GoalChange::Replicate(4)).expect("possible");
    assert!(model.set(GoalChange::Depart(id(1), Departure::Drain)).is_err());
}

#[test]
fn the_successor_of_a_node_that_was_rebuilt_elsewhere_gets_replicas() {
    let mut model = Model::current(4, 4, 0);
    model.down.insert(id(4));
    model.review(DELAY_MS);
    model.finish();
    model.apply(&Command::AddNode(node(5)));
    model.depart(4, Departure::ReplaceWith(id(5)));
    model.finish();
    assert!(model.voters.values().any(|voters| voters.contains(&id(5))));
}

#[test]
fn a_recovered_shard_admits_no_earlier_replica_and_gets_its_number_back() {
    let mut model = Model::current(5, 2, 0);
    let shard = ShardId::new(2);
    let old = ReplicaId::new(id(4), 0);
    model.down = [id(4), id(5)].into();
    model.recover(2, &[3], None);
    let topology = model.machine.topology();
    assert_eq!(Topology::decode(&topology.encode()).as_ref(), Ok(&*topology));
    assert!(!topology.admits_replica(shard, old) && topology.admits_replica(ShardId::new(1), old));
    assert!(topology.admits_replica(shard, ReplicaId::new(id(4), topology.tag_number(shard, 0xabc_0123))));
    model.finish();
    assert_eq!(model.voters[&shard], [1, 2, 3].map(id).into());
}

#[test]
fn the_metadata_shard_goes_on_from_the_latest_topology_at_an_epoch_that_its_old_voters_cannot_reach() {
    let mut model = Model::current(3, 2, 0);
    let survivor = model.machine.clone();
    model.apply(&Command::AddNode(node(4)));
    let latest = std::mem::replace(&mut model.machine, survivor).topology();
    model.recover(0, &[1], Some((*latest).clone()));
    assert!(model.members() == [1, 2, 3, 4] && model.machine.topology().epoch() > latest.epoch() + 1_000_000);
}

#[test]
fn a_configured_goal_is_adopted_once_and_removes_no_node() {
    let mut model = Model::current(3, 3, 0);
    let adopt = |model: &mut Model, nodes, shards, may_split| {
        let configured = ConfiguredGoal { nodes: Some(nodes), shards: Some(shards), replication: Some(3) };
        let adoption = model.machine.topology().adopt(configured, may_split, Some("a WATCH"));
        for request in &adoption.changes {
            model.apply(&Command::RequestGoal(request.clone()));
        }
        if let Some(record) = adoption.record {
            model.apply(&Command::RecordConfiguredGoal(record));
        }
        (Vec::from_iter(adoption.changes.iter().map(|request| request.change)), adoption.refusals.len())
    };
    assert_eq!(adopt(&mut model, 3, 3, true), (vec![], 0));
    assert_eq!(adopt(&mut model, 5, 5, false), (vec![GoalChange::Scale(5)], 1));
    model.reach(GoalChange::Cancel);
    assert_eq!(adopt(&mut model, 5, 5, true), (vec![GoalChange::Reshard(5)], 0));
    model.reach(GoalChange::Scale(4));
    assert_eq!(adopt(&mut model, 3, 5, true), (vec![], 1));
}

#[test]
fn a_number_of_shards_that_returns_to_the_configuration_is_adopted_again() {
    let mut model = Model::current(3, 3, 0);
    let adopt = |model: &mut Model, nodes, shards| {
        let adoption =
            model.machine.topology().adopt(ConfiguredGoal { nodes, shards, replication: None }, false, None);
        if let Some(record) = adoption.record {
            model.apply(&Command::RecordConfiguredGoal(record));
        }
        Vec::from_iter(adoption.changes.iter().map(|request| request.change))
    };
    assert_eq!(adopt(&mut model, Some(3), Some(3)), []);
    model.reach(GoalChange::Reshard(1));
    // A file is empty for a moment while it is rewritten.
    assert_eq!(adopt(&mut model, None, None), []);
    assert_eq!(adopt(&mut model, Some(3), Some(3)), []);
    assert_eq!(adopt(&mut model, Some(3), None), []);
    assert_eq!(adopt(&mut model, Some(3), Some(3)), [GoalChange::Reshard(3)]);
}

#[test]
fn the_machine_refuses_a_risky_goal_unless_it_is_forced_or_logged_by_an_earlier_release() {
    for (change, reason) in [
        (GoalChange::Replicate(2), "a replication of 2"),
        (GoalChange::Scale(3), "all nodes of zone"),
        (GoalChange::Reshard(8), "a WATCH"),
    ] {
        let apply = |command: Command| {
            let command = Command::decode(&command.encode()).expect("it round-trips");
            let outcome = Model::current(4, 3, 4).machine.apply(&command);
            rivermark_cluster::Outcome::decode(&outcome.encode()).expect("it round-trips").into_result()
        };
        let request = |is_forced| {
            Command::RequestGoal(GoalRequest { change, is_forced, colocation: Some("a WATCH".into()) })
        };
        assert!(apply(request(false)).expect_err(reason).to_string().contains(reason));
        assert!(apply(request(true)).is_ok() && apply(Command::SetGoal(change)).is_ok(), "{change:?}");
    }
}

#[test]
fn a_goal_file_needs_force_for_few_replicas_unless_the_cluster_has_them_already() {
    let mut model = Model::current(3, 3, 0);
    let adopt = |model: &Model, is_forced| {
        let configured = ConfiguredGoal { replication: Some(1), ..ConfiguredGoal::default() };
        let adoption = model.machine.topology().adopt(configured, is_forced, None);
        (adoption.changes.len(), adoption.refusals.len())
    };
    assert_eq!([adopt(&model, false), adopt(&model, true)], [(0, 1), (1, 0)]);
    model.reach(GoalChange::Replicate(1));
    assert_eq!(adopt(&model, false), (0, 0));
}

#[derive(Clone, Debug)]
enum Event {
    Goal(GoalChange),
    Dies(u64),
    AllReturn,
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(62), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_shard_gets_back_to_its_number_of_replicas(
        (nodes, zones, shards) in (1u64..8, 0u64..4, 1u32..6),
        events in prop::collection::vec((prop_oneof![
            4 => goal_change().prop_map(Event::Goal),
            2 => (1u32..6).prop_map(|count| Event::Goal(GoalChange::Replicate(count))),
            1 => (1u32..8).prop_map(|count| Event::Goal(GoalChange::Reshard(count))),
            2 => (1u64..8).prop_map(Event::Dies),
            1 => Just(Event::AllReturn),
        ], prop::collection::vec(any::<u32>(), 0..6)), 1..10),
    ) {
        let mut model = Model::current(nodes, shards, zones);
        for (event, rounds) in events {
            match event {
                Event::Goal(change) => drop(model.set(change)),
                Event::Dies(node) => model.down = [id(node)].into(),
                Event::AllReturn => model.down.clear(),
            }
            model.review(DELAY_MS);
            rounds.into_iter().for_each(|finished| model.round(|shard| finished >> (shard % 32) & 1 == 1));
            let topology = model.machine.topology();
            prop_assert_eq!(Topology::decode(&topology.encode()), Ok((*topology).clone()));
        }
        model.down.clear();
        model.review(0);
        model.finish();
        prop_assert!(model.has_live_replicas(model.machine.topology().replication()), "{:?}", model.voters);
    }
}
