//! Tests the planner against a model of a cluster, in which moves take any number of rounds.

mod redundancy;

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rivermark_cluster::planner::{
    Blocker, INCOMING_MAX, NodeStatistics, Plan, ShardStatistics, Size, Statistics, can_spread, plan, splits,
};
use rivermark_cluster::preview::{Action, preview};
use rivermark_cluster::{
    Command, Departure, GoalChange, Machine, MigrationPhase, Outcome, Rejection, Step, Topology, invariants,
    versions,
};
use rivermark_types::limits::NODES_MAX;
use rivermark_types::room::Room;
use rivermark_types::{NodeId, ShardId, Slot};

use crate::strategies::{goal_change, machine, node, raise_version};

const GIB: u64 = 1 << 30;

struct Model {
    machine: Machine,
    /// Node n is in zone n modulo this. Zero is no zones.
    zones: u64,
    voters: BTreeMap<ShardId, BTreeSet<NodeId>>,
    down: BTreeSet<NodeId>,
    /// The move off a dead node does not wait for another one, and may outlast the absence.
    has_had_absences: bool,
    bytes: BTreeMap<u32, u64>,
    disk_limit: u64,
    snapshot_room: u64,
    /// How much of each shard's bytes is its log.
    log_bytes: u64,
    moves: usize,
    migrations: usize,
    rounds: usize,
}

fn id(node: u64) -> NodeId {
    NodeId::new(node)
}

impl Model {
    /// A cluster of release 0.3.0.
    fn new(nodes: u64, shards: u32, zones: u64) -> Self {
        Self::at(versions::RESHARDING, nodes, shards, zones)
    }

    fn at(version: u32, nodes: u64, shards: u32, zones: u64) -> Self {
        let mut machine = machine(nodes, shards, nodes.min(3) as u32);
        machine.apply(&raise_version(version, nodes));
        let topology = machine.topology();
        let voters = topology
            .shards()
            .values()
            .map(|shard| (shard.id, shard.replicas.iter().copied().collect()))
            .collect();
        let mut model = Self {
            machine,
            zones,
            voters,
            down: Default::default(),
            has_had_absences: false,
            bytes: Default::default(),
            disk_limit: u64::MAX,
            snapshot_room: u64::MAX,
            log_bytes: 0,
            moves: 0,
            migrations: 0,
            rounds: 0,
        };
        for node in 1..=nodes {
            model.apply(&Command::SetZone { node: id(node), zone: model.zone(node) });
        }
        model
    }

    fn zone(&self, node: u64) -> String {
        node.checked_rem(self.zones).map_or_else(String::new, |zone| format!("zone-{zone}"))
    }

