//! The standing goal: every shard has the cluster's number of replicas, on members that are alive.

use rivermark_types::{NodeId, ShardId};

use crate::settings::Setting;
use crate::topology::{Shard, Topology};

impl Topology {
    /// The number of replicas that each shard is to have.
    pub fn replication(&self) -> usize {
        self.goal.replication.map_or_else(|| self.standing_replication(), |count| count as usize)
    }

    /// The number that a `cancel` returns to. Until it is recorded, all shards have that of the bootstrap.
    pub(crate) fn standing_replication(&self) -> usize {
        self.replication.map_or_else(|| self.replicas(ShardId::METADATA).len(), |count| count as usize)
    }

    /// Must be called before any shard gets another number of replicas.
    pub(crate) fn record_replication(&mut self) {
        self.replication = Some(self.standing_replication() as u32);
    }

    /// How long a member may be unreachable before its replicas are rebuilt on others; `None` if they never are.
    pub fn rebuild_after_ms(&self) -> Option<u64> {
        let seconds = self.settings.get(Setting::RebuildAfterSeconds);
        (seconds > 0 && self.version >= Setting::RebuildAfterSeconds.version(seconds))
            .then_some(seconds * 1000)
    }

    /// The members whose replicas belong on other nodes, because they have been unreachable for too long.
    pub fn dead_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.dead.iter().copied().filter(|_| self.rebuild_after_ms().is_some())
    }

    pub fn is_dead(&self, node: NodeId) -> bool {
        self.dead.contains(&node) && self.rebuild_after_ms().is_some()
    }

    /// The shards whose number of replicas is not the cluster's.
    pub(crate) fn shards_to_resize(&self) -> impl Iterator<Item = &Shard> {
        let wanted = self.replication();
        let is_resized = move |shard: &&Shard| shard.replicas.len() != wanted && !self.is_idle(shard);
        // Without a record, there is no standing number to differ from.
        self.shards.values().filter(|_| self.replication.is_some()).filter(is_resized)
    }

    /// Whether the planner has anything to do.
    pub fn needs_coordinator(&self) -> bool {
        !self.goal.is_empty() || !self.migrations.is_empty() || self.stream_shards().any(Shard::is_unused)
    }

    /// Whether it may have work that no operator has asked for. Only a plan can tell, because that depends on which nodes are up.
    pub fn may_need_repair(&self) -> bool {
        self.dead_nodes().next().is_some() || self.shards_to_resize().next().is_some()
    }
}
