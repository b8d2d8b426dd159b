//! Converts a command's arguments into requests for the cluster's guards, and decides how many shards a `scale` asks for.

use rivermark_cluster::{GoalChange, GoalRequest, Topology, versions};
use rivermark_output::{human, say, say_err};
use rivermark_raft::{AdminClient, Need, complete_upgrade};
use rivermark_server::health::workload::{ColocatedKeys, find_colocation};

pub(super) struct Requester<'a> {
    pub(super) operator: &'a AdminClient,
    /// With the goals that have been requested so far.
    pub(super) topology: Topology,
    pub(super) is_forced: bool,
    pub(super) requests: Vec<GoalRequest>,
}

impl Requester<'_> {
    /// Tries the change first, so that a command with two changes makes both or none.
    ///
    /// # Errors
    /// The cluster would refuse it.
    pub(super) async fn add(&mut self, change: GoalChange) -> anyhow::Result<()> {
        let request =
            GoalRequest { change, is_forced: self.is_forced, colocation: self.colocation(change).await? };
        self.topology = self.topology.with_request(&request)?;
        self.requests.push(request);
        Ok(())
    }

    /// Adds the requests of a `scale`, and returns its change of nodes and shards.
    pub(super) async fn add_scale(
        &mut self,
        nodes: u64,
        shards: Option<u32>,
        replication: Option<u32>,
        is_dry_run: bool,
    ) -> anyhow::Result<GoalChange> {
        let mut scale = GoalChange::Scale(nodes);
        for mut change in self.topology.in_order(Some(scale), replication) {
            if change == scale {
                scale = self.scale(nodes, shards, is_dry_run).await?;
                change = scale;
            }
            self.add(change).await?;
        }
        Ok(scale)
    }

    /// Shards that were not asked for are added only if nothing stands in the way. Unless `is_dry_run`, that raises the version.
    async fn scale(&self, nodes: u64, shards: Option<u32>, is_dry_run: bool) -> anyhow::Result<GoalChange> {
        let change = scale_change(&self.topology, nodes, shards);
        if shards.is_some() || change == GoalChange::Scale(nodes) {
            return Ok(change);
        }
        // A goal that is refused anyway must not raise the version.
        self.topology.with_request(&GoalRequest { change, is_forced: self.is_forced, colocation: None })?;
        let reason = match self.colocation(change).await? {
            Some(colocation) => {
                format!("{colocation}. `rivermark cluster reshard {nodes} --force` adds them anyway")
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

    /// Asks the nodes only if the answer matters.
    async fn colocation(&self, change: GoalChange) -> anyhow::Result<Option<String>> {
        if !self.topology.begins_split(&self.topology.with_goal(change)?) || self.is_forced {
            return Ok(None);
        }
        let (keys, silent) = find_colocation(self.operator, &self.topology).await;
        for node in silent {
            say_err!(
                "node {node} did not respond, so it is unknown whether its clients rely on slots sharing a shard"
            );
        }
        Ok(keys.as_ref().map(describe))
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

fn describe(ColocatedKeys { node, age_ms, names: [one, other] }: &ColocatedKeys) -> String {
    let age = human::duration((*age_ms).max(1000));
    format!(
        "{age} ago, a command on node {node} worked only because the keys \"{one}\" and \"{other}\" are in the same shard"
    )
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeSet;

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
            |before: &Topology, change| before.begins_split(&before.with_goal(change).expect("valid"));
        let (idle, isolate) = (cluster(versions::RESHARDING), GoalChange::Isolate(Slot::of(b"orders")));
        assert!(begins(&idle, GoalChange::Reshard(8)) && begins(&idle, isolate));
        assert!(!begins(&idle, GoalChange::Reshard(3)) && !begins(&idle, GoalChange::Reshard(1)));

        let pending = idle.with_goal(GoalChange::Reshard(8)).expect("valid");
        assert!(!begins(&pending, GoalChange::Reshard(8)) && !begins(&pending, GoalChange::Scale(4)));
        assert!(begins(&pending, GoalChange::Reshard(9)) && begins(&pending, isolate));
    }
}
