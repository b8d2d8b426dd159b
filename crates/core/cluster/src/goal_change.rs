//! Checks what an operator asks for, and records it in the topology.

use rivermark_types::limits::{NODES_MAX, SHARD_REPLICAS_MAX, SHARDS_MAX};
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

    /// A change of the number of nodes and one of the number of replicas, in the order in which each is possible.
    pub fn in_order(&self, scale: Option<GoalChange>, replication: Option<u32>) -> Vec<GoalChange> {
        let mut changes: Vec<_> = scale.into_iter().chain(replication.map(GoalChange::Replicate)).collect();
        if replication.is_some_and(|count| (count as usize) < self.replication()) {
            changes.reverse();
        }
        changes
    }

    /// The number of nodes that was last asked for. It tells a command that waits whether its number was replaced.
    pub fn requested_nodes(&self) -> Option<u64> {
        self.requested_nodes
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
            GoalChange::Replicate(count) => goal.replication = Some(self.check_replication(count)?),
            GoalChange::Depart(node, departure) => {
                self.check_departure(node, departure)?;
                if departure != Departure::Drain && goal.includes(node) {
                    self.exempt(&mut goal, node)?;
                }
                // Its replicas are on the others by now, so its successor would get none.
                goal.rebalance |= matches!(departure, Departure::ReplaceWith(_)) && self.dead.contains(&node);
                // A drain is the first half of a removal.
                if departure != Departure::Drain || !goal.departures.contains_key(&node) {
                    goal.departures.insert(node, departure);
                }
            }
            GoalChange::Cancel => goal = Goal::default(),
        }
        if change.version() == versions::RESHARDING && !matches!(change, GoalChange::Unisolate(_)) {
            self.check_shard_count(&goal)?;
        }
        let mut changed = self.clone();
        if goal.replication.is_some() {
            changed.record_replication();
        }
        changed.set_goal(goal);
        if change == GoalChange::Cancel && !self.goal.is_empty() {
            changed.cancelled_at = self.epoch + 1;
        }
        changed.check_replicas_can_move().map(|()| changed)
    }

    fn set_goal(&mut self, goal: Goal) {
        let before = std::mem::replace(&mut self.goal, goal);
        for node in self.nodes.values_mut() {
            if self.goal.departure(node.id).is_some() {
                node.state = NodeState::Draining;
            } else if before.departure(node.id).is_some() {
                node.state = NodeState::Active;
            }
        }
        if self.version >= versions::ACCOUNTS {
            self.requested_nodes = self.goal.nodes.or(self.requested_nodes);
        }
    }

    /// Makes room in the goal for a node that joins, or that an operator puts back into service.
    pub(crate) fn let_stay(&mut self, node: NodeId) -> Result<(), Rejection> {
        let mut goal = self.goal.clone();
        if goal.excludes(node) {
            self.exempt(&mut goal, node)?;
        } else if goal.includes(node) && goal.gaps.remove(&node) {
            while goal.highest_id().is_some_and(|highest| goal.gaps.remove(&NodeId::new(highest))) {}
        }
        self.set_goal(goal);
        Ok(())
    }

    fn exempt(&self, goal: &mut Goal, node: NodeId) -> Result<(), Rejection> {
        if self.version < versions::ACCOUNTS {
            return Err(Rejection::ConflictsWithGoal { node });
        }
        goal.exempt.insert(node);
        Ok(())
    }

    /// The nodes that the goal includes, and that are not members yet.
    pub fn missing_nodes(&self) -> impl Iterator<Item = NodeId> {
        let is_awaited = |node: &NodeId| self.goal.includes(*node) && !self.goal.gaps.contains(node);
        let ids = (1..=self.goal.highest_id().unwrap_or(0)).map(NodeId::new);
        ids.filter(is_awaited).filter(|node| !self.nodes.contains_key(node))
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
        // A command that is repeated only resumes its wait.
        if self.version >= versions::ACCOUNTS && goal.nodes == Some(count) {
            return Ok(());
        }
        (goal.nodes, goal.rebalance) = (Some(count), true);
        if self.version >= versions::ACCOUNTS {
            self.skip_gaps(goal);
        }
        // The newer request wins.
        let asked = goal.clone();
        goal.departures.retain(|node, departure| !asked.includes(*node) || *departure == Departure::Drain);
        Ok(())
    }

    /// A node that is being replaced is a gap already. Its process may still run, and must not join again.
    fn skip_gaps(&self, goal: &mut Goal) {
        let is_replaced =
            |id: &NodeId| matches!(self.goal.departures.get(id), Some(Departure::ReplaceWith(_)));
        let last_member = self.nodes.keys().next_back().map_or(0, |node| node.get());
        (goal.gaps, goal.exempt) = Default::default();
        for id in (1..=last_member).map(NodeId::new).filter(|id| self.is_removed(*id) || is_replaced(id)) {
            if !goal.includes(id) {
                break;
            }
            goal.gaps.insert(id);
            goal.exempt.extend(is_replaced(&id).then_some(id));
        }
    }

    fn check_replication(&self, count: u32) -> Result<u32, Rejection> {
        let nodes = self.active_nodes().chain(self.missing_nodes()).count();
        match count as usize {
            replicas if !(1..=SHARD_REPLICAS_MAX).contains(&replicas) => Err(Rejection::ReplicaCount),
            replicas if replicas > nodes => Err(Rejection::ReplicationAboveNodes { nodes: nodes as u64 }),
            _ => Ok(count),
        }
    }

    /// The limit includes the shards of isolated slots.
    fn check_shard_count(&self, goal: &Goal) -> Result<(), Rejection> {
        let shared = goal.shards.unwrap_or_else(|| self.shard_count()) as usize;
        let total = shared + self.isolated.union(&goal.isolate).count();
        if shared == 0 || total > SHARDS_MAX { Err(Rejection::ShardCount) } else { Ok(()) }
    }

    fn check_node_count(&self, count: u64) -> Result<(), Rejection> {
        let most = self.shards.values().map(|shard| shard.replicas.len()).max().unwrap_or(1);
        let replicas = self.replication.map_or(most, |_| self.replication()) as u64;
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
        Ok(())
    }

    fn check_replicas_can_move(&self) -> Result<(), Rejection> {
        let joining = self.missing_nodes().count();
        if let Some(count) =
            self.goal.replication.filter(|it| *it as usize > self.active_nodes().count() + joining)
        {
            return Err(Rejection::TooFewNodes { replicas: count.into() });
        }
        for shard in self.shards.values().filter(|shard| !self.is_idle(shard)) {
            let surplus =
                self.replication.map_or(0, |_| shard.replicas.len().saturating_sub(self.replication()));
            let spare =
                self.active_nodes().filter(|node| !shard.replicas.contains(node)).count() + joining + surplus;
            let mut leaving = shard.replicas.iter().filter(|node| self.goal.departure(**node).is_some());
            if let Some(&node) = leaving.nth(spare) {
                return Err(Rejection::NoEligibleNode { shard: shard.id, node });
            }
        }
        Ok(())
    }
}
