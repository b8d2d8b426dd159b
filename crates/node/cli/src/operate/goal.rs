//! Sets a goal, and follows the cluster on its way there.
//!
//! An upgraded cluster can store goals only once its version is raised, and that needs every member. So that a dead node can be
//! removed first, this program then runs the planner itself.

use std::time::Duration;

use anyhow::bail;
use rivermark_cluster::planner::plan;
use rivermark_cluster::{Command, Departure, GoalChange, NodeState, Shard, Step, Topology, versions};
use rivermark_output::say;
use rivermark_raft::AdminClient;
use rivermark_server::health::goal::{describe_left, progress, statistics};
use rivermark_server::health::status::{ClusterStatus, GoalStatus};
use rivermark_types::NodeId;
use tokio::time::{Instant, sleep};

use super::progress::Progress;
use super::rpc::{POLL_INTERVAL, status};
use crate::client::Client;

pub(super) struct Pursuit<'a> {
    pub(super) operator: &'a AdminClient,
    pub(super) client: &'a Client,
    pub(super) wait_max: Duration,
    pub(super) change: GoalChange,
    /// Whether a `scale` returns once the surplus nodes are gone.
    pub(super) ends_at_removal: bool,
}

impl Pursuit<'_> {
    pub(super) async fn preview(&self) -> anyhow::Result<()> {
        let wanted = self.operator.topology().await?.with_goal(self.change)?;
        let mut statistics = statistics(&status(self.client).await?);
        say!("goal: {}", wanted.goal());
        let (joined, like) = (wanted.with_missing_nodes(), statistics.nodes.values().next().copied());
        for node in wanted.missing_nodes() {
            let zone = joined.zone(node);
            say!(
                "node {node} joins{}",
                if zone.is_empty() { String::new() } else { format!(", presumably in zone {zone}") }
            );
            statistics.nodes.extend(like.map(|like| (node, like.emptied())));
        }
        let plan = plan(&joined, &statistics);
        for planned in &plan.moves {
            let bytes = statistics.shards.get(&planned.shard).map_or(0, |shard| shard.size.disk);
            let bytes = rivermark_output::human::bytes(bytes);
            say!("shard {} moves from node {} to node {}: {bytes}", planned.shard, planned.from, planned.to);
        }
        plan.removals.iter().for_each(|node| say!("node {node} is removed"));
        plan.blockers.iter().for_each(|blocker| say!("blocked: {blocker}"));
        let mut left = progress(&joined, &plan);
        left.steps_left += wanted.missing_nodes().count() as u64;
        say!("{}; nothing was changed", describe_left(&left));
        Ok(())
    }

    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let topology = self.operator.topology().await?;
        let wanted = topology.with_goal(self.change)?;
        let is_scale = matches!(self.change, GoalChange::Scale(_));
        if is_scale {
            self.operator.require_version(&topology, versions::GOALS).await?;
        }
        let set_at = if is_scale || topology.version() >= versions::GOALS {
            Some(self.operator.change(&Command::SetGoal(self.change)).await?)
        } else {
            self.mark_draining().await?;
            None
        };
        say!("goal: {}", wanted.goal());
        let progress = self.follow(&topology, set_at).await?;
        let drained = wanted.nodes().values().filter(|node| node.state == NodeState::Draining);
        for node in drained.map(|node| node.id).filter(|node| is_scale && wanted.goal().includes(*node)) {
            say!("node {node} stays drained, and gets no replicas until `rivermark cluster undrain {node}`");
        }
        say!("{}", self.conclusion(&topology, &progress));
        Ok(())
    }

    /// `set_at` is the epoch at which the cluster has stored the goal, if it has.
    async fn follow(&self, topology: &Topology, set_at: Option<u64>) -> anyhow::Result<Progress> {
        let (deadline, mut progress, mut last) =
            (Instant::now() + self.wait_max, Progress::new(topology, self.change), None);
        loop {
            // The queried node may be restarting, or may not have heard of the goal yet.
            if let Some(status) = status(self.client).await.ok().filter(|status| Some(status.epoch) >= set_at)
            {
                let round = match set_at {
                    Some(epoch) => self.check(&status, epoch).await?,
                    None => self.take_steps(&status).await?,
                };
                match round {
                    Round::Reached => {
                        progress.lines(&status, None, Instant::now()).iter().for_each(|line| say!("{line}"));
                        return Ok(progress);
                    }
                    Round::Pending(left) => {
                        progress
                            .lines(&status, Some(&left), Instant::now())
                            .iter()
                            .for_each(|line| say!("{line}"));
                        last = Some(left);
                    }
                    Round::Unknown => {}
                }
            }
            if Instant::now() >= deadline {
                bail!(timed_out(self.wait_max, last.as_ref(), set_at.is_some()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A round while the cluster carries out the goal.
    async fn check(&self, status: &ClusterStatus, set_at: u64) -> anyhow::Result<Round> {
        let is_pending = |goal: &&GoalStatus| match self.change {
            GoalChange::Scale(count) if self.ends_at_removal => {
                goal.nodes == Some(count) && status.nodes.iter().any(|node| node.id > count)
            }
            GoalChange::Scale(count) => goal.nodes == Some(count),
            GoalChange::Depart(node, _) => goal.leaving.contains(&node.get()),
            GoalChange::Rebalance | GoalChange::Cancel => goal.rebalance,
        };
        if let Some(goal) = status.goal.as_ref().filter(is_pending) {
            return Ok(Round::Pending(goal.clone()));
        }
        let Some(topology) =
            self.operator.topology().await.ok().filter(|known| known.epoch() >= status.epoch)
        else {
            return Ok(Round::Unknown);
        };
        if !self.is_reached(&topology, set_at) {
            bail!("another command has cancelled or replaced the goal: see `rivermark cluster status`");
        }
        Ok(Round::Reached)
    }

    /// For a goal that is no longer pending.
    fn is_reached(&self, topology: &Topology, set_at: u64) -> bool {
        let highest = topology.nodes().keys().max().map_or(0, |node| node.get());
        let is_cancelled = topology.cancelled_at() > set_at;
        match self.change {
            GoalChange::Scale(count) if self.ends_at_removal => highest <= count,
            GoalChange::Scale(count) => {
                let is_replaced = topology.goal().nodes.is_some_and(|other| other != count);
                !is_cancelled && !is_replaced && (highest, topology.nodes().len() as u64) == (count, count)
            }
            GoalChange::Depart(node, Departure::Drain) => {
                topology.active_nodes().all(|active| active != node)
            }
            GoalChange::Depart(node, _) => topology.node(node).is_none(),
            GoalChange::Rebalance | GoalChange::Cancel => !is_cancelled,
        }
    }

    async fn mark_draining(&self) -> anyhow::Result<()> {
        let GoalChange::Depart(node, _) = self.change else { return Ok(()) };
        self.operator.propose(&Command::SetNodeState { node, state: NodeState::Draining }).await?;
        let checked = self.operator.topology().await?.with_goal(self.change);
        if checked.is_err() {
            // Other nodes were drained in the meantime.
            self.operator.propose(&Command::SetNodeState { node, state: NodeState::Active }).await?;
        }
        Ok(checked.map(drop)?)
    }

    /// A round while this program is the coordinator.
    async fn take_steps(&self, status: &ClusterStatus) -> anyhow::Result<Round> {
        let current = self.operator.current_topology().await.ok();
        let Some(topology) = current.filter(|topology| topology.epoch() == status.epoch) else {
            return Ok(Round::Unknown);
        };
        if let GoalChange::Depart(node, _) = self.change
            && topology.active_nodes().any(|active| active == node)
        {
            bail!("node {node} was put back into service by another command");
        }
        let wanted = topology.with_goal(self.change)?;
        let plan = plan(&wanted, &statistics(status));
        for command in plan.steps.iter().cloned().filter_map(Step::into_command) {
            self.operator.propose(&command).await?;
        }
        let is_last = plan.steps.iter().any(|step| !matches!(step, Step::Move { .. }));
        Ok(if is_last { Round::Reached } else { Round::Pending(progress(&wanted, &plan)) })
    }

    fn conclusion(&self, before: &Topology, progress: &Progress) -> String {
        let removed = |node: NodeId| format!("node {node} was removed from the cluster");
        match self.change {
            GoalChange::Scale(count) if self.ends_at_removal => format!("no member has an id above {count}"),
            GoalChange::Scale(count) => {
                format!("the members are nodes 1 to {count}, and their replicas are balanced")
            }
            GoalChange::Depart(node, Departure::Drain) => {
                format!("node {node} is drained and holds no replicas")
            }
            GoalChange::Depart(node, Departure::Remove) => format!("{}: stop its process", removed(node)),
            GoalChange::Depart(old, Departure::ReplaceWith(new)) => {
                let took_over =
                    |shard: &Shard| !shard.replicas.contains(&new) && progress.is_on(shard.id, new);
                if before.shards_on(old).all(took_over) {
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

enum Round {
    Reached,
    Pending(GoalStatus),
    /// The nodes' answers do not fit together yet.
    Unknown,
}

fn timed_out(waited: Duration, last: Option<&GoalStatus>, is_stored: bool) -> String {
    let left = last.map_or_else(|| "the goal not yet reached".to_owned(), describe_left);
    let blocker = last
        .and_then(|goal| goal.blockers.first())
        .map_or_else(String::new, |blocker| format!("; {blocker}"));
    let next = if is_stored {
        "The cluster continues by itself: see `rivermark cluster status`, or stop it with `rivermark cluster cancel`"
    } else {
        "Only the moves in flight will finish, because this cluster cannot store goals yet: run the command again to continue"
    };
    format!("timed out after {} s with {left}{blocker}. {next}", waited.as_secs())
}
