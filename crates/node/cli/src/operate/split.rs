//! Decides whether a goal may split shards or give up a zone, and how many shards a `scale` asks for.
//!
//! A split is the one change that clients can notice: a command that needs a single shard gets CROSSSLOT once its keys are apart.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use rivermark_cluster::planner::splits;
use rivermark_cluster::{GoalChange, Topology, versions};
use rivermark_output::{human, say, say_err};
use rivermark_raft::{AdminClient, Need, complete_upgrade};
use rivermark_server::health::workload::{ColocatedKeys, find_colocation};

pub(super) struct SplitGuard<'a> {
    pub(super) operator: &'a AdminClient,
    pub(super) topology: Topology,
    pub(super) is_forced: bool,
}

impl SplitGuard<'_> {
    /// # Errors
    /// The goal is invalid, or would split shards although clients rely on slots sharing one.
    pub(super) async fn admit(&self, change: GoalChange) -> anyhow::Result<GoalChange> {
        if let Some(keys) = self.objection(change).await? {
            bail!(
                "the goal was refused, because it separates slots that share a shard: {}. Such commands get CROSSSLOT once their keys are in \
                 different shards. Give the keys the same hash tag, or pass --force",
                describe(&keys)
            );
        }
        Ok(change)
    }

    /// # Errors
    /// A typo would delete the only redundancy.
    pub(super) fn set_replication(&self, count: u32) -> anyhow::Result<GoalChange> {
        if (count as usize) < self.topology.replication().min(3) && !self.is_forced {
            bail!(
                "with a replication of {count}, the loss of one node stops shards. If you want that, add --force"
            );
        }
        Ok(GoalChange::Replicate(count))
    }

    /// Fewer replicas may be what makes fewer nodes possible.
    pub(super) fn lower_replication(&mut self, replication: Option<u32>) -> anyhow::Result<()> {
        if let Some(count) = replication.filter(|count| (*count as usize) < self.topology.replication()) {
            self.topology = self.topology.with_goal(GoalChange::Replicate(count))?;
        }
        Ok(())
    }

    /// Shards that were not asked for are added only if nothing stands in the way. Unless `is_dry_run`, that raises the version.
    pub(super) async fn scale(
        &self,
        nodes: u64,
        shards: Option<u32>,
        is_dry_run: bool,
    ) -> anyhow::Result<GoalChange> {
        let change = scale_change(&self.topology, nodes, shards);
        if let Some(reason) =
            lost_zones(&self.topology, &self.topology.with_goal(change)?).filter(|_| !self.is_forced)
        {
            bail!("the goal was refused, because {reason}");
        }
        if shards.is_some() || change == GoalChange::Scale(nodes) {
            return self.admit(change).await;
        }
        let reason = match self.objection(change).await? {
            Some(keys) => {
                format!("{}. `rivermark cluster reshard {nodes} --force` adds them anyway", describe(&keys))
            }
            None if is_dry_run => return Ok(change),
            None => match complete_upgrade(self.operator, Need::Required(change.version())).await {
                Ok(()) => return Ok(change),
                Err(reason) => format!("{reason}. Then run `rivermark cluster reshard {nodes}`"),
            },
        };
        say!("no shards are added: {reason}");
        Ok(GoalChange::Scale(nodes))
    }

    async fn objection(&self, change: GoalChange) -> anyhow::Result<Option<ColocatedKeys>> {
        if !begins_split(&self.topology, &self.topology.with_goal(change)?) || self.is_forced {
            return Ok(None);
        }
        let (keys, silent) = find_colocation(self.operator, &self.topology).await;
        for node in silent {
            say_err!(
                "node {node} did not respond, so it is unknown whether its clients rely on slots sharing a shard"
            );
        }
        Ok(keys)
    }
}

/// Unlike the cluster's own rule, it looks ahead to the version that the command may raise.
fn scale_change(topology: &Topology, nodes: u64, shards: Option<u32>) -> GoalChange {
    if topology.version() >= versions::RESHARDING {
        return topology.scale_change(nodes, shards);
    }
    // A chart passes the current number before every upgrade, while the nodes still run the earlier release.
    let current = topology.shard_count();
    let wanted = shards.unwrap_or_else(|| u32::try_from(nodes).unwrap_or(current).max(current));
    topology.scale_change(nodes, Some(wanted).filter(|wanted| *wanted != current))
}

