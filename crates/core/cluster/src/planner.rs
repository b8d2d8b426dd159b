//! Plans the way from the topology to its goal.
//!
//! [`plan`] is a pure function of the topology and of what the nodes report, and remembers nothing. So any node can take over
//! as the coordinator at any moment, and every node can say what is left.

mod liveness;
mod migrations;
mod placement;
mod schedule;
mod shares;
mod statistics;

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::{NodeId, ShardId};

pub use self::liveness::{Absences, are_too_many_away, review_members};
use self::migrations::Scheduler;
pub use self::placement::Move;
use self::placement::Placement;
pub use self::schedule::{Blocker, INCOMING_MAX};
use self::shares::Transfer;
pub use self::statistics::{NodeStatistics, ShardStatistics, Size, Statistics};
use crate::goal::{Departure, Step};
use crate::slots::SlotRanges;
use crate::topology::{Migration, Shard, Topology};

/// A migration that has not begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMigration {
    pub source: ShardId,
    /// `None` for a shard that has yet to be added.
    pub target: Option<ShardId>,
    pub slots: SlotRanges,
    /// What the slots hold in one replica, if the source's data is spread evenly over its slots.
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// What can be done now.
    pub steps: Vec<Step>,
    /// The nodes that have yet to join. The moves that a new number of nodes calls for are planned once they have.
    pub joins: Vec<NodeId>,
    /// The shards with a move in flight.
    pub moving: Vec<ShardId>,
    /// The moves that have not started, including those in `steps`.
    pub moves: Vec<Move>,
    /// The nodes that have yet to be removed.
    pub removals: Vec<NodeId>,
    /// The migrations that have not begun, including those in `steps`.
    pub migrations: Vec<PlannedMigration>,
    /// The migrations that have begun and not ended.
    pub migrating: Vec<Migration>,
    pub blockers: BTreeSet<Blocker>,
    pub bytes_left: u64,
    /// If nothing blocks, and the network is as fast as the nodes' rate limits.
    pub seconds_left: u64,
}

impl Plan {
    pub fn steps_left(&self) -> usize {
        self.joins.len()
            + self.moving.len()
            + self.moves.len()
            + self.removals.len()
            + self.migrations.len()
            + self.migrating.len()
    }
}

/// Roughly what a migration takes until it has ended.
const MIGRATION_SECONDS: u64 = 1;

/// Plans the steps to the topology's goal. Redundancy is restored first, and nodes leave. Then slots change shards, and then replicas
/// are balanced: in any other order, data would be copied twice. Only a split waits for the moves that make room for it.
pub fn plan(topology: &Topology, statistics: &Statistics) -> Plan {
    let goal = topology.goal();
    let joins: Vec<NodeId> = topology.missing_nodes().collect();
    let mut departures: Vec<(NodeId, Departure)> =
        topology.nodes().keys().filter_map(|node| Some((*node, goal.departure(*node)?))).collect();
    // Dead nodes come first, because any other move of their shards would wait for them.
    departures.sort_by_key(|(node, _)| statistics.is_up(*node));
    let mut blockers: BTreeSet<Blocker> = joins.iter().copied().map(Blocker::NotJoined).collect();
    let mut placement = Placement::new(topology, statistics);
    restore_redundancy(topology, &mut placement, &departures, joins.is_empty(), &mut blockers);
    let (transfers, ready) = shares::transfers(topology);
    let placed = topology.shards().values().filter(|shard| !topology.is_idle(shard)).map(|shard| shard.id);
    let moving: Vec<ShardId> = placed.filter(|shard| statistics.shard(*shard).is_moving()).collect();
    let are_nodes_final = joins.is_empty() && placement.moves.is_empty();
    let mut migrations =
        Scheduler::run(topology, statistics, if are_nodes_final { &transfers[..ready] } else { &[] });
    if are_nodes_final && should_move_first(topology, &transfers, &migrations.blockers) {
        let mut balanced = placement.clone();
        balanced.spread();
        balanced.balance();
        // If no shard fits anywhere, its halves may.
        if !moving.is_empty()
            || !schedule::start(topology, statistics, &balanced.moves, &mut BTreeSet::new()).is_empty()
        {
            placement = balanced;
            migrations = Scheduler::run(topology, statistics, &[]);
        }
    }
    blockers.append(&mut migrations.blockers);
    for (shard, recipient) in &migrations.merges {
        placement.gather(*shard, *recipient);
    }
    let are_slots_final = transfers.is_empty() && topology.migrations().is_empty();
    let isolating = || goal.isolate.iter().filter_map(|slot| topology.shard_of(*slot));
    if goal.rebalance && joins.is_empty() && are_slots_final {
        placement.spread();
        placement.balance();
    } else if are_nodes_final && are_slots_final {
        for shard in isolating() {
            placement.relieve(shard);
        }
    }
    let moves = placement.moves;
    let mut steps = schedule::start(topology, statistics, &moves, &mut blockers);
    steps.append(&mut migrations.steps);
    steps.extend(
        departures
            .iter()
            .filter_map(|(node, departure)| finish_departure(topology, statistics, *node, *departure)),
    );
    let removals =
        departures.iter().filter(|(_, departure)| *departure != Departure::Drain).map(|(node, _)| *node);
    let is_replicated = topology.shards_to_resize().next().is_none() && moving.is_empty();
    if goal.replication.is_some() && is_replicated {
        steps.push(Step::FinishReplication);
    }
    let has_surplus = topology.nodes().keys().any(|node| goal.excludes(*node));
    if are_slots_final && moves.is_empty() && moving.is_empty() {
        steps.extend(goal.isolate.union(&goal.unisolate).copied().map(Step::FinishIsolation));
        if goal.rebalance && joins.is_empty() && !has_surplus {
            steps.push(Step::FinishRebalance);
        }
    }
    let (bytes_left, seconds) = schedule::estimate(statistics, &moves);
    Plan {
        steps,
        joins,
        moving,
        moves,
        removals: removals.collect(),
        seconds_left: seconds
            + MIGRATION_SECONDS * (longest_series(&transfers) + u64::from(!topology.migrations().is_empty())),
        migrations: transfers.into_iter().map(|transfer| describe(topology, statistics, transfer)).collect(),
        migrating: topology.migrations().to_vec(),
        blockers,
        bytes_left,
    }
}

