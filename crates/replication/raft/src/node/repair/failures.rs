//! Handles replica failures: damage takes only that replica out of service, and anything else stops the node.
//!
//! Replicas hold these callbacks, and the node owns the replicas. So the callbacks hold weak references to the
//! replicas.

use std::sync::Arc;

use rivermark_raft_log::{LogError, RaftLog};
use rivermark_store::SnapshotStore;
use rivermark_tasks::{offload, spawn};
use rivermark_types::ShardId;

use crate::error::FatalError;
use crate::node::hosted::HostedReplicas;
use crate::node::lifetime::Lifetime;
use crate::replica::data::find_damage;

/// Returns the callback for a replica whose engine has stopped.
pub(crate) fn on_fatal(
    hosted: &Arc<HostedReplicas>,
    lifetime: &Arc<Lifetime>,
    log: &RaftLog,
    snapshots: &SnapshotStore,
) -> Arc<dyn Fn(FatalError) + Send + Sync> {
    let hosted = Arc::downgrade(hosted);
    let lifetime = Arc::clone(lifetime);
    let log = log.clone();
    let snapshots = snapshots.clone();
    Arc::new(move |error| {
        let Some(hosted) = hosted.upgrade() else { return };
        let lifetime = Arc::clone(&lifetime);
        let log = log.clone();
        let snapshots = snapshots.clone();
        spawn(async move {
            if let Err(error) = take_out_of_service(&hosted, log, snapshots, error).await {
                lifetime.fail(error);
            }
        });
    })
}

/// Takes the replica out of service if its data explains why its engine stopped.
///
/// # Errors
/// The replica's data does not explain the failure, and the node must stop.
async fn take_out_of_service(
    hosted: &HostedReplicas,
    log: RaftLog,
    snapshots: SnapshotStore,
    error: FatalError,
) -> Result<(), FatalError> {
    let FatalError::Replica { shard, .. } = error else { return Err(error) };
    if let Some(failure) = log.failure() {
        return Err(failure.into());
    }
    if let Some(entry) = log.shard(shard).contradicted() {
        hosted.fence(shard, LogError::Contradicted(entry).to_string()).await;
        return Ok(());
    }
    match offload(move || find_damage(&log.shard(shard), &snapshots)).await {
        Ok(Some(what)) => {
            hosted.quarantine(shard, what);
            Ok(())
        }
        Ok(None) | Err(_) => Err(error),
    }
}

/// Returns the callback for a replica that finds that it was rolled back. The replica stops immediately and is rebuilt.
pub(crate) fn on_rollback(hosted: &Arc<HostedReplicas>) -> Arc<dyn Fn(ShardId) + Send + Sync> {
    let hosted = Arc::downgrade(hosted);
    Arc::new(move |shard| {
        let Some(hosted) = hosted.upgrade() else { return };
        let what =
            "it lacks log entries that it had acknowledged: its data directory was restored from a copy";
        spawn(async move {
            hosted.quarantine(shard, what.to_owned());
            hosted.stop(shard).await;
        });
    })
}

/// Returns the callback for a replica that can no longer get a blob that its log needs. It is rebuilt, and keeps its files.
pub(crate) fn on_history_lost(hosted: &Arc<HostedReplicas>) -> Arc<dyn Fn(ShardId, String) + Send + Sync> {
    let hosted = Arc::downgrade(hosted);
    Arc::new(move |shard, what| {
        if let Some(hosted) = hosted.upgrade() {
            hosted.quarantine(shard, what.clone());
        }
    })
}