/// Names the zones that would have no node left, and nodes that could go instead. Those that have yet to join may be in any zone.
fn lost_zones(before: &Topology, wanted: &Topology) -> Option<String> {
    let mut zones = BTreeMap::<&str, Vec<_>>::new();
    before
        .active_nodes()
        .filter(|node| !before.is_dead(*node))
        .for_each(|node| zones.entry(before.zone(node)).or_default().push(node));
    let kept: BTreeSet<&str> = wanted.active_nodes().map(|node| wanted.zone(node)).collect();
    let lost: Vec<&str> =
        zones.keys().copied().filter(|zone| !zone.is_empty() && !kept.contains(zone)).collect();
    let surplus = before.active_nodes().count().saturating_sub(wanted.active_nodes().count());
    let take_from_largest =
        || zones.values_mut().filter(|nodes| nodes.len() > 1).max_by_key(|nodes| nodes.len())?.pop();
    let instead: Vec<String> =
        std::iter::from_fn(take_from_largest).take(surplus).map(|node| node.to_string()).collect();
    let way = match instead.len() == surplus {
        true => format!(
            "Remove nodes {} with `rivermark cluster remove-node` instead, or pass --force",
            instead.join(", ")
        ),
        false => "Keep more nodes, or pass --force".to_owned(),
    };
    (!lost.is_empty()).then(|| format!("it removes all nodes of zone {}. {way}", lost.join(" and of zone ")))
}

/// A command that only repeats the pending goal resumes waiting for it, and is not refused.
fn begins_split(before: &Topology, wanted: &Topology) -> bool {
    let (old, new) = (before.goal(), wanted.goal());
    (old.shards != new.shards || !new.isolate.is_subset(&old.isolate)) && splits(wanted)
}

fn describe(ColocatedKeys { node, age_ms, names: [one, other] }: &ColocatedKeys) -> String {
    let age = human::duration((*age_ms).max(1000));
    format!(
        "{age} ago, a command on node {node} worked only because the keys \"{one}\" and \"{other}\" are in the same shard"
    )
}

#[cfg(test)]
pub(super) mod tests {
    use rivermark_cluster::command::Bootstrap;
    use rivermark_cluster::{Command, Machine, Node, NodeState};
    use rivermark_types::{NodeId, Slot};

    use super::*;

    /// Three nodes and three shards.
    pub(in crate::operate) fn cluster(version: u32) -> Topology {
        let node = |id| Node {
            id: NodeId::new(id),
            rpc_address: format!("n{id}:1"),
            resp_address: format!("n{id}:2"),
            resp_tls_address: String::new(),
            http_address: String::new(),
            state: NodeState::Active,
        };
        let (mut machine, nodes) = (Machine::new(), [1, 2, 3].map(node));
        let supported_by: BTreeSet<NodeId> = nodes.iter().map(|node| node.id).collect();
        machine.apply(&Command::Bootstrap(Bootstrap {
            cluster_id: 1,
            nodes: nodes.into(),
            shards: 3,
            replication: 3,
        }));
        machine.apply(&Command::RaiseVersion { version, supported_by });
        assert_eq!(machine.topology().version(), version);
        (*machine.topology()).clone()
    }

    #[test]
    fn scale_only_adds_shards_unless_it_is_given_a_number() {
        let (old, new) = (versions::GOALS, versions::RESHARDING);
        for (version, nodes, shards, expected) in [
            (old, 6, None, Some(6)),
            (new, 6, None, Some(6)),
            (old, 3, None, None),
            (new, 2, None, None),
            (old, 2, None, None),
            (old, 6, Some(2), Some(2)),
            (old, 6, Some(3), None),
            (new, 6, Some(3), Some(3)),
        ] {
            let expected = expected
                .map_or(GoalChange::Scale(nodes), |shards| GoalChange::ScaleWithShards { nodes, shards });
            assert_eq!(
                scale_change(&cluster(version), nodes, shards),
                expected,
                "{version} {nodes} {shards:?}"
            );
        }
    }

    #[test]
    fn only_a_new_goal_that_separates_slots_needs_the_check() {
        let begins =
            |before: &Topology, change| begins_split(before, &before.with_goal(change).expect("valid"));
        let (idle, isolate) = (cluster(versions::RESHARDING), GoalChange::Isolate(Slot::of(b"orders")));
        assert!(begins(&idle, GoalChange::Reshard(8)) && begins(&idle, isolate));
        assert!(!begins(&idle, GoalChange::Reshard(3)) && !begins(&idle, GoalChange::Reshard(1)));

        let pending = idle.with_goal(GoalChange::Reshard(8)).expect("valid");
        assert!(!begins(&pending, GoalChange::Reshard(8)) && !begins(&pending, GoalChange::Scale(4)));
        assert!(begins(&pending, GoalChange::Reshard(9)) && begins(&pending, isolate));
    }
}
