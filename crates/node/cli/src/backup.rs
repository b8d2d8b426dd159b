//! `rivermark backup` and `rivermark restore`: connects the crate `backup` to a cluster.

use rivermark_backup::{BackupArguments, ClusterArguments, ConnectFuture, RestoreArguments};

use crate::admin::endpoint;
use crate::client::Client;
use crate::operate::rpc::operator;

/// # Errors
/// No backup was written, or the one to verify is not intact.
pub async fn backup(arguments: &BackupArguments) -> anyhow::Result<()> {
    rivermark_backup::backup(arguments, &|| connecting(&arguments.cluster)).await
}

/// # Errors
/// The restore was refused or interrupted.
pub async fn restore(arguments: &RestoreArguments) -> anyhow::Result<()> {
    rivermark_backup::restore(arguments, connecting(&arguments.cluster)).await
}

fn connecting(cluster: &ClusterArguments) -> ConnectFuture<'_> {
    Box::pin(async {
        operator(&Client::open(&cluster.connection, endpoint).await?, &cluster.connection).await
    })
}
