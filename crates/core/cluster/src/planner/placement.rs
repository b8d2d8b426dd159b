//! Decides where replicas should be: off the nodes that leave or are dead, spread over the zones, and balanced over the nodes.
//!
//! Each move lowers one of three costs, and raises none before it: the number of replicas that are surplus, missing or on such
//! nodes, the sum of the squared numbers of a shard's replicas in each zone, and the sum of the squared loads. So planning again after any move ends too.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use rivermark_types::{NodeId, ShardId};

use crate::goal::Departure;
use crate::planner::statistics::{Size, Statistics};
use crate::topology::{NodeState, Topology};

/// The move of one replica. One that is added comes from no node, and one that is removed goes to none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub shard: ShardId,
    pub from: Option<NodeId>,
    pub to: Option<NodeId>,
    /// The shard's nodes afterwards, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// Whether it only serves to balance the load.
    pub(super) is_for_balance: bool,
}

/// Whether a shard of this weight brings two loads closer. The margin keeps shards that grow from moving back and forth.
pub(super) fn balances(from_load: u64, to_load: u64, weight: u64) -> bool {
    from_load > to_load + weight + weight / 10
}

/// The placement after the moves so far. Nodes, zones and shards are indexes, because a large plan looks at each of them
/// thousands of times.
#[derive(Clone)]
pub(super) struct Placement<'a> {
    topology: &'a Topology,
    statistics: &'a Statistics,
    nodes: Vec<PlacedNode>,
    shards: Vec<PlacedShard>,
    pub(super) moves: Vec<Move>,
}

#[derive(Clone)]
struct PlacedNode {
    id: NodeId,
    zone: usize,
    is_active: bool,
    load: u64,
    received: Size,
}

#[derive(Clone)]
struct PlacedShard {
    id: ShardId,
    replicas: Vec<usize>,
    weight: u64,
    /// Including one in flight.
    moves: usize,
}

impl<'a> Placement<'a> {
    pub(super) fn new(topology: &'a Topology, statistics: &'a Statistics) -> Self {
        let zones: BTreeSet<&str> = topology.nodes().keys().map(|node| topology.zone(*node)).collect();
        let nodes = topology.nodes().values().map(|node| PlacedNode {
            id: node.id,
            zone: zones.range(..topology.zone(node.id)).count(),
            is_active: node.state == NodeState::Active && !topology.is_dead(node.id),
            load: 0,
            received: Size::default(),
        });
        let mut nodes: Vec<PlacedNode> = nodes.collect();
        let mut shards = Vec::new();
        for shard in topology.shards().values().filter(|shard| !topology.is_idle(shard)) {
            let index = |id: &NodeId| nodes.binary_search_by_key(id, |node| node.id).ok();
            let replicas: Vec<usize> = shard.replicas.iter().filter_map(index).collect();
            let weight = statistics.weight(shard.id);
            let is_moving = statistics.shard(shard.id).is_moving();
            for node in &replicas {
                nodes[*node].load += weight;
            }
            shards.push(PlacedShard { id: shard.id, replicas, weight, moves: is_moving.into() });
        }
        Self { topology, statistics, nodes, shards, moves: Vec::new() }
    }

    /// Moves every replica off a node. Returns a shard whose replica no node can take.
    pub(super) fn evacuate(&mut self, node: NodeId, departure: Departure) -> Option<ShardId> {
        let from = self.nodes.iter().position(|known| known.id == node)?;
        let mut stuck = None;
        for shard in 0..self.shards.len() {
            if !self.shards[shard].replicas.contains(&from) {
                continue;
            }
            let rank = |to: &usize| {
                let target = &self.nodes[*to];
                let is_unfit = self.is_unfit(shard, *to);
                // A replica that still works waits for the right zone. A dead one is replaced wherever that is possible.
                let delays_repair = is_unfit && !self.statistics.is_up(node);
                let is_successor = departure == Departure::ReplaceWith(target.id);
                (!is_successor, delays_repair, self.zone_cost(shard, from, *to), is_unfit, target.load)
            };
            match self.targets(shard).min_by_key(rank) {
                Some(to) => self.push(shard, from, to, false),
                None => stuck = stuck.or(Some(self.shards[shard].id)),
            }
        }
        stuck
    }

