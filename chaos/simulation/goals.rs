//! Goals under faults: random ones while faults are injected, and the check that the last one is reached.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_cluster::{Command, Departure, GoalChange, NodeState, Shard, Topology};
use rivermark_raft::AdminClient;
use rivermark_types::NodeId;
use tokio::time::{Instant, sleep};

use crate::cluster::ClusterSpec;

const REPLICATION: u32 = 3;
/// How long a healed cluster may take to reach a goal.
const REACH_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// One node can leave. It shares a zone with the first.
pub fn fit(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { nodes: 4, replication: REPLICATION, zones: 3, ..spec }
}

pub fn random_command(random: &mut StdRng, nodes: u64) -> Command {
    // The checks ask the first node for the cluster's status.
    let node = NodeId::new(random.random_range(2..=nodes));
    let other = NodeId::new(random.random_range(1..=nodes));
    Command::SetGoal(match random.random_range(0..10) {
        0..3 => GoalChange::Scale(random.random_range(nodes - 1..=nodes)),
        3 => GoalChange::Rebalance,
        4 => GoalChange::Depart(node, Departure::Drain),
        5 => GoalChange::Depart(node, Departure::Remove),
        6 => GoalChange::Depart(node, Departure::ReplaceWith(other)),
        7 => GoalChange::Cancel,
        // Fewer would not tolerate the loss of a disk.
        8 => GoalChange::Replicate(random.random_range(REPLICATION..=REPLICATION + 1)),
        _ => return Command::SetNodeState { node, state: NodeState::Active },
    })
}

/// Whether the members are these nodes, no goal is left, and no shard has two replicas in a zone.
pub fn is_reached(topology: &Topology, nodes: u64) -> bool {
    let is_spread = |shard: &Shard| {
        let in_zone_of = |node: &NodeId| {
            shard.replicas.iter().filter(|other| topology.zone(**other) == topology.zone(*node)).count()
        };
        shard.replicas.iter().all(|node| in_zone_of(node) == 1)
    };
    topology.goal().is_empty()
        && topology.active_nodes().map(NodeId::get).eq(1..=nodes)
        && topology.nodes().len() as u64 == nodes
        && topology.shards().values().all(is_spread)
}

/// Puts every node back into service, whatever the earlier goals have left.
///
/// # Errors
/// The cluster does not get there.
pub async fn restore(operator: &AdminClient, nodes: u64) -> Result<(), String> {
    let deadline = Instant::now() + REACH_TIMEOUT;
    let scale = Command::SetGoal(GoalChange::Scale(nodes));
    let replicate = Command::SetGoal(GoalChange::Replicate(REPLICATION));
    let mut is_set = false;
    loop {
        is_set =
            is_set || operator.propose(&replicate).await.is_ok() && operator.propose(&scale).await.is_ok();
        let topology = operator.current_topology().await.unwrap_or_default();
        if is_set && is_reached(&topology, nodes) {
            return Ok(());
        }
        // A scale skips a node that is being replaced, and waits for another id, which the simulation lacks.
        if !topology.goal().exempt.is_empty() {
            is_set &= operator.propose(&Command::SetGoal(GoalChange::Cancel)).await.is_err();
        }
        if Instant::now() >= deadline {
            return Err(format!(
                "the goal of {nodes} nodes was not reached: {:?}, {:?}",
                topology.goal(),
                topology.shards()
            ));
        }
        for node in topology.nodes().values().filter(|node| node.state == NodeState::Draining) {
            // The next round tries again.
            let _ =
                operator.propose(&Command::SetNodeState { node: node.id, state: NodeState::Active }).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}
