//! What the service needs from the server.

use futures_util::future::BoxFuture;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_types::ShardId;

/// The node's way to the leaders of shards. Errors are for people, and the call is worth repeating.
pub trait ShardAccess: Send + Sync + 'static {
    /// Queues a command behind those of earlier calls. The future only awaits its outcome.
    fn submit(&self, shard: ShardId, command: Command) -> BoxFuture<'static, Result<Outcome, String>>;
    fn query(&self, query: Query) -> BoxFuture<'_, Result<Outcome, String>>;
    /// Whether the cluster has a version. Completes the upgrade to it if all nodes are ready for that.
    fn try_version(&self, version: u32) -> BoxFuture<'_, bool>;
}
