//! Moves leaders and replicas for the console, by the same plans as `rivermark cluster`.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::placement::{self, Move};
use rivermark_cluster::{Command, NodeState};
use rivermark_console::backend::Operation;
use rivermark_inspect::Failure;
use rivermark_types::{NodeId, ShardId};

use crate::cluster::handle::ClusterHandle;
use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn plan(cluster: &ClusterHandle, operation: Operation) -> Result<Vec<Move>, Failure> {
    let topology = cluster.topology();
    let plan = match operation {
        Operation::Lead { shard, node } => {
            placement::moves_to_lead(&topology, ShardId::new(shard), NodeId::new(node))
        }
        Operation::Drain { node } => placement::moves_off(&topology, NodeId::new(node)),
    };
    plan.map_err(|error| Failure::Invalid(error.to_string()))
}

pub(super) async fn start(node: &Arc<Node>, operation: Operation) -> Result<(), Failure> {
    let Operation::Drain { node: drained } = operation else {
        for Move { shard, replicas } in plan(&node.cluster, operation)? {
            change(&node.cluster, Command::SetReplicas { shard, replicas }).await?;
        }
        return Ok(());
    };
    let (node, drained) = (Arc::clone(node), NodeId::new(drained));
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

/// Moves one replica at a time. The plan is recomputed before each move, so that `undrain` and other changes are
/// respected.
async fn drain(node: &Node, drained: NodeId) -> Result<(), Failure> {
    let is_draining =
        || node.cluster.topology().node(drained).is_some_and(|node| node.state == NodeState::Draining);
    while is_draining() {
        let next = plan(&node.cluster, Operation::Drain { node: drained.get() })?.into_iter().next();
        let Some(Move { shard, replicas }) = next else {
            node.health_monitor.events.note(format!("node {drained} is drained and holds no replicas"));
            break;
        };
        change(&node.cluster, Command::SetReplicas { shard, replicas }).await?;
        while is_draining() && !is_settled(node, shard).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn is_settled(node: &Node, shard: ShardId) -> bool {
    node.health_monitor.cluster_status().await.shards.iter().filter(|line| line.id == shard.get()).all(
        |line| {
            line.leader.is_some()
                && line.replicas.iter().all(|replica| matches!(&*replica.role, "leader" | "follower"))
        },
    )
}

async fn change(cluster: &ClusterHandle, command: Command) -> Result<(), Failure> {
    let outcome = cluster.change(command).await.map_err(|error| Failure::Unavailable(error.to_string()))?;
    outcome.map(drop).map_err(|rejection| Failure::Invalid(rejection.to_string()))
}