    fn apply(&mut self, command: &Command) {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command));
        let outcome = self.machine.apply(command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{command:?}: {outcome:?}");
    }

    fn set(&mut self, change: GoalChange) -> Result<(), Rejection> {
        self.machine.apply(&Command::SetGoal(change)).into_result().map(drop)
    }

    fn statistics(&self) -> Statistics {
        let topology = self.machine.topology();
        let of_node = NodeStatistics {
            used: Size::default(),
            limit: Size { disk: self.disk_limit, ..Size::UNLIMITED },
            room: Room {
                limit: Some(self.disk_limit),
                planned_snapshot_max: self.snapshot_room,
                ..Room::UNLIMITED
            },
            bytes_per_second: Some(GIB),
        };
        let shards = self.voters.iter().map(|(shard, voters)| {
            let placed: BTreeSet<NodeId> = topology.replicas(*shard).iter().copied().collect();
            let bytes = self.bytes.get(&shard.get()).copied().unwrap_or(0);
            let statistics = ShardStatistics {
                is_time_ahead: false,
                snapshot: bytes.saturating_sub(self.log_bytes),
                log: self.log_bytes,
                size: Size { stored: bytes, memory: 0, disk: bytes },
                has_leader: voters.difference(&self.down).count() * 2 > voters.len(),
                is_settled: placed == *voters,
                incoming: placed.difference(voters).map(|node| (*node, bytes)).collect(),
                outgoing: Some(voters - &placed),
                purged_attach: topology.slot_epoch(*shard),
                leaderless_ms: 0,
            };
            (*shard, statistics)
        });
        let up = topology.nodes().keys().filter(|node| !self.down.contains(node));
        Statistics { nodes: up.map(|node| (*node, of_node)).collect(), shards: shards.collect() }
    }

    fn plan(&self) -> Plan {
        plan(&self.machine.topology(), &self.statistics())
    }

    /// A round of the coordinator, after which the moves of the shards that `finishes` selects end.
    fn round(&mut self, finishes: impl Fn(u32) -> bool) {
        let topology = self.machine.topology();
        let steps = self.plan().steps;
        for step in &steps {
            match step {
                Step::Move { .. } => self.moves += 1,
                Step::Remove(node) | Step::FinishDrain(node) => {
                    assert!(
                        self.voters.values().all(|voters| !voters.contains(node)),
                        "node {node} still votes"
                    );
                }
                Step::BeginMigration { source, target, .. } => {
                    assert_eq!(self.voters[source], self.voters[target]);
                    self.migrations += 1;
                }
                _ => {}
            }
        }
        self.apply(&Command::TakeSteps { epoch: topology.epoch(), steps });
        self.drive(&finishes);
        let statistics = self.statistics();
        let topology = self.machine.topology();
        self.has_had_absences |= !self.down.is_empty();
        // The two shards of a migration leave a dead node together, which counts as one move.
        let paired = if self.has_had_absences { INCOMING_MAX } else { 0 };
        for node in topology.nodes().keys() {
            let incoming = statistics.shards.values().filter(|shard| shard.incoming.contains_key(node));
            assert!(
                incoming.count() <= INCOMING_MAX + paired.max(topology.migrations().len()),
                "node {node} receives too many replicas"
            );
        }
        assert!(self.has_had_absences || statistics.shards.values().all(|shard| shard.incoming.len() <= 1));
        for (shard, voters) in self.voters.iter_mut().filter(|(shard, _)| finishes(shard.get())) {
            if statistics.shards[shard].incoming.keys().all(|node| !self.down.contains(node)) {
                *voters = topology.replicas(*shard).iter().copied().collect();
            }
        }
        for missing in topology.missing_nodes().filter(|node| finishes(node.get() as u32)) {
            self.apply(&Command::Join { node: node(missing.get()), zone: self.zone(missing.get()) });
        }
        self.rounds += 1;
    }

    /// Takes the selected shards and their migrations one step further.
    fn drive(&mut self, finishes: &impl Fn(u32) -> bool) {
        let topology = self.machine.topology();
        invariants::check(&topology).expect("every step keeps the invariants");
        for migration in topology.migrations() {
            match (migration.phase, finishes(migration.source.get()), finishes(migration.target.get())) {
                (MigrationPhase::Fencing, true, true) => self.apply(&Command::CommitMigration(migration.id)),
                (MigrationPhase::Fencing, false, true) => self.apply(&Command::AbortMigration(migration.id)),
                (MigrationPhase::Committed, true, _) => self.apply(&Command::SwitchSlots(migration.id)),
                _ => {}
            }
        }
        for shard in topology.shards().values() {
            self.voters.entry(shard.id).or_insert_with(|| shard.replicas.iter().copied().collect());
            if finishes(shard.id.get()) && shard.is_retired() && topology.migration_of(shard.id).is_none() {
                self.apply(&Command::RemoveShard(shard.id));
            } else if finishes(shard.id.get()) && !shard.is_bootstrapped {
                self.apply(&Command::MarkBootstrapped([shard.id].into()));
            }
        }
        let topology = self.machine.topology();
        self.voters.retain(|shard, _| topology.shard(*shard).is_some());
    }

    /// The numbers of slots of the shards that are not isolated.
    fn shares(&self) -> Vec<usize> {
        let topology = self.machine.topology();
        let shared = topology
            .slot_owners()
            .filter(|shard| !topology.isolated_slots().iter().any(|slot| shard.slots.contains(*slot)));
        shared.map(|shard| shard.slots.count()).collect()
    }

    fn assert_equal_shares(&self, count: u32) {
        let shares = self.shares();
        let total: usize = shares.iter().sum();
        assert_eq!(shares.len(), count as usize);
        assert!(
            shares.iter().all(|share| (share * shares.len()).abs_diff(total) * 10 <= total),
            "{shares:?}"
        );
    }

    fn reach(&mut self, change: GoalChange) {
        self.set(change).expect("the goal is possible");
        self.moves = 0;
        self.migrations = 0;
        self.rounds = 0;
        self.finish();
    }

    fn finish(&mut self) {
        while self.machine.topology().needs_coordinator() || self.plan().steps_left() > 0 {
            assert!(self.rounds < 2000, "{:?}", self.plan());
            self.round(|_| true);
        }
    }

    fn counts(&self) -> Vec<usize> {
        let topology = self.machine.topology();
        topology.active_nodes().map(|node| topology.shards_on(node).count()).collect()
    }

    fn is_spread(&self) -> bool {
        let zones = |voters: &BTreeSet<NodeId>| {
            voters.iter().map(|node| self.zone(node.get())).collect::<BTreeSet<_>>()
        };
        self.voters.values().all(|voters| zones(voters).len() == 3)
    }
}

