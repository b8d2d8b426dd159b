//! `rivermark backup` and `rivermark restore`: connects the crate `backup` to a cluster.

use rivermark_backup::{BackupArguments, ClusterArguments, ConnectFuture, RestoreArguments};
use rivermark_cluster::logins::LoginRole;

use crate::admin::endpoint;
use crate::client::Client;
use crate::operate::rpc::{Needs, operator};

/// # Errors
/// No backup was written, or the one to verify is not intact.
pub async fn backup(arguments: &BackupArguments) -> anyhow::Result<()> {
    rivermark_backup::backup(arguments, &|| connecting(&arguments.cluster, Needs::Role(LoginRole::Backup)))
        .await
}

/// # Errors
/// The restore was refused or interrupted.
pub async fn restore(arguments: &RestoreArguments) -> anyhow::Result<()> {
    rivermark_backup::restore(arguments, connecting(&arguments.cluster, Needs::Secret)).await
}

fn connecting(cluster: &ClusterArguments, needs: Needs) -> ConnectFuture<'_> {
    Box::pin(async move {
        operator(&Client::open(&cluster.connection, endpoint).await?, &cluster.connection, needs).await
    })
}
