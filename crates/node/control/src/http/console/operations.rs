//! Moves leaders and replicas for the console, by the same plans as `rivermark cluster`.

use rivermark_cluster::{Command, Departure, GoalChange, Rejection, planner, prefer_leader};
use rivermark_console::backend::Operation;
use rivermark_inspect::Failure;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_types::{NodeId, ShardId};

use crate::health::goal::statistics;
use crate::node::Node;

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

pub(super) async fn start(node: &Node, operation: Operation) -> Result<(), Failure> {
    let Operation::Drain { node: drained } = operation else {
        for (shard, replicas) in plan(node, operation).await? {
            change(&node.cluster, Command::SetReplicas { shard, replicas }).await?;
        }
        return Ok(());
    };
    change(&node.cluster, Command::SetGoal(drain_of(NodeId::new(drained)))).await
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
