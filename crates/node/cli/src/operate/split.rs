//! Converts a command's arguments into requests for the cluster's guards, and decides how many shards a `scale` asks for.

use rivermark_cluster::{GoalChange, GoalRequest, Topology};
use rivermark_control::health::workload::{ColocatedKeys, find_colocation};
use rivermark_output::{human, say, say_err};
use rivermark_raft::AdminClient;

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
        keeps_shards: bool,
        replication: Option<u32>,
    ) -> anyhow::Result<GoalChange> {
        let mut scale = GoalChange::Scale(nodes);
        for mut change in self.topology.in_order(Some(scale), replication) {
            if change == scale && !keeps_shards {
                scale = self.scale(nodes, shards).await?;
                change = scale;
            }
            self.add(change).await?;
        }
        if let Some(notice) = empty_nodes(&self.topology, nodes) {
            say!("{notice}");
        }
        Ok(scale)
    }

    /// Shards that were not asked for are added only if nothing stands in the way.
    async fn scale(&self, nodes: u64, shards: Option<u32>) -> anyhow::Result<GoalChange> {
        let change = self.topology.scale_change(nodes, shards);
        if shards.is_some() || change == GoalChange::Scale(nodes) {
            return Ok(change);
        }
        self.topology.with_request(&GoalRequest { change, is_forced: self.is_forced, colocation: None })?;
        let Some(colocation) = self.colocation(change).await? else { return Ok(change) };
        say!(
            "no shards are added: {colocation}. `rivermark cluster reshard {nodes} --force` adds them anyway"
        );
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

/// Says so if the goal of a `scale` has fewer replicas of stream shards than nodes.
fn empty_nodes(wanted: &Topology, nodes: u64) -> Option<String> {
    let shards = wanted.goal().shards.unwrap_or_else(|| wanted.shard_count()) as usize;
    let replicas = (shards + wanted.isolated_slots().len()) * wanted.replication();
    let empty = nodes.saturating_sub(replicas as u64);
    (empty > 0).then(|| {
        format!(
            "{empty} of the {nodes} nodes will store no streams or values, because there are too few shards. `rivermark cluster \
             reshard {nodes}` spreads the data over all of them, with the rules of Redis Cluster"
        )
    })
}

fn describe(ColocatedKeys { node, age_ms, names: [one, other] }: &ColocatedKeys) -> String {
    let age = human::duration((*age_ms).max(1000));
    if one == other && one.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return format!(
            "{age} ago, a script on node {node} called {one}, which works only while one shard has all keys"
        );
    }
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
    pub(in crate::operate) fn cluster() -> Topology {
        with_shards(3)
    }

    fn with_shards(shards: u32) -> Topology {
        let version = rivermark_types::versions::PREVIOUS;
        let node = |id| Node {
            id: NodeId::new(id),
            rpc_address: format!("n{id}:1"),
            resp_address: format!("n{id}:2"),
            resp_tls_address: String::new(),
            http_address: String::new(),
            state: NodeState::Active,
        };
        let mut machine = Machine::new();
        let nodes = [1, 2, 3].map(node);
        let supported_by: BTreeSet<NodeId> = nodes.iter().map(|node| node.id).collect();
        machine.apply(&Command::Bootstrap(Bootstrap {
            cluster_id: 1,
            nodes: nodes.into(),
            shards,
            replication: 3,
        }));
        machine.apply(&Command::RaiseVersion { version, supported_by });
        assert_eq!(machine.topology().version(), version);
        (*machine.topology()).clone()
    }

    #[test]
    fn scale_only_adds_shards_unless_it_is_given_a_number() {
        for (nodes, shards, expected) in [
            (6, None, Some(6)),
            (3, None, None),
            (2, None, None),
            (6, Some(2), Some(2)),
            (6, Some(3), Some(3)),
        ] {
            let expected = expected
                .map_or(GoalChange::Scale(nodes), |shards| GoalChange::ScaleWithShards { nodes, shards });
            assert_eq!(cluster().scale_change(nodes, shards), expected, "{nodes} {shards:?}");
        }
    }

    #[test]
    fn scale_splits_an_only_shard_only_on_request_and_counts_the_nodes_that_stay_empty() {
        let single = with_shards(1);
        assert_eq!(single.scale_change(6, None), GoalChange::Scale(6));
        let merging = cluster().with_goal(GoalChange::Reshard(1)).expect("valid");
        assert_eq!(merging.scale_change(6, None), GoalChange::Scale(6));
        for (nodes, shards, expected) in [
            (3, None, None),
            (4, None, Some("1 of the 4")),
            (6, Some(2), None),
            (7, Some(2), Some("1 of the 7")),
        ] {
            let wanted = single.with_goal(single.scale_change(nodes, shards)).expect("valid");
            let notice = empty_nodes(&wanted, nodes);
            assert_eq!(notice.as_deref().and_then(|text| text.split(" nodes").next()), expected);
        }
    }

    #[test]
    fn only_a_new_goal_that_separates_slots_needs_the_check() {
        let begins =
            |before: &Topology, change| before.begins_split(&before.with_goal(change).expect("valid"));
        let idle = cluster();
        let isolate = GoalChange::Isolate(Slot::of(b"orders"));
        assert!(begins(&idle, GoalChange::Reshard(8)) && begins(&idle, isolate));
        assert!(!begins(&idle, GoalChange::Reshard(3)) && !begins(&idle, GoalChange::Reshard(1)));

        let pending = idle.with_goal(GoalChange::Reshard(8)).expect("valid");
        assert!(!begins(&pending, GoalChange::Reshard(8)) && !begins(&pending, GoalChange::Scale(4)));
        assert!(begins(&pending, GoalChange::Reshard(9)) && begins(&pending, isolate));
    }
}
