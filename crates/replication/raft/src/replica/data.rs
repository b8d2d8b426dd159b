//! Checks and removes the data that a replica has on the disk.

use rivermark_raft_log::{OnDurable, ShardLog};
use rivermark_store::{SnapshotStore, StoreError};

use crate::error::ReplicaError;
use crate::offload::offload;

/// Describes the damage to a shard's log and snapshot, if there is any. Reads the whole snapshot.
pub(crate) fn find_damage(log: &ShardLog, snapshots: &SnapshotStore) -> Option<String> {
    if let Some(corruption) = log.corruption() {
        return Some(corruption.to_string());
    }
    let verified = snapshots.latest(log.shard()).and_then(|snapshot| snapshot.map_or(Ok(()), |s| s.verify()));
    match verified {
        Err(StoreError::Corruption(corruption)) => Some(corruption.to_string()),
        _ => None,
    }
}

/// Checks that the latest snapshot covers everything that was purged from the log. If a snapshot is missing, the engine would
/// start with an empty machine instead.
pub(crate) fn check_history(log: &ShardLog, snapshots: &SnapshotStore) -> Result<(), ReplicaError> {
    let purged = log.state()?.purged.map(|id| id.index);
    let covered = snapshots.latest(log.shard())?.map(|snapshot| snapshot.covered());
    if purged > covered {
        return Err(ReplicaError::Corrupt(
            "the snapshot that covers the purged log entries is missing".to_owned(),
        ));
    }
    Ok(())
}

/// Durably removes a stopped replica's log and snapshots.
pub(crate) async fn remove_data(log: ShardLog, snapshots: SnapshotStore) -> Result<(), ReplicaError> {
    // The log goes first. After a crash in between, a snapshot without a log is a valid replica, but a log without its snapshot
    // would be damage.
    let (on_durable, durable) = OnDurable::awaited();
    log.forget(on_durable)?;
    durable.await?;
    let failed = |error: &dyn std::fmt::Display| ReplicaError::Failed(error.to_string());
    let removing = offload(move || snapshots.remove(log.shard())).await;
    removing.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}