    /// Removes replicas until the shard has this many.
    pub(super) fn shrink(&mut self, shrunk: ShardId, count: usize) {
        let Some(shard) = self.index_of(shrunk) else { return };
        while let replicas @ [preferred, _, ..] = &self.shards[shard].replicas[..]
            && replicas.len() > count
        {
            let rank = |from: &usize| {
                let PlacedNode { id, is_active, load, .. } = self.nodes[*from];
                (
                    !self.statistics.is_up(id),
                    !is_active,
                    self.in_zone_of(shard, *from),
                    load,
                    from != preferred,
                )
            };
            self.record(shard, replicas.iter().copied().max_by_key(rank), None, false);
        }
    }

    /// Adds replicas until the shard has this many. Returns false if too few nodes that respond can take one.
    pub(super) fn grow(&mut self, grown: ShardId, count: usize) -> bool {
        let Some(shard) = self.index_of(grown) else { return true };
        while self.shards[shard].replicas.len() < count {
            let rank =
                |to: &usize| (self.is_unfit(shard, *to), self.in_zone_of(shard, *to), self.nodes[*to].load);
            let up = self.targets(shard).filter(|to| self.statistics.is_up(self.nodes[*to].id));
            let Some(to) = up.min_by_key(rank) else { return false };
            self.record(shard, None, Some(to), false);
        }
        true
    }

    /// Whether the node is down, or has no room for the shard.
    fn is_unfit(&self, shard: usize, to: usize) -> bool {
        let more = self.nodes[to].received + self.statistics.shard(self.shards[shard].id).size;
        self.statistics.nodes.get(&self.nodes[to].id).is_none_or(|known| known.lacks_room_for(more).is_some())
    }

    /// How many replicas of the shard are in the node's zone.
    fn in_zone_of(&self, shard: usize, node: usize) -> usize {
        self.shards[shard].replicas.iter().filter(|it| self.nodes[**it].zone == self.nodes[node].zone).count()
    }

    /// Moves a shard to the nodes of the shard that it merges into, each replica within its zone if it can.
    pub(super) fn gather(&mut self, moved: ShardId, recipient: ShardId) {
        let (Some(shard), Some(recipient)) = (self.index_of(moved), self.index_of(recipient)) else { return };
        let wanted = self.shards[recipient].replicas.clone();
        loop {
            let sources = self.shards[shard].replicas.iter().copied().filter(|node| !wanted.contains(node));
            let pairs = sources.flat_map(|from| {
                self.targets(shard).filter(|to| wanted.contains(to)).map(move |to| (from, to))
            });
            let Some((from, to)) = pairs.min_by_key(|(from, to)| self.zone_cost(shard, *from, *to)) else {
                return;
            };
            self.push(shard, from, to, false);
        }
    }

    /// Moves one shard to the least loaded nodes, as far as that costs it no zone.
    pub(super) fn relieve(&mut self, moved: ShardId) {
        let Some(shard) = self.index_of(moved) else { return };
        loop {
            let load = |node: usize| self.nodes[node].load;
            let sources = self.shards[shard].replicas.iter().copied();
            let pairs = sources.flat_map(|from| self.targets(shard).map(move |to| (from, to))).filter(
                |(from, to)| {
                    self.statistics.is_up(self.nodes[*to].id)
                        && self.zone_cost(shard, *from, *to) <= 0
                        && balances(load(*from), load(*to), self.shards[shard].weight)
                },
            );
            let Some((from, to)) = pairs.min_by_key(|(from, to)| (load(*to), Reverse(load(*from)))) else {
                return;
            };
            self.push(shard, from, to, false);
        }
    }

    fn index_of(&self, shard: ShardId) -> Option<usize> {
        self.shards.binary_search_by_key(&shard, |known| known.id).ok()
    }

    /// Spreads each shard as evenly over the zones as their nodes allow. It waits until every node has a zone, because operators
    /// set them one node at a time.
    pub(super) fn spread(&mut self) {
        if self.topology.active_nodes().any(|node| self.topology.zone(node).is_empty()) {
            return;
        }
        for shard in 0..self.shards.len() {
            while let Some((from, to)) = self.best_spread(shard) {
                self.push(shard, from, to, false);
            }
        }
    }

