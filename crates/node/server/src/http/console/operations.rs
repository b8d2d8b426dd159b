//! Moves leaders and replicas for the console, by the same plans as `rivermark cluster`.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::planner;
use rivermark_cluster::{
    Command, Departure, GoalChange, NodeState, Rejection, Step, prefer_leader, versions,
};
use rivermark_console::backend::Operation;
use rivermark_inspect::Failure;
use rivermark_types::{NodeId, ShardId};

use crate::cluster::handle::ClusterHandle;
use crate::health::goal::statistics;
use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The shards that the operation changes, with their new replicas.
pub(super) async fn plan(node: &Node, operation: Operation) -> Result<Vec<(ShardId, Vec<NodeId>)>, Failure> {
    let topology = node.cluster.topology();
    match operation {
        Operation::Lead { shard, node } => {
            prefer_leader(&topology, ShardId::new(shard), NodeId::new(node)).map_err(invalid)
        }
        Operation::Drain { node: drained } => {
            let wanted = topology.with_goal(drain_of(NodeId::new(drained))).map_err(invalid)?;
            let plan = planner::plan(&wanted, &statistics(&node.health_monitor.cluster_status().await));
            let moves = plan.moves.into_iter().filter(|planned| planned.from == Some(NodeId::new(drained)));
            Ok(moves.map(|planned| (planned.shard, planned.replicas)).collect())
        }
    }
}

pub(super) async fn start(node: &Arc<Node>, operation: Operation) -> Result<(), Failure> {
    let Operation::Drain { node: drained } = operation else {
        for (shard, replicas) in plan(node, operation).await? {
            change(&node.cluster, Command::SetReplicas { shard, replicas }).await?;
        }
        return Ok(());
    };
    let (node, drained) = (Arc::clone(node), NodeId::new(drained));
    if node.cluster.topology().version() >= versions::GOALS {
        return change(&node.cluster, Command::SetGoal(drain_of(drained))).await;
    }
    change(&node.cluster, Command::SetNodeState { node: drained, state: NodeState::Draining }).await?;
    tokio::spawn(async move {
        if let Some(Err(failure)) = node.lifetime.stopping.run_until_cancelled(drain(&node, drained)).await {
            let what =
                format!("failed to drain node {drained}: {}. Drain it again to resume", failure.message());
            tracing::warn!("{what}");
            node.health_monitor.events.note(what);
        }
    });
    Ok(())
}

/// Stands in for the coordinator in a cluster that cannot store goals yet. It ends if the node is put back into service.
async fn drain(node: &Node, drained: NodeId) -> Result<(), Failure> {
    loop {
        let topology = node.cluster.topology();
        if topology.node(drained).is_none_or(|node| node.state != NodeState::Draining) {
            return Ok(());
        }
        let wanted = topology.with_goal(drain_of(drained)).map_err(invalid)?;
        let steps = node.health_monitor.plan(Arc::new(wanted)).await.steps;
        if steps.contains(&Step::FinishDrain(drained)) {
            return Ok(());
        }
        for command in steps.into_iter().filter_map(Step::into_command) {
            change(&node.cluster, command).await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn drain_of(node: NodeId) -> GoalChange {
    GoalChange::Depart(node, Departure::Drain)
}

async fn change(cluster: &ClusterHandle, command: Command) -> Result<(), Failure> {
    let outcome = cluster.change(command).await.map_err(|error| Failure::Unavailable(error.to_string()))?;
    outcome.map(drop).map_err(invalid)
}

fn invalid(rejection: Rejection) -> Failure {
    Failure::Invalid(rejection.to_string())
}