#[test]
fn scaling_copies_no_replica_twice_and_keeps_every_receiver_busy() {
    for (zones, shards, nodes) in [(0, 63, 12), (3, 63, 12), (3, 511, 48)] {
        let mut model = Model::new(3, shards, zones);
        model.reach(GoalChange::Scale(nodes));
        let share = (shards as usize + 1) * 3 / nodes as usize;
        let new = nodes as usize - 3;
        assert_eq!((model.counts(), model.moves), (vec![share; nodes as usize], share * new));
        assert!(model.rounds <= share / INCOMING_MAX + 6, "{} rounds", model.rounds);
        assert!(zones == 0 || model.is_spread());
        model.reach(GoalChange::Scale(3));
        assert_eq!((model.machine.topology().nodes().len(), model.moves), (3, share * new));
        model.reach(GoalChange::Scale(6));
        assert_eq!(model.counts(), [shards.div_ceil(2) as usize; 6], "removed ids return");
    }
}

#[test]
fn an_only_shard_stays_where_it_is_when_nodes_are_added() {
    for bytes in [0, 10 * GIB] {
        let mut model = Model::new(3, 1, 0);
        model.bytes = [(1, bytes)].into();
        model.reach(GoalChange::Scale(6));
        assert_eq!((model.machine.topology().nodes().len(), model.moves), (6, 0));
    }
}

#[test]
fn zones_come_before_balance() {
    let mut model = Model::new(12, 64, 0);
    for node in 1..=12u64 {
        assert!(!can_spread(&model.machine.topology()), "node {node} has no zone yet");
        model.apply(&Command::SetZone { node: id(node), zone: format!("zone-{}", (node - 1) / 4) });
    }
    assert!(can_spread(&model.machine.topology()));
    model.reach(GoalChange::Rebalance);
    let zones = |voters: &BTreeSet<NodeId>| {
        voters.iter().map(|node| (node.get() - 1) / 4).collect::<BTreeSet<_>>().len()
    };
    assert!(model.voters.values().all(|voters| zones(voters) == 3));
    assert!(model.counts().iter().all(|count| (16..=17).contains(count)), "{:?}", model.counts());

    let mut model = Model::new(3, 7, 3);
    model.reach(GoalChange::Scale(4));
    assert_eq!(model.counts(), [4, 8, 8, 4]);
}

