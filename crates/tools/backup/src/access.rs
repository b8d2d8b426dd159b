//! The interface through which the backup service reaches the server's shards.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rivermark_cluster::Topology;
use rivermark_commands::point::ReadRequest;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_standby::messages::PointRequest;
use rivermark_types::ShardId;

/// Sends commands and queries to the leaders of shards. Errors are human-readable, and a failed call may be retried.
pub trait ShardAccess: Send + Sync + 'static {
    /// Queues a command that was planned for a slot epoch, behind those of earlier calls. The future only awaits its outcome.
    fn submit(
        &self,
        shard: ShardId,
        slot_epoch: u64,
        command: Command,
    ) -> BoxFuture<'static, Result<Outcome, String>>;
    /// Waits until the node knows a later slot map than this topology has. False if that takes too long.
    fn slot_map_changed<'a>(&'a self, topology: &'a Topology) -> BoxFuture<'a, bool>;
    fn query(&self, query: Query) -> BoxFuture<'_, Result<Outcome, String>>;

    /// Returns the sealed reply.
    fn take_point(&self, request: PointRequest) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Returns the sealed reply.
    fn read_point(&self, request: ReadRequest) -> BoxFuture<'_, Result<Bytes, String>>;

    /// A shard whose time is ahead of the clocks.
    fn shard_ahead(&self) -> BoxFuture<'_, Option<ShardId>>;
}
