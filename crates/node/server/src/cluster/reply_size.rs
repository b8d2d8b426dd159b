//! Foresees large replies from this node's own replicas, so that they can wait for `maxmemory-clients` before they exist. A replica
//! may be behind, and without one the estimate is 0.

use std::collections::BTreeSet;

use rivermark_commands::command::Step;
use rivermark_commands::{Command, NoBlobs, Query};
use rivermark_stream::Machine;
use rivermark_types::{ShardId, StreamKey};

use super::handle::ClusterHandle;

/// The outcome of a write stays in its session for a while, beside the encoded reply.
pub const WRITE_REPLY_COPIES: usize = 2;

impl ClusterHandle {
    pub fn reply_bytes_at(&self, shard: ShardId, command: &Command) -> usize {
        WRITE_REPLY_COPIES * self.estimate(shard, |machine| machine.reply_bytes(command))
    }

    pub fn command_reply_bytes(&self, command: &Command) -> usize {
        if !command.returns_data() {
            return 0;
        }
        self.shards_of(command.keys()).into_iter().map(|shard| self.reply_bytes_at(shard, command)).sum()
    }

    pub fn query_reply_bytes(&self, query: &Query) -> usize {
        let of_shard = |shard| {
            self.estimate(shard, |machine| machine.estimate_bytes(machine.last_stamp(), query, &NoBlobs))
        };
        self.shards_of(query.keys()).into_iter().map(of_shard).sum()
    }

    pub fn step_reply_bytes(&self, step: &Step) -> usize {
        match step {
            Step::Command(command) => self.command_reply_bytes(command),
            Step::Query(query) => WRITE_REPLY_COPIES * self.query_reply_bytes(query),
        }
    }

    fn shards_of<'a>(&self, keys: impl Iterator<Item = &'a StreamKey>) -> BTreeSet<ShardId> {
        let topology = self.topology();
        keys.filter_map(|key| topology.shard_of(key.slot())).collect()
    }

    /// A request for a shard without a leader must not hold the budget while it waits.
    fn estimate(&self, shard: ShardId, estimate: impl FnOnce(&Machine) -> usize) -> usize {
        let replica =
            self.raft.replica(shard).filter(|replica| replica.leadership().borrow().leader.is_some());
        replica.map_or(0, |replica| replica.with_machine(estimate))
    }
}
