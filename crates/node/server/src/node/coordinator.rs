//! Carries out the cluster's goal while this node leads the metadata shard.
//!
//! It keeps no state: each round polls the nodes, asks the planner, and proposes the steps that can start. So the next leader
//! continues wherever this one stops.

mod migrations;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use rivermark_cluster::planner::can_spread;
use rivermark_cluster::{Command, GoalChange, Outcome, Step};
use tokio::time::sleep;

use self::migrations::Driver;
use crate::cluster::handle::ClusterHandle;
use crate::node::Node;

const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Between two rounds while there is a goal. A round asks every node for its status.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    let Node { config, cluster, shards, health_monitor, lifetime, .. } = &*node;
    let driver = Driver::new(cluster, shards);
    let (mut ticks, mut changes) = (cluster.raft.ticks(IDLE_INTERVAL), cluster.watch_topology());
    let mut spread_at = 0;
    let rounds = async {
        loop {
            // Every node does this, so that CONFIG SET takes effect.
            cluster.raft.set_move_rate(config.move_bytes_per_second());
            let topology = Arc::clone(&changes.borrow_and_update());
            let leads = cluster.leads_metadata();
            if leads && topology.needs_coordinator() {
                let mut steps = health_monitor.plan(Arc::clone(&topology)).await.steps;
                if driver.is_backing_off() {
                    steps.retain(|step| !matches!(step, Step::BeginMigration { .. }));
                }
                if !steps.is_empty() {
                    propose(cluster, Command::TakeSteps { epoch: topology.epoch(), steps }).await;
                }
                sleep(ROUND_INTERVAL).await;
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

/// The next round plans again, whatever the outcome.
async fn propose(cluster: &ClusterHandle, command: Command) {
    match cluster.raft.propose_metadata(command.clone()).await {
        Ok(Outcome::Changed { epoch }) => {
            tracing::info!(epoch, ?command, "advanced towards the cluster's goal")
        }
        outcome => tracing::debug!(?outcome, "the coordinator's proposal changed nothing"),
    }
}