#[test]
fn bytes_come_before_counts() {
    let mut model = Model::new(3, 8, 0);
    model.bytes = [(1, 10 * GIB), (2, 10 * GIB)].into();
    model.reach(GoalChange::Scale(6));
    assert!(model.voters[&ShardId::new(1)].is_disjoint(&model.voters[&ShardId::new(2)]));
    assert!(model.counts().iter().all(|count| (4..=5).contains(count)), "{:?}", model.counts());
}

#[test]
fn a_plan_says_what_is_left_and_what_blocks_it() {
    let mut model = Model::new(3, 1, 0);
    model.bytes = [(1, 8 * GIB + 1)].into();
    model.disk_limit = 10 * GIB;
    model.apply(&Command::AddNode(node(4)));
    model.set(GoalChange::Depart(id(2), Departure::Remove)).expect("node 4 can take over");
    let plan = model.plan();
    assert_eq!((plan.steps_left(), plan.bytes_left, plan.seconds_left), (3, 8 * GIB + 1, 9));
    assert_eq!((plan.steps.len(), plan.blockers), (1, [Blocker::NoRoom(id(4), "disk")].into()));
    model.bytes.insert(1, 8 * GIB);
    assert_eq!(model.plan().steps.len(), 2);
    for (down, blocker) in [(&[4][..], Blocker::Unreachable(id(4))), (&[3], Blocker::Unreachable(id(3)))] {
        model.down = down.iter().copied().map(id).collect();
        assert_eq!((model.plan().steps, model.plan().blockers), (Vec::new(), [blocker].into()));
    }
    model.down = [id(2), id(3)].into();
    assert!(model.plan().blockers.contains(&Blocker::NoLeader(ShardId::new(1))));
}

#[test]
fn a_node_that_dies_while_it_receives_replicas_can_be_removed() {
    let mut model = Model::new(3, 8, 0);
    model.set(GoalChange::Scale(5)).expect("possible");
    model.round(|_| true);
    model.round(|_| false);
    model.down.insert(id(5));
    for _ in 0..10 {
        model.round(|_| true);
    }
    assert_eq!(model.plan().blockers, [Blocker::Unreachable(id(5))].into());
    let removal = GoalChange::Depart(id(5), Departure::Remove);
    assert_eq!(model.set(removal), Err(Rejection::ConflictsWithGoal { node: id(5) }));
    model.reach(GoalChange::Scale(4));
    assert_eq!(model.counts().len(), 4);
}

#[test]
fn a_cluster_shrinks_whichever_of_the_surplus_nodes_is_dead() {
    for dead in 4..=6 {
        let mut model = Model::new(6, 6, 0);
        model.down.insert(id(dead));
        model.reach(GoalChange::Scale(3));
        assert_eq!(model.counts(), [7, 7, 7]);
    }
}

#[test]
fn a_working_replica_waits_for_its_zone_and_a_dead_one_does_not() {
    let mut model = Model::new(6, 5, 3);
    model.down.insert(id(4));
    model.set(GoalChange::Depart(id(1), Departure::Remove)).expect("possible");
    assert_eq!(
        (model.plan().steps, model.plan().blockers),
        (Vec::new(), [Blocker::Unreachable(id(4))].into())
    );
    model.down.insert(id(1));
    model.finish();
    assert!(!model.is_spread() && can_spread(&model.machine.topology()));
}

