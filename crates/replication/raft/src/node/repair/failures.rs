//! What happens when a replica fails: damage costs the node that one replica, anything else stops the node.
//!
//! Replicas call these functions, and the node owns the replicas. So the functions refer to the replicas weakly.

use std::sync::Arc;

use rivermark_raft_log::{LogError, RaftLog};
use rivermark_store::SnapshotStore;
use rivermark_types::ShardId;

use crate::error::FatalError;
use crate::node::hosted::HostedReplicas;
use crate::node::lifetime::Lifetime;
use crate::offload::file_work;
use crate::replica::data::find_damage;
use crate::runtime::spawn;

/// Returns what a replica calls when its engine has ended.
pub(crate) fn on_fatal(
    hosted: &Arc<HostedReplicas>,
    lifetime: &Arc<Lifetime>,
    log: &RaftLog,
    snapshots: &SnapshotStore,
) -> Arc<dyn Fn(FatalError) + Send + Sync> {
    let (hosted, lifetime) = (Arc::downgrade(hosted), Arc::clone(lifetime));
    let (log, snapshots) = (log.clone(), snapshots.clone());
    Arc::new(move |error| {
        let Some(hosted) = hosted.upgrade() else { return };
        let (lifetime, log, snapshots) = (Arc::clone(&lifetime), log.clone(), snapshots.clone());
        spawn(async move {
            if let Err(error) = take_out(&hosted, log, snapshots, error).await {
                lifetime.fail(error);
            }
        });
    })
}

/// Takes the replica out of service if its data explains why its engine ended.
///
/// # Errors
/// Its data does not explain that, and the node must stop.
async fn take_out(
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
        hosted.keep_out(shard, LogError::Contradicted(entry).to_string()).await;
        return Ok(());
    }
    match file_work(move || find_damage(&log.shard(shard), &snapshots)).await {
        Ok(Some(what)) => {
            hosted.quarantine(shard, what);
            Ok(())
        }
        Ok(None) | Err(_) => Err(error),
    }
}

/// Returns what a replica calls when it has found out that it forgot what it once acknowledged. It stops at once, and begins
/// anew.
pub(crate) fn on_forgotten(hosted: &Arc<HostedReplicas>) -> Arc<dyn Fn(ShardId) + Send + Sync> {
    let hosted = Arc::downgrade(hosted);
    Arc::new(move |shard| {
        let Some(hosted) = hosted.upgrade() else { return };
        let what =
            "other replicas remember more of what it acknowledged: its folder was put back from a copy";
        spawn(async move {
            hosted.quarantine(shard, what.to_owned());
            hosted.stop(shard).await;
        });
    })
}
