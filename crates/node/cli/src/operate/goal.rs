//! Sets a goal, and follows the cluster on its way there.

use std::time::Duration;

use anyhow::bail;
use rivermark_cluster::Command;
use rivermark_cluster::{Departure, GoalChange, GoalRequest, NodeState, Shard, Topology};
use rivermark_inspect::status::{ClusterStatus, GoalStatus, ShardState, describe_left};
use rivermark_output::say;
use rivermark_raft::AdminClient;
use rivermark_raft::check_upgrade_window;
use rivermark_types::NodeId;
use tokio::time::{Instant, sleep};

use super::progress::Progress;
use super::rpc::{POLL_INTERVAL, status};
use crate::client::Client;

pub(super) struct GoalRunner<'a> {
    pub(super) operator: &'a AdminClient,
    pub(super) client: &'a Client,
    pub(super) wait_max: Duration,
    pub(super) change: GoalChange,
    /// The replication of a `scale`.
    pub(super) replication: Option<u32>,
    /// Whether a `scale` returns once the surplus nodes are gone.
    pub(super) ends_at_removal: bool,
}

impl GoalRunner<'_> {
    pub(super) async fn run(&self, requests: Vec<GoalRequest>) -> anyhow::Result<()> {
        let topology = self.operator.topology().await?;
        check_upgrade_window(&topology).map_err(anyhow::Error::msg)?;
        let changes: Vec<GoalChange> = requests.iter().map(|request| request.change).collect();
        let wanted =
            changes.iter().try_fold(topology.clone(), |topology, change| topology.with_goal(*change))?;
        let is_scale = node_count(self.change).is_some();
        let mut set_at = topology.epoch();
        for request in requests {
            set_at = self.operator.change(&Command::for_goal(&topology, request)).await?;
        }
        if !wanted.goal().is_empty() {
            say!("goal: {}", wanted.goal());
        }
        let progress = self.follow(&topology, set_at).await?;
        let drained = wanted.nodes().values().filter(|node| node.state == NodeState::Draining);
        for node in drained.map(|node| node.id).filter(|node| is_scale && wanted.goal().includes(*node)) {
            say!("node {node} stays drained, and gets no replicas until `rivermark cluster undrain {node}`");
        }
        say!("{}", self.conclusion(&topology, &progress));
        Ok(())
    }

    /// `set_at` is the epoch at which the cluster has stored the goal.
    async fn follow(&self, topology: &Topology, set_at: u64) -> anyhow::Result<Progress> {
        let deadline = Instant::now() + self.wait_max;
        let mut progress = Progress::new(topology, self.change);
        let mut last = None;
        loop {
            // The queried node may be restarting, or may not have heard of the goal yet.
            if let Some(status) = status(self.client).await.ok().filter(|status| status.epoch >= set_at) {
                match self.check(&status, set_at).await? {
                    Round::Reached => {
                        for line in &progress.lines(&status, None, Instant::now()) {
                            say!("{line}");
                        }
                        return Ok(progress);
                    }
                    Round::Pending(left) => {
                        for line in &progress.lines(&status, Some(&left), Instant::now()) {
                            say!("{line}");
                        }
                        last = Some(*left);
                    }
                    Round::Unknown => {}
                }
            }
            if Instant::now() >= deadline {
                bail!(timed_out(self.wait_max, last.as_ref()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn check(&self, status: &ClusterStatus, set_at: u64) -> anyhow::Result<Round> {
        let replication =
            if self.ends_at_removal { None } else { self.replication.map(GoalChange::Replicate) };
        let changes = || [self.change].into_iter().chain(replication);
        let is_left = |goal: &&GoalStatus| {
            changes().any(|change| is_pending(change, self.ends_at_removal, goal, status))
        };
        if let Some(goal) = status.goal.as_ref().filter(is_left) {
            return Ok(Round::Pending(Box::new(goal.clone())));
        }
        let Some(topology) =
            self.operator.topology().await.ok().filter(|known| known.epoch() >= status.epoch)
        else {
            return Ok(Round::Unknown);
        };
        if !changes().all(|change| is_reached(change, self.ends_at_removal, &topology, set_at)) {
            bail!("another command has cancelled or replaced the goal: see `rivermark cluster status`");
        }
        Ok(Round::Reached)
    }

    fn conclusion(&self, before: &Topology, progress: &Progress) -> String {
        let removed = |node: NodeId| format!("node {node} was removed from the cluster");
        match self.change {
            GoalChange::Scale(count) | GoalChange::ScaleWithShards { nodes: count, .. }
                if self.ends_at_removal =>
            {
                format!("no member has an id above {count}")
            }
            GoalChange::ScaleWithShards { shards, .. } => {
                format!(
                    "the members are {}, with {}, and their replicas are balanced",
                    progress.members(),
                    stream_shards(shards)
                )
            }
            GoalChange::Reshard(shards) => {
                let isolated =
                    if before.isolated_slots().is_empty() { "" } else { ", besides those of isolated slots" };
                format!("the cluster has {}{isolated}", stream_shards(shards))
            }
            GoalChange::Isolate(slot) => format!("slot {} has a shard of its own", slot.get()),
            GoalChange::Unisolate(slot) => format!("slot {} is not isolated", slot.get()),
            GoalChange::Scale(_) => {
                format!("the members are {}, and their replicas are balanced", progress.members())
            }
            GoalChange::Replicate(1) => "each shard has 1 replica".to_owned(),
            GoalChange::Replicate(count) => format!("each shard has {count} replicas"),
            GoalChange::Depart(node, Departure::Drain) => {
                format!("node {node} is drained and holds no replicas")
            }
            GoalChange::Depart(node, Departure::Remove) => format!("{}: stop its process", removed(node)),
            GoalChange::Depart(old, Departure::ReplaceWith(new)) => {
                let took_over =
                    |shard: &Shard| !shard.replicas.contains(&new) && progress.is_on(shard.id, new);
                if before
                    .shards_on(old)
                    .filter(|shard| ShardState::of(shard, before).is_active())
                    .all(took_over)
                {
                    format!("node {new} took over the replicas of node {old}; {}", removed(old))
                } else {
                    format!("replicas that node {new} could not take went to other nodes; {}", removed(old))
                }
            }
            GoalChange::Rebalance | GoalChange::Cancel if progress.moves() == 0 => {
                "replicas are already balanced".to_owned()
            }
            GoalChange::Rebalance | GoalChange::Cancel => "replicas are balanced".to_owned(),
        }
    }
}

fn stream_shards(count: u32) -> String {
    format!("{count} stream shard{}", if count == 1 { "" } else { "s" })
}

fn node_count(change: GoalChange) -> Option<u64> {
    match change {
        GoalChange::Scale(nodes) | GoalChange::ScaleWithShards { nodes, .. } => Some(nodes),
        _ => None,
    }
}

/// Whether the cluster is still working on this part of its goal.
fn is_pending(change: GoalChange, ends_at_removal: bool, goal: &GoalStatus, status: &ClusterStatus) -> bool {
    match change {
        GoalChange::Scale(count) | GoalChange::ScaleWithShards { nodes: count, .. } if ends_at_removal => {
            goal.nodes == Some(count) && status.nodes.iter().any(|node| node.id > count)
        }
        GoalChange::Scale(count) => goal.nodes == Some(count),
        GoalChange::ScaleWithShards { nodes, shards } => {
            (goal.nodes, goal.shards) == (Some(nodes), Some(shards))
        }
        GoalChange::Reshard(count) => goal.shards == Some(count),
        GoalChange::Replicate(count) => goal.replication == Some(count),
        GoalChange::Isolate(slot) => goal.isolating.contains(&slot.get()),
        GoalChange::Unisolate(slot) => goal.unisolating.contains(&slot.get()),
        GoalChange::Depart(node, _) => goal.leaving.contains(&node.get()),
        GoalChange::Rebalance | GoalChange::Cancel => goal.rebalance,
    }
}

/// For a goal that was set at the epoch `set_at`, and is no longer pending.
fn is_reached(change: GoalChange, ends_at_removal: bool, topology: &Topology, set_at: u64) -> bool {
    let goal = topology.goal();
    let is_cancelled = topology.cancelled_at() > set_at;
    let highest = topology.nodes().keys().max().map_or(0, |node| node.get());
    let has_nodes = |count| {
        // Other commands may have added or removed nodes by name meanwhile.
        let are_members = || (highest, topology.nodes().len() as u64) == (count, count);
        goal.nodes.is_none_or(|wanted| wanted == count)
            && topology.requested_nodes().map_or_else(are_members, |it| it == count)
    };
    let has_shards =
        |count| goal.shards.is_none_or(|wanted| wanted == count) && topology.shard_count() == count;
    match change {
        GoalChange::Scale(count) | GoalChange::ScaleWithShards { nodes: count, .. } if ends_at_removal => {
            highest <= count
        }
        GoalChange::Scale(count) => !is_cancelled && has_nodes(count),
        GoalChange::ScaleWithShards { nodes, shards } => {
            !is_cancelled && has_nodes(nodes) && has_shards(shards)
        }
        GoalChange::Reshard(count) => !is_cancelled && has_shards(count),
        GoalChange::Replicate(count) => topology.replication() == count as usize,
        GoalChange::Isolate(slot) => {
            !is_cancelled && topology.isolated_slots().contains(&slot) && !goal.unisolate.contains(&slot)
        }
        GoalChange::Unisolate(slot) => {
            !is_cancelled && !topology.isolated_slots().contains(&slot) && !goal.isolate.contains(&slot)
        }
        GoalChange::Depart(node, Departure::Drain) => topology.active_nodes().all(|active| active != node),
        GoalChange::Depart(node, _) => topology.node(node).is_none(),
        GoalChange::Rebalance | GoalChange::Cancel => !is_cancelled,
    }
}

enum Round {
    Reached,
    Pending(Box<GoalStatus>),
    /// The nodes' answers do not fit together yet.
    Unknown,
}

fn timed_out(waited: Duration, last: Option<&GoalStatus>) -> String {
    let left = last.map_or_else(|| "the goal not yet reached".to_owned(), describe_left);
    let blocker = last
        .and_then(|goal| goal.blockers.first())
        .map_or_else(String::new, |blocker| format!("; {blocker}"));
    let next = "The cluster continues by itself: see `rivermark cluster status`, or stop it with `rivermark cluster cancel`";
    format!("timed out after {} s with {left}{blocker}. {next}", waited.as_secs())
}

#[cfg(test)]
mod tests {
    use rivermark_types::Slot;

    use super::*;
    use crate::operate::split::tests::cluster;

    #[test]
    fn a_goal_that_was_replaced_or_cancelled_is_not_reached() {
        let idle = cluster();
        let slot = Slot::of(b"orders");
        let replaced = idle.with_goal(GoalChange::Reshard(5)).expect("valid");
        let cancelled = replaced.with_goal(GoalChange::Cancel).expect("valid");
        let isolating = idle.with_goal(GoalChange::Isolate(slot)).expect("valid");
        let scale = |nodes, shards| GoalChange::ScaleWithShards { nodes, shards };
        for (change, topology, expected) in [
            (GoalChange::Reshard(3), &idle, true),
            (GoalChange::Reshard(4), &idle, false),
            (GoalChange::Reshard(3), &replaced, false),
            (GoalChange::Reshard(3), &cancelled, false),
            (scale(3, 3), &idle, true),
            (scale(3, 4), &idle, false),
            (scale(4, 3), &idle, false),
            (GoalChange::Isolate(slot), &idle, false),
            (GoalChange::Unisolate(slot), &idle, true),
            (GoalChange::Unisolate(slot), &isolating, false),
        ] {
            assert_eq!(
                is_reached(change, false, topology, idle.epoch()),
                expected,
                "{change:?} {}",
                topology.goal()
            );
        }
        assert!(is_reached(scale(3, 5), true, &replaced, idle.epoch()), "a hook does not wait for shards");
    }
}
