//! Checks and removes the data that a replica has on the disk.

use std::io;

use openraft::EntryPayload;
use rivermark_raft_log::{EntryCodec, OnDurable, ShardLog};
use rivermark_store::{SnapshotStore, StoreError};
use rivermark_tasks::offload;
use rivermark_types::{LogIndex, ReplicaId};

use crate::codec::{Codec, decode_snapshot_meta};
use crate::error::ReplicaError;
use crate::replica::convert::log_id_from_log;
use crate::type_config::Membership;

/// How much of a log is read at a time.
const READ_BYTES: usize = 64 * 1024;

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
/// fail to start with an error that does not count as damage.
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

/// Whether a stopped replica is the only voter in its snapshot and in all its log after that. It then elects itself if it starts.
pub(crate) fn has_voted_alone(
    log: &ShardLog,
    snapshots: &SnapshotStore,
    replica: ReplicaId,
) -> io::Result<bool> {
    let is_alone = |membership: &Membership| membership.voter_ids().eq([replica]);
    let mut found = None;
    let mut next = 0;
    if let Some(snapshot) = snapshots.latest(log.shard())? {
        let meta = decode_snapshot_meta(snapshot.meta().clone())?;
        found = Some(is_alone(meta.last_membership.membership()));
        next = snapshot.covered().get() + 1;
    }
    while found != Some(false) {
        let entries = log.read(LogIndex::new(next)..LogIndex::new(u64::MAX), READ_BYTES)?;
        let Some(last) = entries.last() else { break };
        next = last.id.index.get() + 1;
        for stored in entries {
            let entry = Codec::decode(log_id_from_log(stored.id), stored.payload)?;
            if let EntryPayload::Membership(membership) = entry.payload {
                found = Some(found != Some(false) && is_alone(&membership));
            }
        }
    }
    Ok(found == Some(true))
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
