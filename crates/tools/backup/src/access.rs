//! The interface through which the backup service reaches the server's shards.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rivermark_cluster::Topology;
use rivermark_commands::point::{PointError, ReadRequest};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_shards::BackupShard;
use rivermark_standby::messages::PointRequest;
use rivermark_types::ShardId;
use rivermark_wire::backup as wire;

/// Why a backup has no point.
pub enum NoPoint {
    ShardDown(ShardId, String),
    Point(PointError),
    Other(String),
}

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

    fn take_backup_point(
        &self,
        request: wire::BackupPointRequest,
    ) -> BoxFuture<'_, Result<wire::BackupPoint, NoPoint>>;

    /// Takes over a shard's part of a backup's point, if this node keeps it.
    fn claim_point(&self, shard: ShardId, point: u64) -> Option<BackupShard>;

    /// A shard whose time is ahead of the clocks.
    fn shard_ahead(&self) -> BoxFuture<'_, Option<ShardId>>;
}
