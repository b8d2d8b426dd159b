//! Handles promises that replicas of the first release have left behind.
//!
//! When a shard left a node, that release removed the replica's data, and the node's next replica of the shard had the same id.
//! So the next one was bound by what the old one had promised: it neither voted nor campaigned until its log had reached as far.
//! The promise is stored in the node's log, as the vote and the purge point of a shard without log entries. The number of that
//! shard is the number of the real one with the bit [`PROMISE_SHARD_BIT`] set.
//!
//! Today, each replica has its own id and is not bound by its predecessor. But a replica that the first release left partly caught up
//! still is.

use rivermark_raft_log::RaftLog;
use rivermark_types::ShardId;

use crate::error::ReplicaError;

/// Far above the number of any shard.
const PROMISE_SHARD_BIT: u32 = 1 << 31;

/// Whether this is not a real shard but holds the promise of a removed replica.
pub(crate) fn is_promise_shard(shard: ShardId) -> bool {
    shard.get() & PROMISE_SHARD_BIT != 0
}

/// Checks that a shard's replica has as much of the log as its predecessor acknowledged.
///
/// # Errors
/// The replica has less of the log than it has promised, and must be rebuilt.
pub(crate) fn check(log: &RaftLog, shard: ShardId) -> Result<(), ReplicaError> {
    let kept = ShardId::new(shard.get() | PROMISE_SHARD_BIT);
    if !log.shards().contains(&kept) {
        return Ok(());
    }
    // If the promise is damaged, nothing is known about it.
    let kept = log.shard(kept).state().unwrap_or_default();
    if log.shard(shard).state()?.last < kept.purged {
        let what = "an earlier release left it without log entries that it had acknowledged";
        return Err(ReplicaError::Corrupt(what.to_owned()));
    }
    Ok(())
}