/// Plans the moves after which every shard has the cluster's number of replicas, on nodes that stay and are alive.
fn restore_redundancy(
    topology: &Topology,
    placement: &mut Placement<'_>,
    departures: &[(NodeId, Departure)],
    have_all_joined: bool,
    blockers: &mut BTreeSet<Blocker>,
) {
    let goal = topology.goal();
    let wanted = topology.replication();
    for shard in topology.shards_to_resize() {
        placement.shrink(shard.id, wanted);
    }
    // Without a node that can take them, nothing remains to do until an operator adds one.
    for node in topology.dead_nodes().filter(|node| !goal.departures.contains_key(node)) {
        placement.evacuate(node, Departure::Drain);
    }
    // Replicas that moved before the last node has joined would have to move again.
    for (node, departure) in
        departures.iter().filter(|(node, _)| have_all_joined || goal.departures.contains_key(node))
    {
        blockers
            .extend(placement.evacuate(*node, *departure).map(|shard| Blocker::NoEligibleNode(shard, *node)));
    }
    let count = if have_all_joined { wanted } else { wanted.min(topology.standing_replication()) };
    let stuck: Vec<&Shard> =
        topology.shards_to_resize().filter(|shard| !placement.grow(shard.id, count)).collect();
    blockers.extend(
        stuck.first().filter(|_| goal.replication.is_some()).map(|shard| Blocker::NoNodeToGrow(shard.id)),
    );
}

/// A split needs space on its source's nodes, and new nodes are empty. Shards that are about to merge must stay together.
fn should_move_first(topology: &Topology, transfers: &[Transfer], blockers: &BTreeSet<Blocker>) -> bool {
    let lacks_room = blockers.iter().any(|blocker| matches!(blocker, Blocker::NoRoomToSplit(..)));
    (topology.goal().nodes.is_some() || topology.goal().rebalance && lacks_room)
        && !transfers.is_empty()
        && topology.migrations().is_empty()
        && transfers.iter().all(|transfer| is_split(topology, transfer))
}

fn is_split(topology: &Topology, transfer: &Transfer) -> bool {
    topology.shard(transfer.source).is_some_and(|source| !source.slots.without(&transfer.slots).is_empty())
}

fn finish_departure(
    topology: &Topology,
    statistics: &Statistics,
    node: NodeId,
    departure: Departure,
) -> Option<Step> {
    let is_needed = topology.shards_on(node).next().is_some()
        || topology
            .shards()
            .values()
            .any(|shard| !shard.is_unused() && statistics.shard(shard.id).may_need(node));
    (!is_needed).then_some(if departure == Departure::Drain {
        Step::FinishDrain(node)
    } else {
        Step::Remove(node)
    })
}

/// The most transfers that one shard takes part in, which happen one after another.
fn longest_series(transfers: &[Transfer]) -> u64 {
    let mut counts = BTreeMap::<ShardId, u64>::new();
    for Transfer { source, target, .. } in transfers {
        for shard in [Some(*source), target.shard()].into_iter().flatten() {
            *counts.entry(shard).or_default() += 1;
        }
    }
    counts.into_values().max().unwrap_or(0)
}

fn describe(topology: &Topology, statistics: &Statistics, transfer: Transfer) -> PlannedMigration {
    let Transfer { source, target, slots } = transfer;
    let owned = topology.shard(source).map_or(0, |shard| shard.slots.count()).max(slots.count());
    let bytes = statistics.shard(source).size.part(slots.count(), owned).disk;
    PlannedMigration { source, target: target.shard(), slots, bytes }
}

/// Whether the topology's goal separates slots that share a shard now.
pub fn splits(topology: &Topology) -> bool {
    shares::transfers(topology).0.iter().any(|transfer| is_split(topology, transfer))
}

/// Whether a rebalance would spread some shard better over the zones. The coordinator then starts one.
pub fn can_spread(topology: &Topology) -> bool {
    let unknown = Statistics::default();
    let mut placement = Placement::new(topology, &unknown);
    placement.spread();
    !placement.moves.is_empty()
}