#[test]
fn goals_that_cannot_be_reached_are_refused() {
    let mut model = Model::new(3, 3, 0);
    let depart = |node, departure| GoalChange::Depart(id(node), departure);
    for (change, rejection) in [
        (depart(2, Departure::Drain), Rejection::NoEligibleNode { shard: ShardId::METADATA, node: id(2) }),
        (depart(9, Departure::Remove), Rejection::NodeUnknown { node: id(9) }),
        (depart(2, Departure::ReplaceWith(id(2))), Rejection::SameNode { node: id(2) }),
        (GoalChange::Scale(2), Rejection::TooFewNodes { replicas: 3 }),
        (GoalChange::Scale(NODES_MAX as u64 + 1), Rejection::NodeCount),
    ] {
        assert_eq!(model.set(change), Err(rejection));
    }
    assert_eq!(model.set(GoalChange::Scale(NODES_MAX as u64)), Ok(()));
}

#[test]
fn only_nodes_of_the_goal_join_and_stale_steps_change_nothing() {
    let mut model = Model::new(3, 3, 0);
    let join = |model: &mut Model, id| {
        model.machine.apply(&Command::Join { node: node(id), zone: String::new() }).into_result()
    };
    assert!(join(&mut model, 4).is_err());
    model.set(GoalChange::Scale(4)).expect("possible");
    assert!(join(&mut model, 5).is_err() && join(&mut model, 4).is_ok());
    let stale = Command::TakeSteps { epoch: model.machine.topology().epoch(), steps: model.plan().steps };
    model.set(GoalChange::Depart(id(2), Departure::Drain)).expect("possible");
    model.set(GoalChange::Cancel).expect("possible");
    assert_eq!(model.machine.apply(&stale), Outcome::Rejected(Rejection::TopologyChanged));
    let topology = model.machine.topology();
    assert_eq!((topology.active_nodes().count(), topology.cancelled_at()), (4, topology.epoch()));
}

#[test]
fn shards_on_the_same_nodes_split_and_merge_without_copying() {
    let mut model = Model::new(3, 3, 0);
    for (count, does_split, migrations_max, rounds_max) in
        [(8, true, 7, 20), (8, false, 0, 1), (2, false, 6, 14), (1, false, 1, 5)]
    {
        let wanted = model.machine.topology().with_goal(GoalChange::Reshard(count)).expect("possible");
        let actions = preview(&wanted, &model.statistics()).actions;
        model.reach(GoalChange::Reshard(count));
        model.assert_equal_shares(count);
        assert_eq!((splits(&wanted), model.moves), (does_split, 0), "{count} shards");
        assert!(
            model.migrations <= migrations_max && model.rounds <= rounds_max,
            "{count}: {} {}",
            model.migrations,
            model.rounds
        );
        assert_eq!(
            actions.iter().filter(|action| matches!(action, Action::Migrate { .. })).count(),
            model.migrations
        );
    }
}

#[test]
fn the_greatest_number_of_shards_is_reached_and_left() {
    let mut model = Model::new(3, 256, 0);
    for count in [1024, 512] {
        model.reach(GoalChange::Reshard(count));
        model.assert_equal_shares(count);
        assert!(model.migrations <= 768, "{}", model.migrations);
    }
    assert_eq!(model.set(GoalChange::Reshard(1025)), Err(Rejection::ShardCount));
    assert_eq!(model.set(GoalChange::Reshard(0)), Err(Rejection::ShardCount));
}

#[test]
fn an_isolated_slot_goes_to_idle_nodes_and_is_neither_counted_nor_touched() {
    let mut model = Model::new(3, 3, 0);
    let slot = Slot::of(b"hot");
    for id in 4..=6 {
        model.apply(&Command::AddNode(node(id)));
    }
    model.reach(GoalChange::Isolate(slot));
    let shard = model.machine.topology().shard_of(slot).expect("it has an owner");
    assert_eq!(model.voters[&shard], [4, 5, 6].map(id).into());
    model.reach(GoalChange::Reshard(2));
    model.assert_equal_shares(2);
    assert_eq!(model.machine.topology().shard(shard).map(|shard| shard.slots.clone()), Some(slot.into()));
    model.reach(GoalChange::Unisolate(slot));
    assert_eq!((model.shares().len(), model.shares().iter().sum::<usize>()), (2, 16384));
}

