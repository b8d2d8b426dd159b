//! The invariant that every shard gets back to its number of replicas, judged by the replicas and not by the status.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_types::ShardId;
use tokio::time::{Instant, sleep};

use crate::clients::connect;
use crate::cluster::{Machine, POLL_INTERVAL, latest_topology};
use crate::final_checks::ask;

/// How long a healed cluster may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A shard that lacks a leader with `replication` voters which run on as many machines, if there is one.
pub fn shard_without_copies(machines: &[Arc<Machine>], replication: u32) -> Option<ShardId> {
    let runs = |of: &ReplicaStatus| of.role != RaftRole::Stopped && of.failure.is_none();
    let running: Vec<ReplicaStatus> = machines.iter().flat_map(|it| it.replicas()).filter(runs).collect();
    let is_complete = |leader: &ReplicaStatus| {
        let voters = running.iter().filter(|of| of.shard == leader.shard && leader.voters.contains(&of.id));
        let nodes: BTreeSet<_> = voters.map(|of| of.id.node()).collect();
        leader.is_membership_committed && [nodes.len(), leader.voters.len()] == [replication as usize; 2]
    };
    let topology = latest_topology(machines);
    topology.slot_owners().map(|shard| shard.id).chain([ShardId::METADATA]).find(|shard| {
        !running.iter().any(|of| of.shard == *shard && of.role == RaftRole::Leader && is_complete(of))
    })
}

/// Returns a finding unless a healed cluster gets there.
///
/// # Errors
/// If the first node does not serve.
pub async fn check(machines: &[Arc<Machine>]) -> Result<Option<String>> {
    // The checks that follow stop nodes, and rely on replicas staying where they are.
    if latest_topology(machines).rebuild_after_ms().is_some_and(|ms| ms < TIMEOUT.as_millis() as u64) {
        ask(&mut connect(1).await?, &["CONFIG", "SET", "rebuild-after-seconds", "0"]).await?;
    }
    let deadline = Instant::now() + TIMEOUT;
    let replication = machines[0].spec.replication;
    while let Some(shard) = shard_without_copies(machines, replication) {
        if Instant::now() >= deadline {
            return Ok(Some(format!("shard {shard} has not got its {replication} replicas back")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}
