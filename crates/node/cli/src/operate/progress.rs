//! Derives one line for each step towards a goal from successive statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rivermark_cluster::{GoalChange, Topology};
use rivermark_control::health::shard_changes::SlotLayout;
use rivermark_inspect::status::{ClusterStatus, GoalStatus, describe_left};
use rivermark_types::{NodeId, ShardId};
use tokio::time::Instant;

/// An election or a node that starts blocks steps too, but only for a moment.
const BLOCKER_DELAY: Duration = Duration::from_secs(2);
/// While large replicas are copied, a line says what is left this often.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Progress {
    nodes: BTreeSet<u64>,
    /// The node whose removal the command's last line reports.
    departing: Option<u64>,
    replicas: BTreeMap<u32, BTreeSet<u64>>,
    slots: SlotLayout,
    /// The epoch of the latest status, or of the topology before the first.
    epoch: u64,
    moves: usize,
    /// The migrations that were last seen fencing, each with its source and the source's slots.
    fencing: BTreeMap<u64, (u32, String)>,
    /// Since when each has lasted; `None` once it is printed.
    blockers: BTreeMap<String, Option<Instant>>,
    printed_at: Option<Instant>,
}

impl Progress {
    pub(super) fn new(topology: &Topology, change: GoalChange) -> Self {
        let departing = if let GoalChange::Depart(node, _) = change { Some(node.get()) } else { None };
        let replicas = topology
            .shards()
            .values()
            .map(|shard| (shard.id.get(), shard.replicas.iter().map(|node| node.get()).collect()));
        let nodes = topology.nodes().keys().map(|node| node.get()).collect();
        Self {
            nodes,
            departing,
            replicas: replicas.collect(),
            slots: topology.into(),
            epoch: topology.epoch(),
            moves: 0,
            fencing: BTreeMap::new(),
            blockers: BTreeMap::new(),
            printed_at: None,
        }
    }

    pub(super) fn moves(&self) -> usize {
        self.moves
    }

    /// The members of the latest status, for people.
    pub(super) fn members(&self) -> String {
        match self.nodes.last() {
            Some(highest) if *highest == self.nodes.len() as u64 => format!("nodes 1 to {highest}"),
            _ => format!("nodes {}", self.nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")),
        }
    }

    /// According to the latest status.
    pub(super) fn is_on(&self, shard: ShardId, node: NodeId) -> bool {
        self.replicas.get(&shard.get()).is_some_and(|nodes| nodes.contains(&node.get()))
    }

    /// `left` is `None` at the goal.
    pub(super) fn lines(
        &mut self,
        status: &ClusterStatus,
        left: Option<&GoalStatus>,
        now: Instant,
    ) -> Vec<String> {
        let before = std::mem::replace(&mut self.nodes, status.nodes.iter().map(|node| node.id).collect());
        let mut lines: Vec<String> =
            self.nodes.difference(&before).map(|node| format!("node {node} joined the cluster")).collect();
        let suffix = left.map_or_else(String::new, |left| format!(" ({})", describe_left(left)));
        // A node that has just restarted may know an earlier topology.
        if status.epoch >= self.epoch {
            self.epoch = status.epoch;
            let changes = std::mem::replace(&mut self.slots, status.into()).changes_to(&self.slots);
            lines.extend(changes.into_iter().map(|change| format!("{change}{suffix}")));
            lines.extend(self.aborted_migrations(status));
        }
        for shard in &status.shards {
            let placed: BTreeSet<u64> = shard.replicas.iter().map(|replica| replica.node).collect();
            let Some(known) = self.replicas.insert(shard.id, placed.clone()) else { continue };
            let id = shard.id;
            let mut left = known.difference(&placed);
            let mut entered = placed.difference(&known);
            loop {
                lines.push(match (left.next(), entered.next()) {
                    (Some(from), Some(to)) => {
                        format!("moving shard {id} from node {from} to node {to}{suffix}")
                    }
                    (None, Some(to)) => format!("adding a replica of shard {id} on node {to}{suffix}"),
                    (Some(from), None) => {
                        format!("removing the replica of shard {id} on node {from}{suffix}")
                    }
                    (None, None) => break,
                });
                self.moves += 1;
            }
        }
        let removed = before.difference(&self.nodes).filter(|node| Some(**node) != self.departing);
        lines.extend(removed.map(|node| format!("node {node} was removed from the cluster")));
        if let Some(left) = left {
            self.blockers.retain(|blocker, _| left.blockers.contains(blocker));
            for blocker in &left.blockers {
                let since = self.blockers.entry(blocker.clone()).or_insert(Some(now));
                lines.extend(
                    since
                        .take_if(|since| now - *since >= BLOCKER_DELAY)
                        .map(|_| format!("waiting: {blocker}")),
                );
            }
            if lines.is_empty() && now - *self.printed_at.get_or_insert(now) >= REMINDER_INTERVAL {
                lines.push(describe_left(left));
            }
        }
        if !lines.is_empty() {
            self.printed_at = Some(now);
        }
        lines
    }

    fn aborted_migrations(&mut self, status: &ClusterStatus) -> Vec<String> {
        let slots_of = |id: u32| status.shards.iter().find(|shard| shard.id == id).map(|shard| &shard.slots);
        let fencing = status.migrations.iter().filter(|migration| migration.phase == "fencing");
        let fencing = fencing.filter_map(|of| Some((of.id, (of.source, slots_of(of.source)?.clone()))));
        let before = std::mem::replace(&mut self.fencing, fencing.collect());
        let aborted = before.into_iter().filter(|(id, (source, slots))| {
            status.migrations.iter().all(|migration| migration.id != *id) && slots_of(*source) == Some(slots)
        });
        let cause = if status.standby.is_some() {
            "the follower has not finished its point in time. If it has stopped, start it again"
        } else {
            "cross-shard work, such as a large RENAME, has not finished in time"
        };
        aborted
            .map(|(_, (source, _))| format!("the migration from shard {source} will be retried: {cause}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::operate::split::tests::cluster;

    #[test]
    fn only_a_migration_that_ends_without_moving_slots_is_reported_as_retried() {
        let mut progress = Progress::new(&cluster(), GoalChange::Reshard(4));
        let mut aborts = |(id, slots): (Option<u64>, &str)| {
            let migrations =
                id.map(|id| json!({"id": id, "source": 1, "target": 4, "slots": "9", "phase": "fencing"}));
            let shard = json!({"id": 1, "slots": slots, "leader": 1, "term": 1, "replicas": []});
            let status = json!({
                "cluster_id": "1", "epoch": 1, "healthy": true, "nodes": [],
                "shards": [shard], "migrations": migrations.as_slice(),
            });
            progress.aborted_migrations(&serde_json::from_value(status).expect("a status")).len()
        };
        let statuses = [(Some(5), "0-9"), (Some(5), "0-9"), (None, "0-9"), (Some(7), "0-9"), (None, "0-8")];
        assert_eq!(statuses.map(&mut aborts), [0, 0, 1, 0, 0]);
    }
}
