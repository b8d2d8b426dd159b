//! The readiness check: whether clients may be sent to this node, and if not, why.

use rivermark_config::{Config, Role};
use rivermark_inspect::status::active_shards;
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_server::cluster::handle::{ClusterHandle, position};
use rivermark_server::process::shutdown_signals::ShutdownSignals;
use rivermark_types::{NodeId, ShardId};

use crate::health::LAG_READY_MAX;
use crate::health::status::role_name;

/// Why clients should not be sent to this node yet; `None` if they may be.
pub fn not_ready_reason(
    config: &Config,
    lifetime: &ShutdownSignals,
    cluster: &ClusterHandle,
) -> Option<String> {
    if let Some(reason) = not_started_reason(config, lifetime, cluster) {
        return Some(reason);
    }
    let topology = cluster.topology();
    let observation = cluster.observation();
    if let Some(shard) = active_shards(&topology)
        .find(|shard| observation.leader_of(shard).is_none() || cluster.raft.is_leaderless(shard.id))
    {
        return Some(format!("shard {} has no leader: {}", shard.id, cluster.raft.why_leaderless(shard.id)));
    }
    if let Some(reason) = stall_reason(cluster) {
        return Some(reason);
    }
    let stalled = cluster.raft.stalled_shards();
    if let Some(shard) = active_shards(&topology).find(|shard| stalled.contains(&shard.id)) {
        return Some(format!("shard {} takes no writes, because its leader has stalled", shard.id));
    }
    let replicas = cluster.raft.statuses();
    let hosted = |shard: ShardId| replicas.iter().find(|replica| replica.shard == shard);
    let mut own = active_shards(&topology).filter(|shard| shard.replicas.contains(&cluster.id()));
    own.find_map(|shard| replica_not_ready_reason(shard.id, hosted(shard.id)))
}

/// Why this node is the cause of a stall: its disk hangs, or it leads a shard and applies nothing.
pub(super) fn stall_reason(cluster: &ClusterHandle) -> Option<String> {
    let of_leader = |shard| {
        let status = cluster.raft.statuses().into_iter().find(|replica| replica.shard == shard)?;
        let stall =
            status.stall.filter(|stall| status.role == RaftRole::Leader && stall.awaited.is_none())?;
        Some(format!("this node leads shard {shard}, and applies nothing: {}", stall.cause))
    };
    let of_disk = cluster.raft.disk_stall().map(|what| format!("the disk hangs: {what} does not return"));
    of_disk.or_else(|| cluster.raft.stalled_shards().into_iter().find_map(of_leader))
}

/// Why the node cannot serve any shard: it is stopping, or does not know its cluster as a member yet.
pub(super) fn not_started_reason(
    config: &Config,
    lifetime: &ShutdownSignals,
    cluster: &ClusterHandle,
) -> Option<String> {
    if lifetime.closing.is_cancelled() {
        return Some("shutting down".to_owned());
    }
    let topology = cluster.topology();
    if topology.cluster_id().is_none() {
        let obstacles = cluster.raft.bootstrap_blockers();
        let why = if obstacles.is_empty() { String::new() } else { format!(": {}", obstacles.join("; ")) };
        let mut lines = vec![format!("this node has not joined a cluster yet{why}")];
        lines.extend(lifetime.unreachable_reasons.lock().iter().map(|reason| format!("- {reason}")));
        return Some(lines.join("\n"));
    }
    if config.role == Role::Replica && topology.node(cluster.id()).is_none() {
        return Some(not_a_member(
            cluster.id(),
            topology.is_removed(cluster.id()),
            &config.advertised().http_address,
        ));
    }
    if let Some(problem) = cluster.raft.address_problem() {
        return Some(problem);
    }
    if !cluster.raft.has_caught_up() {
        let why = cluster.raft.why_leaderless(ShardId::METADATA);
        return Some(format!("cluster metadata is not up to date yet: {why}"));
    }
    None
}

fn not_a_member(node: NodeId, is_removed: bool, http_address: &str) -> String {
    let state = if is_removed { "was removed from" } else { "has not been added to" };
    format!(
        "node {node} {state} the cluster: run `rivermark cluster add-node {http_address} --address MEMBER`, or `rivermark \
         cluster scale` with a number of nodes that includes it"
    )
}

/// Why clients should not rely on this node's replica of a shard; `None` if they may.
pub fn replica_not_ready_reason(shard: ShardId, replica: Option<&ReplicaStatus>) -> Option<String> {
    let Some(replica) = replica else { return Some(format!("the replica of shard {shard} is not running")) };
    if replica.role == RaftRole::Stopped {
        return Some(format!("the replica of shard {shard} has stopped"));
    }
    if !matches!(replica.role, RaftRole::Leader | RaftRole::Follower) {
        return Some(format!("the replica of shard {shard} is a {}", role_name(replica.role)));
    }
    if let Some(stall) = &replica.stall {
        return Some(format!("the replica of shard {shard} applies nothing: {}", stall.cause));
    }
    let behind = position(replica.committed).saturating_sub(position(replica.applied));
    (replica.lags || behind > LAG_READY_MAX).then(|| format!("the replica of shard {shard} is catching up"))
}
