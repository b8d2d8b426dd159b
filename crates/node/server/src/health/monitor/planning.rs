//! The cluster's goal: what the goal file asks for, and the steps that are left.

use std::sync::Arc;

use rivermark_cluster::planner::{self, Plan};
use rivermark_cluster::{Adoption, Topology};
use rivermark_raft::offload;
use tokio::time::Instant;

use super::HealthMonitor;
use crate::health::Finding;
use crate::health::assembly::assemble;
use crate::health::goal::statistics;
use crate::health::status::ClusterStatus;

impl HealthMonitor {
    /// What follows from `goal-file`, or why it cannot be read.
    pub fn adoption(&self) -> Option<Result<Adoption, String>> {
        let (read, topology) = (self.goal_file.lock().clone()?, self.cluster.topology());
        let colocation =
            self.workload().colocation.map(|_| "a command of the last day needed its keys in one shard");
        topology.cluster_id().map(|_| read.map(|file| topology.adopt(file.goal, file.is_forced, colocation)))
    }

    pub(super) fn goal_file_hints(&self) -> Vec<Finding> {
        let reasons = self.adoption().map(|read| read.map_or_else(|reason| vec![reason], |it| it.refusals));
        let what = format!("the cluster does not follow {}", self.config.goal_file.display());
        reasons.into_iter().flatten().map(|reason| Finding::new("goal-file-refused", &what, reason)).collect()
    }

    /// Plans the steps to a topology's goal, from what the nodes report now.
    pub async fn plan(&self, topology: Arc<Topology>) -> Plan {
        let status = assemble(&topology, &self.poll_nodes().await);
        self.plan_from(topology, &status).await
    }

    pub(super) async fn plan_from(&self, topology: Arc<Topology>, status: &ClusterStatus) -> Plan {
        let mut statistics = statistics(status);
        self.leaderless.lock().update(&mut statistics, Instant::now());
        // A plan for a thousand shards takes too long for a thread that serves clients.
        offload(move || planner::plan(&topology, &statistics)).await.unwrap_or_default()
    }
}