    fn best_spread(&self, shard: usize) -> Option<(usize, usize)> {
        let sources = self.shards[shard].replicas.iter().copied();
        let pairs = sources.flat_map(|from| self.targets(shard).map(move |to| (from, to)));
        pairs.filter(|(from, to)| self.zone_cost(shard, *from, *to) < 0).min_by_key(|(from, to)| {
            (self.zone_cost(shard, *from, *to), self.nodes[*to].load, Reverse(self.nodes[*from].load))
        })
    }

    /// Moves replicas from the fullest nodes to the emptiest, for as long as that costs no shard a zone.
    pub(super) fn balance(&mut self) {
        // Wherever an only stream shard is, its nodes have all the load.
        if self.shards.iter().filter(|shard| shard.id != ShardId::METADATA).count() <= 1 {
            return;
        }
        let mut by_load: Vec<usize> =
            (0..self.nodes.len()).filter(|node| self.nodes[*node].is_active).collect();
        loop {
            by_load.sort_by_key(|node| (self.nodes[*node].load, *node));
            let mut sources = by_load.iter().rev();
            match sources.find_map(|from| self.best_balance(*from, &by_load).map(|found| (*from, found))) {
                Some((from, (shard, to))) => self.push(shard, from, to, true),
                None => return,
            }
        }
    }

    /// Returns a shard and its new node.
    fn best_balance(&self, from: usize, by_load: &[usize]) -> Option<(usize, usize)> {
        let load = self.nodes[from].load;
        let mut closed_zones = Vec::new();
        for &to in by_load.iter().take_while(|to| balances(load, self.nodes[**to].load, 1)) {
            let target = &self.nodes[to];
            if closed_zones.contains(&target.zone) {
                continue;
            }
            let held = (0..self.shards.len()).filter(|shard| self.shards[*shard].replicas.contains(&from));
            let mut allowed = held.filter(|shard| self.zone_cost(*shard, from, to) <= 0).peekable();
            if allowed.peek().is_none() {
                closed_zones.push(target.zone);
            }
            let movable = allowed.filter(|shard| {
                let shard = &self.shards[*shard];
                !shard.replicas.contains(&to) && balances(load, target.load, shard.weight)
            });
            // The heaviest comes first, since light ones can even out what it leaves. Different shards can move at the same time.
            // Every node follows the metadata shard, so it stays if it can.
            let best = movable.min_by_key(|index| {
                let shard = &self.shards[*index];
                (Reverse(shard.weight), shard.id == ShardId::METADATA, shard.moves, Reverse(*index))
            });
            if let Some(shard) = best {
                return Some((shard, to));
            }
        }
        None
    }

    /// The nodes that could take a replica of a shard.
    fn targets(&self, shard: usize) -> impl Iterator<Item = usize> {
        let replicas = &self.shards[shard].replicas;
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_active && !replicas.contains(node))
    }

    /// How many more of the shard's other replicas share a zone with this one after the move than before.
    fn zone_cost(&self, shard: usize, from: usize, to: usize) -> i64 {
        let others = self.shards[shard].replicas.iter().filter(|node| **node != from);
        let shares = |one: usize, other: usize| i64::from(self.nodes[one].zone == self.nodes[other].zone);
        others.map(|other| shares(*other, to) - shares(*other, from)).sum()
    }

    fn push(&mut self, shard: usize, from: usize, to: usize, is_for_balance: bool) {
        self.record(shard, Some(from), Some(to), is_for_balance);
    }

    fn record(&mut self, shard: usize, from: Option<usize>, to: Option<usize>, is_for_balance: bool) {
        let shard = &mut self.shards[shard];
        let at = shard.replicas.iter().position(|node| Some(*node) == from).unwrap_or(shard.replicas.len());
        shard.replicas.splice(at..at + usize::from(from.is_some()), to);
        shard.moves += 1;
        if let Some(from) = from {
            self.nodes[from].load -= shard.weight;
        }
        if let Some(to) = to {
            self.nodes[to].load += shard.weight;
            self.nodes[to].received = self.nodes[to].received + self.statistics.shard(shard.id).size;
        }
        let id = |node: usize| self.nodes[node].id;
        let replicas = shard.replicas.iter().copied().map(id).collect();
        self.moves.push(Move {
            shard: shard.id,
            from: from.map(id),
            to: to.map(id),
            replicas,
            is_for_balance,
        });
    }
}
