//! Carries out the cluster's goal, and restores its redundancy, while this node leads the metadata shard.
//!
//! It keeps no state: each round polls the nodes, asks the planner, and proposes the steps that can start. So the next leader
//! continues wherever this one stops.

mod migrations;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use rivermark_cluster::planner::{can_spread, review_members};
use rivermark_cluster::{Command, GoalChange, Outcome, Step, Topology};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_server::cluster::handle::ClusterHandle;
use tokio::time::{Instant, sleep};

use self::migrations::Driver;
use crate::node::Node;

const LOG_TARGET: &str = "rivermark_server::node::coordinator";
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Between two rounds while there is work. A round asks every node for its status.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// How long a removed node that runs has to join a goal which would not wait for it.
const GAP_GRACE: Duration = Duration::from_secs(2);

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    let Node { config, cluster, shards, health_monitor, lifetime, .. } = &*node;
    let driver = Driver::new(cluster, shards);
    let mut ticks = cluster.raft.ticks(IDLE_INTERVAL);
    let mut changes = cluster.watch_topology();
    let mut spread_at = 0;
    let mut gaps_since = None;
    let rounds = async {
        loop {
            // Every node does this, so that CONFIG SET takes effect.
            cluster.raft.set_move_rate(config.move_bytes_per_second());
            let topology = Arc::clone(&changes.borrow_and_update());
            gaps_since = (!topology.goal().gaps.is_empty()).then(|| gaps_since.unwrap_or_else(Instant::now));
            let leads = cluster.leads_metadata();
            let mut steps = Vec::new();
            if leads && !mutants::is_on(Mutant::NeverRebuild) {
                steps = review_members(&topology, &health_monitor.absences());
            }
            if leads && steps.is_empty() && (topology.needs_coordinator() || topology.may_need_repair()) {
                steps = health_monitor.plan(Arc::clone(&topology)).await.steps;
                steps.retain(|step| match step {
                    Step::BeginMigration { .. } => !driver.is_backing_off(),
                    Step::FinishRebalance => gaps_since.is_none_or(|since| since.elapsed() >= GAP_GRACE),
                    _ => true,
                });
            }
            if !steps.is_empty() || leads && topology.needs_coordinator() {
                take_steps(cluster, &topology, steps).await;
                continue;
            }
            // Zones are a standing goal. Only a change of the topology can allow a better spread.
            if leads && spread_at != topology.epoch() {
                if can_spread(&topology) {
                    propose(cluster, Command::SetGoal(GoalChange::Rebalance)).await;
                } else {
                    spread_at = topology.epoch();
                }
            }
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = changes.changed() => {}
            }
        }
    };
    lifetime.stopping.run_until_cancelled(join(rounds, driver.run())).await;
}

async fn take_steps(cluster: &ClusterHandle, topology: &Topology, steps: Vec<Step>) {
    if !steps.is_empty() {
        propose(cluster, Command::TakeSteps { epoch: topology.epoch(), steps }).await;
    }
    sleep(ROUND_INTERVAL).await;
}

/// The next round plans again, whatever the outcome.
async fn propose(cluster: &ClusterHandle, command: Command) {
    match cluster.raft.propose_metadata(command.clone()).await {
        Ok(Outcome::Changed { epoch }) => {
            tracing::info!(target: LOG_TARGET, epoch, ?command, "advanced towards the cluster's goal")
        }
        outcome => {
            tracing::debug!(target: LOG_TARGET, ?outcome, "the coordinator's proposal changed nothing")
        }
    }
}
