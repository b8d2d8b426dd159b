//! An operator that moves replicas and leaders, and sets goals, while faults are injected.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rivermark_cluster::{Command, GoalChange, Topology};
use rivermark_inspect::status::ClusterStatus;
use rivermark_raft::AdminClient;
use rivermark_types::NodeId;

use crate::cluster::ClusterSpec;
use crate::cluster::{RPC_PORT, host};
use crate::features::Feature;
use crate::final_checks::get_json;
use crate::goals;
use crate::network::SimulatedDialer;

const PAUSE_MS: std::ops::Range<u64> = 500..3_000;

/// # Errors
/// If the first node does not reply, or has not joined a cluster yet.
pub async fn cluster_id() -> Result<u128> {
    let status: ClusterStatus = get_json(1, "/v1/status").await?;
    u128::from_str_radix(&status.cluster_id, 16).context("no cluster yet")
}

pub fn operator(cluster_id: u128, nodes: u64) -> AdminClient {
    let addresses: BTreeMap<NodeId, String> =
        (1..=nodes).map(|node| (NodeId::new(node), host(node, RPC_PORT))).collect();
    AdminClient::new(Arc::new(SimulatedDialer), cluster_id, &addresses)
}

pub struct ReplicaMover {
    operator: AdminClient,
    random: StdRng,
    /// The number of nodes, if the seed has goals.
    with_goals: Option<u64>,
}

impl ReplicaMover {
    /// Gets the cluster's id from its first node.
    ///
    /// # Errors
    /// If the node does not reply, or has not joined a cluster yet.
    pub async fn new(spec: ClusterSpec, seed: u64) -> Result<Self> {
        let nodes = spec.nodes;
        let operator = operator(cluster_id().await?, nodes);
        let with_goals = spec.has(Feature::Goals).then_some(nodes);
        Ok(Self { operator, random: StdRng::seed_from_u64(seed.rotate_left(41)), with_goals })
    }

    /// Waits for a while, and moves a replica or a leader. Refusals and timeouts are ignored.
    pub async fn step(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.random.random_range(PAUSE_MS))).await;
        let Ok(topology) = self.operator.topology().await else { return };
        let Some(command) = self.choose(&topology) else { return };
        // After a refusal or an outage, the next step tries something else.
        let _ = self.operator.propose(&command).await;
    }

    /// Sets the goal that a scenario requests, if there is one, and sends no other command.
    pub async fn scale_on_request(&self, request: &Cell<Option<u64>>) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        if let Some(count) = request.get()
            && self.operator.propose(&Command::SetGoal(GoalChange::Scale(count))).await.is_ok()
        {
            request.set(None);
        }
    }

    /// Returns what is wrong if the cluster does not get back to all its nodes.
    pub async fn restore(&self) -> Option<String> {
        goals::restore(&self.operator, self.with_goals?).await.err()
    }

    /// Changes the goal, moves a replica to another node, or changes the preferred leader.
    fn choose(&mut self, topology: &Topology) -> Option<Command> {
        if let Some(nodes) = self.with_goals.filter(|_| self.random.random_bool(0.8)) {
            return Some(goals::random_command(&mut self.random, nodes));
        }
        let shards: Vec<_> = topology.shards().values().collect();
        let shard = *shards.choose(&mut self.random)?;
        let mut replicas = shard.replicas.clone();
        let without: Vec<NodeId> =
            topology.nodes().keys().copied().filter(|node| !replicas.contains(node)).collect();
        let place = self.random.random_range(0..replicas.len());
        match without.choose(&mut self.random) {
            Some(target) if self.random.random_bool(0.6) => replicas[place] = *target,
            _ => replicas.swap(0, place),
        }
        Some(Command::SetReplicas { shard: shard.id, replicas })
    }
}
