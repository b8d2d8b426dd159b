//! Plans the way from the topology to its goal.
//!
//! [`plan`] is a pure function of the topology and of what the nodes report, and remembers nothing. So any node can take over
//! as the coordinator at any moment, and every node can say what is left.

mod placement;
mod schedule;
mod statistics;

use std::collections::BTreeSet;

use rivermark_types::{NodeId, ShardId};

pub use self::placement::Move;
use self::placement::Placement;
pub use self::schedule::{Blocker, INCOMING_MAX};
pub use self::statistics::{FILL_PERCENT_MAX, NodeStatistics, ShardStatistics, Size, Statistics};
use crate::goal::{Departure, Step};
use crate::topology::Topology;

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
    pub blockers: BTreeSet<Blocker>,
    pub bytes_left: u64,
    /// If nothing blocks, and the network is as fast as the nodes' rate limits.
    pub seconds_left: u64,
}

impl Plan {
    pub fn steps_left(&self) -> usize {
        self.joins.len() + self.moving.len() + self.moves.len() + self.removals.len()
    }
}

/// Plans the steps to the topology's goal.
pub fn plan(topology: &Topology, statistics: &Statistics) -> Plan {
    let goal = topology.goal();
    let joins: Vec<NodeId> = topology.missing_nodes().collect();
    let mut departures: Vec<(NodeId, Departure)> =
        topology.nodes().keys().filter_map(|node| Some((*node, goal.departure(*node)?))).collect();
    // Dead nodes come first, because any other move of their shards would wait for them.
    departures.sort_by_key(|(node, _)| statistics.is_up(*node));
    let mut blockers: BTreeSet<Blocker> = joins.iter().copied().map(Blocker::NotJoined).collect();
    let mut placement = Placement::new(topology, statistics);
    // Replicas that moved before the last node has joined would have to move again.
    for (node, departure) in
        departures.iter().filter(|(node, _)| joins.is_empty() || goal.departures.contains_key(node))
    {
        blockers
            .extend(placement.evacuate(*node, *departure).map(|shard| Blocker::NoEligibleNode(shard, *node)));
    }
    if goal.rebalance && joins.is_empty() {
        placement.spread();
        placement.balance();
    }
    let moves = placement.moves;
    let mut steps = schedule::start(topology, statistics, &moves, &mut blockers);
    let shards = || topology.shards().keys().copied();
    for &(node, departure) in &departures {
        if topology.shards_on(node).next().is_none()
            && !shards().any(|shard| statistics.shard(shard).may_need(node))
        {
            steps.push(if departure == Departure::Drain {
                Step::FinishDrain(node)
            } else {
                Step::Remove(node)
            });
        }
    }
    let removals =
        departures.iter().filter(|(_, departure)| *departure != Departure::Drain).map(|(node, _)| *node);
    let moving: Vec<ShardId> = shards().filter(|shard| statistics.shard(*shard).is_moving()).collect();
    let has_surplus = topology.nodes().keys().any(|node| goal.excludes(*node));
    if goal.rebalance && joins.is_empty() && moves.is_empty() && moving.is_empty() && !has_surplus {
        steps.push(Step::FinishRebalance);
    }
    let (bytes_left, seconds_left) = schedule::estimate(statistics, &moves);
    Plan { steps, joins, moving, moves, removals: removals.collect(), blockers, bytes_left, seconds_left }
}

/// Whether a rebalance would spread some shard better over the zones. The coordinator then starts one.
pub fn can_spread(topology: &Topology) -> bool {
    let unknown = Statistics::default();
    let mut placement = Placement::new(topology, &unknown);
    placement.spread();
    !placement.moves.is_empty()
}