#[test]
fn a_slot_is_isolated_again_while_a_cancelled_undo_merges_it() {
    let mut model = Model::new(3, 2, 0);
    let slot = Slot::of(b"hot");
    model.reach(GoalChange::Isolate(slot));
    model.set(GoalChange::Unisolate(slot)).expect("possible");
    model.round(|_| false);
    assert_eq!(model.machine.topology().migrations().len(), 1);
    model.set(GoalChange::Cancel).expect("possible");
    model.reach(GoalChange::Isolate(slot));
    assert!(model.machine.topology().isolated_slots().contains(&slot));
    model.assert_equal_shares(2);
}

#[test]
fn a_split_behind_an_undo_counts_before_it_can_begin() {
    let mut model = Model::new(3, 2, 0);
    let slot = Slot::of(b"hot");
    model.reach(GoalChange::Isolate(slot));
    model.set(GoalChange::Unisolate(slot)).expect("possible");
    assert!(!splits(&model.machine.topology()));
    model.set(GoalChange::Reshard(4)).expect("possible");
    assert!(splits(&model.machine.topology()));
    assert_eq!((model.plan().steps_left(), model.plan().steps.len()), (3, 1));
}

#[test]
fn a_merge_waits_until_the_disk_has_room_for_the_merged_snapshot() {
    let mut model = Model::new(3, 2, 0);
    model.drive(&|_| true);
    model.bytes = [(1, GIB), (2, 2 * GIB)].into();
    model.snapshot_room = 3 * GIB - (5 << 20);
    model.set(GoalChange::Reshard(1)).expect("possible");
    let plan = model.plan();
    assert_eq!(plan.steps, []);
    let blockers = Vec::from_iter(plan.blockers);
    assert!(matches!(blockers[..], [Blocker::NoRoomToMerge(_, _, 5)]), "{blockers:?}");
    model.snapshot_room = 3 * GIB;
    assert_eq!((model.plan().steps.len(), model.plan().blockers.len()), (1, 0));
}

#[test]
fn a_split_waits_for_its_nodes_and_for_disk_space_and_survives_the_replacement_of_a_node() {
    let mut model = Model::new(3, 1, 0);
    model.set(GoalChange::Reshard(2)).expect("possible");
    model.bytes = [(1, 9 * GIB)].into();
    model.disk_limit = 10 * GIB;
    assert_eq!(
        (model.plan().steps, model.plan().blockers),
        (Vec::new(), [Blocker::NoRoomToSplit(ShardId::new(1), id(2))].into())
    );
    model.bytes = [(1, 5 * GIB)].into();
    model.log_bytes = 3 * GIB;
    assert_eq!(model.plan().blockers, [].into(), "the log is not copied");
    model.disk_limit = u64::MAX;
    model.down = [id(3)].into();
    assert_eq!(
        (model.plan().steps, model.plan().blockers),
        (Vec::new(), [Blocker::Unreachable(id(3))].into())
    );
    model.down.clear();
    while model.machine.topology().migrations().is_empty() {
        model.round(|_| true);
    }
    model.down.insert(id(3));
    model.apply(&Command::AddNode(node(4)));
    model.reach(GoalChange::Depart(id(3), Departure::ReplaceWith(id(4))));
    model.assert_equal_shares(2);
}

