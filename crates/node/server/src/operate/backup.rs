//! Connects the crate `backup` to this program: its commands to a cluster, and its service to a node's shards.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use rivermark_backup::{BackupArguments, ClusterArguments, Connecting, RestoreArguments, ShardAccess};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_terminal::Client;
use rivermark_types::ShardId;

use crate::admin::endpoint;
use crate::gather::Lookout;
use crate::node::cluster_view::ClusterView;
use crate::node::shards::Shards;
use crate::operate::operator;
use crate::upgrade::try_version;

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
    Box::pin(async {
        operator(&Client::open(&cluster.connection, endpoint).await?, &cluster.connection).await
    })
}

/// What the backup service needs of a node.
pub struct NodeAccess {
    pub cluster: Arc<ClusterView>,
    pub lookout: Arc<Lookout>,
    pub shards: Arc<Shards>,
}

impl ShardAccess for NodeAccess {
    fn submit(&self, shard: ShardId, command: Command) -> BoxFuture<'static, Result<Outcome, String>> {
        let submitted = self.shards.clients.submit(shard, vec![command]);
        Box::pin(async { Ok(submitted.await.map_err(|error| error.to_string())?.remove(0)) })
    }

    fn query(&self, query: Query) -> BoxFuture<'_, Result<Outcome, String>> {
        Box::pin(async { self.shards.ask(query).await.map_err(|_| "a shard has no leader".to_owned()) })
    }

    fn try_version(&self, version: u32) -> BoxFuture<'_, bool> {
        Box::pin(try_version(&self.cluster, &self.lookout, version))
    }
}
