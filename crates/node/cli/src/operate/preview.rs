//! `--dry-run`: prints the steps to a goal, and changes nothing.

use rivermark_cluster::preview::{Action, preview};
use rivermark_cluster::{GoalChange, Topology};
use rivermark_control::health::goal::statistics;
use rivermark_inspect::status::{ClusterStatus, GoalStatus, describe_left, name_slots};
use rivermark_output::result::{self, json};
use rivermark_output::{human, say};

/// # Errors
/// The cluster would refuse the goal.
pub(super) fn print(
    topology: &Topology,
    status: &ClusterStatus,
    change: GoalChange,
    replication: Option<u32>,
) -> anyhow::Result<()> {
    let changes = topology.in_order(Some(change), replication);
    let wanted = changes.iter().try_fold(topology.clone(), |topology, change| topology.with_goal(*change))?;
    let mut statistics = statistics(status);
    if !wanted.goal().is_empty() {
        say!("goal: {}", wanted.goal());
    }
    let joined = wanted.with_missing_nodes();
    let like = statistics.nodes.values().next().copied();
    for node in wanted.missing_nodes() {
        let zone = joined.zone(node);
        say!(
            "node {node} joins{}",
            if zone.is_empty() { String::new() } else { format!(", presumably in zone {zone}") }
        );
        statistics.nodes.extend(like.map(|like| (node, like.emptied())));
    }
    let preview = preview(&joined, &statistics);
    for action in &preview.actions {
        say!("{}", describe(action));
    }
    for blocker in &preview.blockers {
        say!("blocked: {blocker}");
    }
    // As in the status, a new shard is part of its first migration.
    let steps = preview.actions.iter().filter(|action| !matches!(action, Action::AddShard { .. }));
    let left = GoalStatus {
        steps_left: (wanted.missing_nodes().count() + steps.count()) as u64,
        bytes_left: preview.bytes,
        seconds_left: preview.seconds,
        blockers: preview.blockers.iter().map(ToString::to_string).collect(),
        ..GoalStatus::default()
    };
    result::record(json!({
        "steps": Vec::from_iter(preview.actions.iter().map(describe)),
        "bytes": left.bytes_left,
        "seconds": left.seconds_left,
        "blockers": left.blockers,
    }));
    say!("{}; nothing was changed", describe_left(&left));
    Ok(())
}

fn describe(action: &Action) -> String {
    match action {
        Action::Move { shard, from, to, bytes } => match (from, to) {
            (Some(from), Some(to)) => {
                format!("shard {shard} moves from node {from} to node {to}: {}", human::bytes(*bytes))
            }
            (None, Some(to)) => {
                format!("shard {shard} gets a replica on node {to}: {}", human::bytes(*bytes))
            }
            (from, None) => {
                format!("shard {shard} gives up its replica on node {}", from.unwrap_or_default())
            }
        },
        Action::AddShard { shard, replicas } => {
            let nodes: Vec<String> = replicas.iter().map(ToString::to_string).collect();
            format!(
                "shard {shard} is created on node{} {}",
                if nodes.len() == 1 { "" } else { "s" },
                nodes.join(", ")
            )
        }
        Action::Migrate { source, target, slots, bytes } => format!(
            "shard {source} passes {} to shard {target}: about {}, on the same nodes",
            name_slots(&slots.to_string()),
            human::bytes(*bytes)
        ),
        Action::RemoveNode(node) => format!("node {node} is removed"),
    }
}