#[test]
fn a_shard_does_not_give_its_surplus_away_one_slot_at_a_time() {
    let mut model = Model::new(5, 9, 3);
    let interrupted: [(GoalChange, &[u32]); 3] = [
        (GoalChange::ScaleWithShards { nodes: 8, shards: 9 }, &[3424896, 1472247976, 1109404832, 0]),
        (
            GoalChange::ScaleWithShards { nodes: 7, shards: 13 },
            &[
                241322498, 890882216, 97492992, 1002009600, 821444608, 188621864, 1728631936, 2696768162,
                340433194, 266496, 0, 567290580, 0, 560800000, 456242496, 18432, 0,
            ],
        ),
        (GoalChange::Reshard(9), &[1834331280, 743076160]),
    ];
    for (change, rounds) in interrupted {
        model.set(change).expect("possible");
        for finished in rounds {
            model.round(|shard| (finished | finished >> 1) >> (shard % 31) & 1 == 1);
        }
    }
    model.finish();
    model.reach(GoalChange::Reshard(12));
    model.assert_equal_shares(12);
    assert!(model.migrations <= 2 * (9 + 12), "{}", model.migrations);
}

fn resharding_change() -> impl Strategy<Value = GoalChange> {
    let slot =
        || prop::sample::select(vec![0, 1, 5461, 16383]).prop_map(|slot| Slot::new(slot).expect("a slot"));
    prop_oneof![
        3 => (1u32..14).prop_map(GoalChange::Reshard),
        1 => (3u64..9, 1u32..14).prop_map(|(nodes, shards)| GoalChange::ScaleWithShards { nodes, shards }),
        1 => slot().prop_map(GoalChange::Isolate),
        1 => slot().prop_map(GoalChange::Unisolate),
        2 => goal_change(),
    ]
}

proptest! {
    #[test]
    fn shards_get_equal_shares_from_any_interrupted_state(
        (nodes, zones, shards, last) in (3u64..9, 0u64..5, 1u32..10, 1u32..14),
        changes in prop::collection::vec((resharding_change(), prop::collection::vec(any::<u32>(), 0..25)), 1..6),
    ) {
        let mut model = Model::new(nodes, shards, zones);
        for (change, rounds) in changes {
            let _ = model.set(change);
            rounds.into_iter().for_each(|finished| model.round(|shard| (finished | finished >> 1) >> (shard % 31) & 1 == 1));
            let topology = model.machine.topology();
            prop_assert_eq!(Topology::decode(&topology.encode()), Ok((*topology).clone()));
            prop_assert_eq!(Machine::restore(&model.machine.snapshot()).map(|restored| restored.digest()), Ok(model.machine.digest()));
        }
        model.finish();
        model.reach(GoalChange::Reshard(last));
        model.assert_equal_shares(last);
        prop_assert!(model.migrations <= 4 * (14 + 14), "{}", model.migrations);
        prop_assert!(!can_spread(&model.machine.topology()));
        model.reach(GoalChange::Reshard(last));
        prop_assert_eq!((model.migrations, model.moves), (0, 0));
    }

    #[test]
    fn goals_are_reached_however_they_interrupt_each_other(
        (nodes, zones) in (3u64..7, 0u64..5),
        gibibytes in prop::collection::vec(prop_oneof![3 => Just(0u64), 1 => 0u64..20], 1..20),
        changes in prop::collection::vec((goal_change(), prop::collection::vec(any::<u32>(), 0..6)), 1..8),
    ) {
        let mut model = Model::new(nodes, gibibytes.len() as u32, zones);
        model.bytes = (1..).zip(gibibytes.iter().map(|count| count * GIB)).collect();
        for (change, rounds) in changes {
            let _ = model.set(change);
            rounds.into_iter().for_each(|finished| model.round(|shard| finished >> shard & 1 == 1));
        }
        model.finish();
        model.reach(GoalChange::Rebalance);
        prop_assert!(!can_spread(&model.machine.topology()));
        // An only shard is not moved for balance.
        if zones == 0 && model.machine.topology().slot_owners().count() > 1 && gibibytes.iter().all(|count| *count == 0) {
            let counts = model.counts();
            prop_assert!(counts.iter().max() <= counts.iter().min().map(|least| least + 1).as_ref(), "{:?}", counts);
        }
        model.reach(GoalChange::Rebalance);
        prop_assert_eq!(model.moves, 0);
    }
}
