//! Decides which node should lead which shard.
//!
//! A leader does most of a shard's work, so the leaders of stream shards are spread as evenly as the placement of the
//! replicas allows. Among the even distributions, it chooses one with the most preferred leaders (first replicas). The
//! search starts from the current leaders and takes only steps that improve the distribution, so it never moves a shard
//! without a gain, and returns no more moves once its targets have been reached.
//!
//! The algorithm works on the residual network of a minimum-cost flow. Nodes are vertices, and moving a shard
//! from its leader to another replica is an edge. An extra vertex, the pool, lets one node lead one more
//! shard and another one fewer. An assignment is optimal exactly if no cycle has a negative cost (Ahuja,
//! Magnanti, Orlin, *Network Flows*, theorem 3.8).

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::{NodeId, ShardId};

use crate::topology::{NodeState, Shard, Topology};

/// Returns the shards whose leadership should move, in order of their ids, each with its new leader.
///
/// `current` contains the leaders as far as they are known. A shard without a known or healthy leader gets a
/// target too, for callers that can trigger an election. Shards without slots or without a healthy replica are left out. A
/// draining node gets leadership only if no other healthy node has a replica. Leading the metadata shard
/// causes hardly any load, so it goes to its first eligible replica and does not count towards the balance.
pub fn leader_targets(
    topology: &Topology,
    current: &BTreeMap<ShardId, NodeId>,
    healthy: &BTreeSet<NodeId>,
) -> Vec<(ShardId, NodeId)> {
    let mut targets = BTreeMap::new();
    if let Some(metadata) = topology.shard(ShardId::METADATA) {
        let first = eligible(topology, metadata, healthy).first().copied();
        targets.extend(first.map(|node| (ShardId::METADATA, node)));
    }
    targets.extend(Balance::new(topology, current, healthy).solve());
    targets.retain(|shard, node| current.get(shard) != Some(node));
    targets.into_iter().collect()
}

/// Returns the nodes that may lead a shard, in replica order.
fn eligible(topology: &Topology, shard: &Shard, healthy: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let up: Vec<NodeId> = shard.replicas.iter().filter(|node| healthy.contains(node)).copied().collect();
    let is_active = |id: &NodeId| topology.node(*id).is_some_and(|node| node.state == NodeState::Active);
    let active: Vec<NodeId> = up.iter().filter(|node| is_active(node)).copied().collect();
    if active.is_empty() { up } else { active }
}

struct Candidate {
    shard: ShardId,
    /// Indices of the nodes that may lead the shard; never empty.
    nodes: Vec<usize>,
    /// The first replica, if it may lead.
    preferred: Option<usize>,
    /// The shard's leader in the assignment being improved. One of `nodes`.
    leader: usize,
}

impl Candidate {
    fn misses_preferred(&self, leader: usize) -> i64 {
        i64::from(self.preferred.is_some_and(|preferred| preferred != leader))
    }
}

/// An edge of the residual network: what changes when it is taken, and the cost of that.
#[derive(Clone, Copy)]
struct Edge {
    from: usize,
    to: usize,
    cost: i64,
    /// The shard that moves; `None` for edges to and from the pool.
    candidate: Option<usize>,
}

struct Balance {
    nodes: Vec<NodeId>,
    candidates: Vec<Candidate>,
    /// Number of shards led, by node index.
    loads: Vec<i64>,
}

impl Balance {
    fn new(topology: &Topology, current: &BTreeMap<ShardId, NodeId>, healthy: &BTreeSet<NodeId>) -> Self {
        let nodes: Vec<NodeId> = healthy.iter().copied().collect();
        let index = |node: &NodeId| nodes.binary_search(node).ok();
        let mut loads = vec![0; nodes.len()];
        let mut candidates = Vec::new();
        let mut leaderless = Vec::new();
        for shard in topology.slot_owners() {
            let eligible: Vec<usize> = eligible(topology, shard, healthy).iter().filter_map(index).collect();
            let Some(&first) = eligible.first() else { continue };
            let preferred = shard.replicas.first().and_then(index).filter(|node| eligible.contains(node));
            let leader = current.get(&shard.id).and_then(index).filter(|node| eligible.contains(node));
            match leader {
                Some(leader) => loads[leader] += 1,
                None => leaderless.push(candidates.len()),
            }
            let leader = leader.unwrap_or(first);
            candidates.push(Candidate { shard: shard.id, nodes: eligible, preferred, leader });
        }
        for at in leaderless {
            let candidate: &mut Candidate = &mut candidates[at];
            let least = candidate.nodes.iter().copied().min_by_key(|node| loads[*node]);
            candidate.leader = candidate.preferred.or(least).expect("a candidate has nodes");
            loads[candidate.leader] += 1;
        }
        Self { nodes, candidates, loads }
    }

    /// Terminates because every step lowers an integer cost that is never negative.
    fn solve(mut self) -> impl Iterator<Item = (ShardId, NodeId)> {
        while let Some(cycle) = self.improving_cycle() {
            for edge in cycle {
                let Some(candidate) = edge.candidate else { continue };
                self.candidates[candidate].leader = edge.to;
                self.loads[edge.from] -= 1;
                self.loads[edge.to] += 1;
            }
        }
        let Self { nodes, candidates, .. } = self;
        candidates.into_iter().map(move |candidate| (candidate.shard, nodes[candidate.leader]))
    }

    /// The cost is the sum of the squared loads, weighted above all preferences, plus the number of shards
    /// that are not led by their preferred leader although they could be.
    fn edges(&self) -> Vec<Edge> {
        let pool = self.nodes.len();
        let weight = self.candidates.len() as i64 + 1;
        let mut edges = Vec::new();
        for (node, load) in self.loads.iter().enumerate() {
            edges.push(Edge { from: node, to: pool, cost: weight * (2 * load + 1), candidate: None });
            if *load > 0 {
                edges.push(Edge { from: pool, to: node, cost: -weight * (2 * load - 1), candidate: None });
            }
        }
        for (at, candidate) in self.candidates.iter().enumerate() {
            let from = candidate.leader;
            for &to in candidate.nodes.iter().filter(|node| **node != from) {
                let cost = candidate.misses_preferred(to) - candidate.misses_preferred(from);
                edges.push(Edge { from, to, cost, candidate: Some(at) });
            }
        }
        edges
    }

    /// Finds a cycle of negative cost with the Bellman-Ford algorithm, starting from every vertex at once.
    fn improving_cycle(&self) -> Option<Vec<Edge>> {
        let edges = self.edges();
        let vertices = self.nodes.len() + 1;
        let mut distance = vec![0i64; vertices];
        let mut reached_by: Vec<Option<Edge>> = vec![None; vertices];
        let mut relaxed = None;
        for _ in 0..vertices {
            relaxed = None;
            for edge in &edges {
                if distance[edge.from] + edge.cost < distance[edge.to] {
                    distance[edge.to] = distance[edge.from] + edge.cost;
                    reached_by[edge.to] = Some(*edge);
                    relaxed = Some(edge.to);
                }
            }
            relaxed?;
        }
        let mut vertex = relaxed?;
        let back = |vertex: usize| reached_by[vertex].expect("a vertex relaxed so often lies behind a cycle");
        for _ in 0..vertices {
            vertex = back(vertex).from;
        }
        let start = vertex;
        let mut cycle = Vec::new();
        loop {
            let edge = back(vertex);
            cycle.push(edge);
            vertex = edge.from;
            if vertex == start {
                return Some(cycle);
            }
        }
    }
}
