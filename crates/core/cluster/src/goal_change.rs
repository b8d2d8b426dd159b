//! Checks what an operator asks for, and records it in the topology.

use rivermark_types::limits::{NODES_MAX, SHARDS_MAX};
use rivermark_types::{NodeId, versions};

use crate::goal::{Departure, Goal, GoalChange};
use crate::outcome::Rejection;
use crate::topology::{Node, NodeState, Topology};

impl Topology {
    /// The change for `scale`. Without a number of shards, shards are only added, up to one for each node, and only if the
    /// cluster's version allows.
    pub fn scale_change(&self, nodes: u64, shards: Option<u32>) -> GoalChange {
        let current = self.goal.shards.unwrap_or_else(|| self.shard_count());
        let added = u32::try_from(nodes)
            .ok()
            .filter(|count| *count > current && self.version >= versions::RESHARDING);
        shards
            .or(added)
            .map_or(GoalChange::Scale(nodes), |shards| GoalChange::ScaleWithShards { nodes, shards })
    }

    /// Returns the topology with the changed goal, in which the nodes that are to leave are draining.
    ///
    /// # Errors
    /// The goal cannot be reached, or contradicts the current one.
    pub fn with_goal(&self, change: GoalChange) -> Result<Self, Rejection> {
        let mut goal = self.goal.clone();
        match change {
            GoalChange::Scale(count) => self.scale(&mut goal, count)?,
            GoalChange::ScaleWithShards { nodes, shards } => {
                self.scale(&mut goal, nodes)?;
                goal.shards = Some(shards);
            }
            GoalChange::Reshard(count) => (goal.shards, goal.rebalance) = (Some(count), true),
            GoalChange::Isolate(slot) => {
                // The merge of a cancelled undo still finishes.
                let is_migrating = self.migrations.iter().any(|migration| migration.slots.contains(slot));
                if goal.unisolate.remove(&slot) || !self.isolated.contains(&slot) || is_migrating {
                    goal.isolate.insert(slot);
                }
            }
            GoalChange::Unisolate(slot) => {
                if goal.isolate.remove(&slot) || self.isolated.contains(&slot) {
                    goal.unisolate.insert(slot);
                }
            }
            GoalChange::Rebalance => goal.rebalance = true,
            GoalChange::Depart(node, departure) => {
                self.check_departure(node, departure)?;
                // A drain is the first half of a removal.
                if departure != Departure::Drain || !goal.departures.contains_key(&node) {
                    goal.departures.insert(node, departure);
                }
            }
            GoalChange::Cancel => goal = Goal::default(),
        }
        if change.version() >= versions::RESHARDING && !matches!(change, GoalChange::Unisolate(_)) {
            self.check_shard_count(&goal)?;
        }
        let mut changed = Self { goal, ..self.clone() };
        for node in changed.nodes.values_mut() {
            if changed.goal.departure(node.id).is_some() {
                node.state = NodeState::Draining;
            } else if self.goal.departure(node.id).is_some() {
                node.state = NodeState::Active;
            }
        }
        if change == GoalChange::Cancel && !self.goal.is_empty() {
            changed.cancelled_at = self.epoch + 1;
        }
        changed.check_replicas_can_move().map(|()| changed)
    }

    /// The nodes that the goal includes, and that are not members yet.
    pub fn missing_nodes(&self) -> impl Iterator<Item = NodeId> {
        (1..=self.goal.nodes.unwrap_or(0)).map(NodeId::new).filter(|node| !self.nodes.contains_key(node))
    }

    /// The topology as it would be if the missing nodes joined, each in the zone that has the fewest nodes. It is for
    /// previews: their addresses are made up.
    pub fn with_missing_nodes(&self) -> Self {
        let mut joined = self.clone();
        for id in self.missing_nodes() {
            let size =
                |zone: &&String| joined.active_nodes().filter(|node| joined.zone(*node) == *zone).count();
            let zone = self.zones.values().min_by_key(size).cloned();
            joined.zones.extend(zone.map(|zone| (id, zone)));
            joined.nodes.extend(
                self.nodes
                    .values()
                    .next()
                    .map(|like| (id, Node { id, state: NodeState::Active, ..like.clone() })),
            );
        }
        joined
    }

    fn scale(&self, goal: &mut Goal, count: u64) -> Result<(), Rejection> {
        self.check_node_count(count)?;
        (goal.nodes, goal.rebalance) = (Some(count), true);
        // The newer request wins.
        goal.departures.retain(|node, departure| node.get() > count || *departure == Departure::Drain);
        Ok(())
    }

    /// The limit includes the shards of isolated slots.
    fn check_shard_count(&self, goal: &Goal) -> Result<(), Rejection> {
        let shared = goal.shards.unwrap_or_else(|| self.shard_count()) as usize;
        let total = shared + self.isolated.union(&goal.isolate).count();
        if shared == 0 || total > SHARDS_MAX { Err(Rejection::ShardCount) } else { Ok(()) }
    }

    fn check_node_count(&self, count: u64) -> Result<(), Rejection> {
        let replicas = self.shards.values().map(|shard| shard.replicas.len() as u64).max().unwrap_or(1);
        match count {
            _ if !(1..=NODES_MAX as u64).contains(&count) => Err(Rejection::NodeCount),
            _ if count < replicas => Err(Rejection::TooFewNodes { replicas }),
            _ => Ok(()),
        }
    }

    fn check_departure(&self, node: NodeId, departure: Departure) -> Result<(), Rejection> {
        let state = |node| self.node(node).map(|known| known.state).ok_or(Rejection::NodeUnknown { node });
        state(node)?;
        if let Departure::ReplaceWith(successor) = departure {
            if successor == node {
                return Err(Rejection::SameNode { node });
            }
            if state(successor)? == NodeState::Draining {
                return Err(Rejection::NodeDraining { node: successor });
            }
        }
        if departure != Departure::Drain && self.goal.includes(node) {
            return Err(Rejection::ConflictsWithGoal { node });
        }
        Ok(())
    }

    fn check_replicas_can_move(&self) -> Result<(), Rejection> {
        let joining = self.missing_nodes().count();
        for shard in self.shards.values().filter(|shard| !self.is_idle(shard)) {
            let spare = self.active_nodes().filter(|node| !shard.replicas.contains(node)).count() + joining;
            let mut leaving = shard.replicas.iter().filter(|node| self.goal.departure(**node).is_some());
            if let Some(&node) = leaving.nth(spare) {
                return Err(Rejection::NoEligibleNode { shard: shard.id, node });
            }
        }
        Ok(())
    }
}
