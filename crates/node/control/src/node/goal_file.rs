//! Reads this node's `goal-file`, and has the cluster adopt it while this node leads the metadata shard.

use std::sync::Arc;
use std::time::Duration;

use rivermark_audit::AuditEvent;
use rivermark_cluster::{Adoption, Command, GoalChange};
use rivermark_config::GoalFile;
use rivermark_raft::{CLOCK_DIFFERENCE_MAX_MS, offload};
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_types::NodeId;
use rivermark_wire::peer::NodeStatus;

use crate::health::checks::goal_files;
use crate::node::Node;

const LOG_TARGET: &str = "rivermark_server::node::goal_file";
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub async fn follow(node: Arc<Node>) {
    let Node { config, cluster, health_monitor, lifetime, .. } = &*node;
    let mut ticks = cluster.raft.ticks(INTERVAL);
    // The numbers that the cluster had while it could not record them. An operator who overrides one completes the upgrade.
    let mut unrecorded = None;
    let rounds = async {
        while !config.goal_file.as_os_str().is_empty() {
            let path = config.goal_file.clone();
            let Ok(read) = offload(move || GoalFile::read(&path)).await else { return };
            *health_monitor.goal_file.lock() = Some(read);
            let mut adoption = health_monitor.adoption().and_then(Result::ok).unwrap_or_default();
            if adoption.changes.is_empty() && adoption.refusals.is_empty() {
                unrecorded = adoption.record;
            } else if adoption.record == unrecorded {
                adoption.changes.clear();
            }
            if cluster.leads_metadata()
                && let Err(reason) = adopt(&node, adoption).await
            {
                tracing::info!(target: LOG_TARGET, reason, "cannot adopt the goal file yet");
            }
            ticks.tick().await;
        }
    };
    lifetime.stopping.run_until_cancelled(rounds).await;
}

async fn adopt(
    Node { cluster, health_monitor, .. }: &Node,
    Adoption { changes, record, .. }: Adoption,
) -> Result<(), String> {
    let Some(record) = record else { return Ok(()) };
    // An orchestrator updates the files one by one, and the next leader might otherwise go back to the old numbers.
    let responses = health_monitor.poll_nodes().await;
    if let Some(difference) = goal_files::check(&responses) {
        return Err(difference.what);
    }
    let has_wrong_clock = |node: &&NodeStatus| node.clock_ahead_ms.unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS;
    let wrong_clocks =
        responses.values().flatten().filter(has_wrong_clock).map(|node| NodeId::new(node.id)).collect();
    for request in changes {
        if let GoalChange::Replicate(replication) = request.change
            && cluster.topology().may_follow_clocks_of(&wrong_clocks, replication)
        {
            return Err(
                "a lower replication could leave a shard to a wrong clock, which the status names".to_owned()
            );
        }
        let event = AuditEvent::new(b"goal file", None, "cluster goal", request.to_string().as_bytes());
        let result = change(cluster, Command::for_goal(&cluster.topology(), request)).await;
        event.finish(result.as_ref().err().map(String::as_str));
        result?;
    }
    change(cluster, Command::RecordConfiguredGoal(record)).await
}

async fn change(cluster: &ClusterHandle, command: Command) -> Result<(), String> {
    let changed = cluster.change(command).await.map_err(|error| error.to_string())?;
    changed.map(drop).map_err(|rejection| rejection.to_string())
}
