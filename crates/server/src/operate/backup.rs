//! Connects the crate `backup` to this program: its commands to a cluster, and its service to a node's shards.

use futures_util::future::BoxFuture;
use rivermark_backup::{BackupArguments, ClusterArguments, Connecting, RestoreArguments, ShardAccess};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_types::ShardId;

use crate::node::shards::Shards;
use crate::operate::operator;

/// # Errors
/// No backup was written, or the one to verify is not intact.
pub async fn backup(arguments: &BackupArguments) -> anyhow::Result<()> {
    rivermark_backup::backup(arguments, connecting(&arguments.cluster)).await
}

/// # Errors
/// The restore was refused, or broke off.
pub async fn restore(arguments: &RestoreArguments) -> anyhow::Result<()> {
    rivermark_backup::restore(arguments, connecting(&arguments.cluster)).await
}

fn connecting(cluster: &ClusterArguments) -> Connecting<'_> {
    Box::pin(operator(&cluster.address, cluster.config.as_deref()))
}

impl ShardAccess for Shards {
    fn submit(&self, shard: ShardId, command: Command) -> BoxFuture<'static, Result<Outcome, String>> {
        let submitted = self.clients.submit(shard, vec![command]);
        Box::pin(async { Ok(submitted.await.map_err(|error| error.to_string())?.remove(0)) })
    }

    fn query(&self, query: Query) -> BoxFuture<'_, Result<Outcome, String>> {
        Box::pin(async { self.ask(query).await.map_err(|_| "a shard has no leader".to_owned()) })
    }
}
