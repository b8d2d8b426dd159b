//! Decides which of the planned moves start now, and how long all of them will take.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::room::FILL_PERCENT_MAX;
use rivermark_types::{NodeId, ShardId};

use crate::goal::Step;
use crate::planner::placement::{Move, balances};
use crate::planner::statistics::{Size, Statistics};
use crate::topology::Topology;

/// How many replicas a node receives at the same time.
pub const INCOMING_MAX: usize = 2;
/// Roughly what the membership changes of a move take.
const MOVE_OVERHEAD_MS: u64 = 700;

/// Why a step cannot be taken until something else happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Blocker {
    #[error("node {0} has not joined yet: start it, with members of this cluster as its initial-nodes")]
    NotJoined(NodeId),
    #[error("node {0} is unreachable: start it, or replace or remove it")]
    Unreachable(NodeId),
    #[error("shard {0} has no leader: follow the advice of `rivermark cluster status`")]
    NoLeader(ShardId),
    #[error(
        "another replica would fill more than {FILL_PERCENT_MAX}% of the {1} of node {0}, or take its reserve: enlarge it, trim streams or add a node"
    )]
    NoRoom(NodeId, &'static str),
    #[error("no other active node can take over the replica of shard {0} on node {1}: add a node")]
    NoEligibleNode(ShardId, NodeId),
    #[error(
        "rewriting the files of shard {0} after a split would fill more than {FILL_PERCENT_MAX}% of the disk of node {1}, or take its reserve: enlarge it, trim streams or add a node"
    )]
    NoRoomToSplit(ShardId, NodeId),
    #[error(
        "the disk of node {0} has room for the next split once it has rewritten the files of earlier ones"
    )]
    Rewriting(NodeId),
    #[error(
        "the disk of node {1} lacks {2} MiB for the snapshot of shard {0} with its new slots: enlarge it, or delete keys"
    )]
    NoRoomToMerge(ShardId, NodeId, u64),
    #[error("no other node that responds can take a replica of shard {0}: start or add one")]
    NoNodeToGrow(ShardId),
    #[error(
        "the time of shard {0} is ahead, and would expire the keys of another shard: run `rivermark cluster reset-time`"
    )]
    TimeAhead(ShardId),
}

/// What a node is receiving, including the moves that start now.
#[derive(Clone, Copy, Default)]
struct Incoming {
    replicas: usize,
    size: Size,
}

/// Returns the moves that start now, and adds to `blockers` what holds up others.
pub(super) fn start(
    topology: &Topology,
    statistics: &Statistics,
    moves: &[Move],
    blockers: &mut BTreeSet<Blocker>,
) -> Vec<Step> {
    let mut incoming = BTreeMap::<NodeId, Incoming>::new();
    let mut loads = BTreeMap::<NodeId, u64>::new();
    for shard in topology.shards().values().filter(|shard| !topology.is_idle(shard)) {
        let known = statistics.shard(shard.id);
        for node in &shard.replicas {
            *loads.entry(*node).or_default() += statistics.weight(shard.id);
        }
        for node in known.incoming.keys() {
            incoming.entry(*node).or_default().add(known.size);
            if !statistics.is_up(*node) {
                blockers.insert(Blocker::Unreachable(*node));
            }
        }
        if known.is_moving() && !known.has_leader {
            blockers.insert(Blocker::NoLeader(shard.id));
        }
    }
    let mut steps = Vec::new();
    let mut seen = BTreeSet::new();
    // A shard's later moves build on its first, and the two shards of a migration move together.
    let unit = |shard: ShardId| topology.migration_of(shard).map_or(shard, |migration| migration.source);
    for next in moves {
        if !seen.insert(unit(next.shard)) {
            continue;
        }
        let shard = statistics.shard(next.shard);
        let weight = statistics.weight(next.shard);
        let receiving = next.to.and_then(|to| incoming.get(&to)).copied().unwrap_or_default();
        let replaces_dead = !next.is_for_balance && next.from.is_some_and(|from| !statistics.is_up(from));
        if let Some(blocker) = blocker(statistics, next, replaces_dead, receiving) {
            blockers.insert(blocker);
            continue;
        }
        // The move was planned for the loads after all earlier moves, some of which may be held up.
        let load = |node: Option<NodeId>| node.and_then(|node| loads.get(&node)).copied().unwrap_or_default();
        let is_useful = !next.is_for_balance || balances(load(next.from), load(next.to), weight);
        // A replica that is still being filled, or cannot be, is not worth waiting for.
        let redirects = !next.is_for_balance && next.from.is_some() && shard.incoming.keys().eq(&next.from);
        let is_free = shard.is_settled && topology.migration_of(next.shard).is_none();
        if is_useful && receiving.replicas < INCOMING_MAX && (is_free || replaces_dead || redirects) {
            if let Some(from) = next.from {
                *loads.entry(from).or_default() -= weight;
            }
            if let Some(to) = next.to {
                incoming.entry(to).or_default().add(shard.size);
                *loads.entry(to).or_default() += weight;
            }
            steps.push(Step::Move { shard: next.shard, replicas: next.replicas.clone() });
        }
    }
    steps
}

impl Incoming {
    fn add(&mut self, size: Size) {
        *self = Self { replicas: self.replicas + 1, size: self.size + size };
    }
}

fn blocker(
    statistics: &Statistics,
    next: &Move,
    replaces_dead: bool,
    receiving: Incoming,
) -> Option<Blocker> {
    let shard = statistics.shard(next.shard);
    if let Some(to) = next.to.filter(|to| !statistics.is_up(*to)) {
        return Some(Blocker::Unreachable(to));
    }
    if !shard.has_leader {
        return Some(Blocker::NoLeader(next.shard));
    }
    // While its voters change, a shard needs a majority of the old ones and of the new ones.
    let down = next.replicas.iter().chain(&next.from).find(|node| !statistics.is_up(**node));
    if let Some(node) = down.filter(|_| !replaces_dead) {
        return Some(Blocker::Unreachable(*node));
    }
    let (to, target) = statistics.nodes.get_key_value(&next.to?)?;
    target.lacks_room_for(receiving.size + shard.size).map(|resource| Blocker::NoRoom(*to, resource))
}

/// Returns the bytes that are left to copy, and the seconds that the busiest node needs for its part.
pub(super) fn estimate(statistics: &Statistics, moves: &[Move]) -> (u64, u64) {
    let in_flight =
        statistics.shards.values().flat_map(|shard| shard.incoming.iter().map(|(node, left)| (*node, *left)));
    let planned = moves.iter().filter_map(|next| Some((next.to?, statistics.shard(next.shard).size.disk)));
    let mut by_node = BTreeMap::<NodeId, (u64, u64)>::new();
    for (node, bytes) in in_flight.chain(planned) {
        let (count, total) = by_node.entry(node).or_default();
        *count += 1;
        *total = total.saturating_add(bytes);
    }
    let seconds = by_node.iter().map(|(node, (count, bytes))| {
        let rate = statistics.nodes.get(node).and_then(|known| known.bytes_per_second);
        let copying = rate.and_then(|rate| bytes.checked_div(rate)).unwrap_or(0);
        copying + (count.div_ceil(INCOMING_MAX as u64) * MOVE_OVERHEAD_MS).div_ceil(1000)
    });
    (by_node.values().fold(0, |sum, (_, bytes)| bytes.saturating_add(sum)), seconds.max().unwrap_or(0))
}
