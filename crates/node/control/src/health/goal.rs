//! Connects the status of a cluster with the planner: the statistics that it needs, and the progress that it reports.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_cluster::Topology;
use rivermark_cluster::planner::{NodeStatistics, Plan, ShardStatistics, Size, Statistics};
use rivermark_inspect::status::{ClusterStatus, GoalStatus, ReplicaReport, ShardStatus};
use rivermark_raft::TIME_AHEAD_MAX_MS;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer::NodeStatus;
use tokio::time::Instant;

use crate::health::checks::is_membership_settled;

/// What is left of the topology's goal.
pub fn progress(topology: &Topology, plan: &Plan, nodes: &[NodeStatus]) -> GoalStatus {
    // Steps wait for snapshots and votes of such a node, although it answers.
    let hung = nodes.iter().filter(|node| node.disk_stall.is_some());
    let hung = hung.map(|node| format!("the disk of node {} hangs: repair it, or stop the node", node.id));
    let goal = topology.goal();
    let leaving = topology.nodes().keys().filter(|node| goal.departure(**node).is_some());
    GoalStatus {
        description: describe(topology, plan),
        nodes: goal.nodes,
        replication: goal.replication,
        is_repair: goal.is_empty() && topology.migrations().is_empty(),
        shards: goal.shards,
        isolating: goal.isolate.iter().map(|slot| slot.get()).collect(),
        unisolating: goal.unisolate.iter().map(|slot| slot.get()).collect(),
        rebalance: goal.rebalance,
        leaving: leaving.map(|node| node.get()).collect(),
        moving: plan.moving.iter().map(|shard| shard.get()).collect(),
        steps_left: plan.steps_left() as u64,
        bytes_left: plan.bytes_left,
        seconds_left: plan.seconds_left,
        blockers: plan.blockers.iter().map(ToString::to_string).chain(hung).collect(),
        stalled_ms: 0,
    }
}

fn describe(topology: &Topology, plan: &Plan) -> String {
    let goal = topology.goal();
    let is_rebuilt =
        |node: &NodeId| goal.is_empty() || plan.moves.iter().any(|next| next.from == Some(*node));
    let rebuilt = topology.dead_nodes().filter(|node| goal.departure(*node).is_none()).filter(is_rebuilt);
    let rebuilt = rebuilt.map(|node| format!("rebuild the replicas of node {node}"));
    let parts: Vec<String> =
        (!goal.is_empty()).then(|| goal.to_string()).into_iter().chain(rebuilt).collect();
    match parts.is_empty() {
        false => parts.join(", "),
        // Migrations outlive a goal that was cancelled.
        true if topology.needs_coordinator() => "finish the migrations in flight".to_owned(),
        true => format!("bring each shard to {} replicas", topology.replication()),
    }
}

pub fn statistics(status: &ClusterStatus) -> Statistics {
    let up = status.nodes.iter().filter(|node| node.reachable);
    Statistics {
        nodes: up.map(|node| (NodeId::new(node.id), of_node(node))).collect(),
        shards: status.shards.iter().map(|shard| (ShardId::new(shard.id), of_shard(shard))).collect(),
    }
}

/// Since when this node has seen each shard without a leader. A single status cannot tell.
#[derive(Debug, Default)]
pub(super) struct Leaderless(BTreeMap<ShardId, Instant>);

impl Leaderless {
    /// Takes note of fresh statistics, and fills in their `leaderless_ms`.
    pub(super) fn update(&mut self, statistics: &mut Statistics, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for (id, shard) in statistics.shards.iter_mut().filter(|(_, shard)| !shard.has_leader) {
            let since = before.get(id).copied().unwrap_or(now);
            shard.leaderless_ms = u64::try_from((now - since).as_millis()).unwrap_or(u64::MAX);
            self.0.insert(*id, since);
        }
    }
}

fn of_node(node: &NodeStatus) -> NodeStatistics {
    let usage = node.usage;
    let storage = node.storage.unwrap_or_default();
    let room = storage.room();
    let used = Size {
        stored: usage.map_or(0, |of| of.stored_bytes),
        // A node gives up the memory of entries when it needs it.
        memory: usage.map_or(0, |of| of.memory_resident_bytes.saturating_sub(storage.history_memory_bytes)),
        disk: room.needed(),
    };
    let limit = Size {
        stored: usage.and_then(|of| of.maxmemory_bytes).unwrap_or(u64::MAX),
        memory: usage.and_then(|of| of.memory_limit_bytes).unwrap_or(u64::MAX),
        disk: room.limit.unwrap_or(u64::MAX),
    };
    NodeStatistics { used, limit, room, bytes_per_second: node.move_bytes_per_second }
}

fn of_shard(shard: &ShardStatus) -> ShardStatistics {
    let size =
        shard.size.map(|of| Size { stored: of.stored_bytes, memory: of.memory_bytes, disk: of.disk_bytes });
    let size = size.unwrap_or_default();
    let placed: BTreeSet<u64> = shard.replicas.iter().map(|replica| replica.node).collect();
    let is_incoming = |replica: &&ReplicaReport| match &shard.members {
        _ if matches!(&*replica.role, "missing" | "stopped") => true,
        Some(members) => !members.voters.contains(&replica.node) || members.learners.contains(&replica.node),
        None => replica.role == "learner",
    };
    let incoming = shard.replicas.iter().filter(is_incoming);
    let incoming =
        incoming.map(|replica| (NodeId::new(replica.node), replica.missing_bytes.unwrap_or(size.disk)));
    let follows_topology = match &shard.members {
        Some(members) => members.is_committed && members.voters == placed && members.learners.is_empty(),
        None => shard.replicas.iter().all(|replica| matches!(&*replica.role, "leader" | "follower")),
    };
    let outgoing = shard.members.as_ref().map(|members| {
        members
            .voters
            .union(&members.learners)
            .filter(|node| !placed.contains(node))
            .copied()
            .map(NodeId::new)
            .collect()
    });
    ShardStatistics {
        size,
        snapshot: shard.size.map_or(0, |of| of.next_snapshot_bytes),
        log: shard.size.map_or(0, |of| of.log_bytes),
        is_time_ahead: shard.time_ahead_ms > TIME_AHEAD_MAX_MS,
        has_leader: shard.leader.is_some(),
        is_settled: shard.leader.is_some() && follows_topology && is_membership_settled(shard),
        incoming: incoming.collect(),
        outgoing,
        purged_attach: if mutants::is_on(Mutant::EndBeforePurge) { u64::MAX } else { shard.purged_attach },
        leaderless_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_shard_is_leaderless_since_it_was_first_seen_so() {
        let mut leaderless = Leaderless::default();
        let start = Instant::now();
        let leaderless_s = |(at_s, leader)| {
            let mut status = crate::health::checks::tests::status();
            status.shards[0].leader = leader;
            let mut statistics = statistics(&status);
            leaderless.update(&mut statistics, start + Duration::from_secs(at_s));
            statistics.shards[&ShardId::new(1)].leaderless_ms / 1000
        };
        let checks = [(1, None), (3, None), (7, None), (8, Some(1)), (9, None), (10, None)];
        assert_eq!(checks.map(leaderless_s), [0, 2, 6, 0, 0, 1]);
    }
}
