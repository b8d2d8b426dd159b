//! Keeps a command from the replicas that would not understand it.

use rivermark_commands::command::{Step, Transaction};
use rivermark_commands::{Command, Query};
use rivermark_protocol::ReplyError;
use rivermark_router::by_shard;
use rivermark_stream::dump_version;
use rivermark_types::{StreamKey, versions};

use crate::node::Node;

/// The version that must be [required](require) first, if this node knows that the cluster has `known`. Below it, a replica would stop
/// at the command, or apply it differently.
#[inline]
pub fn needed_by(command: &Command, known: u32) -> u32 {
    if let Command::Restore(restore) = command {
        return dump_version(&restore.payload);
    }
    if let Command::Transaction(transaction) = command {
        return needed_by_transaction(transaction, known);
    }
    let version = command.version();
    // Values and scripts behave the same at every version of a shard.
    if matches!(command, Command::Value(_) | Command::MultiKey(_) | Command::Script(_) | Command::Lock(_))
        && version <= known
    {
        return versions::FIRST;
    }
    version
}

pub fn needed_by_transaction(transaction: &Transaction, known: u32) -> u32 {
    transaction.steps.iter().map(|step| needed_by_step(step, known)).fold(versions::FIRST, u32::max)
}

pub fn needed_by_step(step: &Step, known: u32) -> u32 {
    match step {
        Step::Command(command) => needed_by(command, known),
        Step::Query(query @ (Query::Value(_) | Query::Strings(_) | Query::Combine(..)))
            if query.version() <= known =>
        {
            versions::FIRST
        }
        Step::Query(query) => query.version(),
    }
}

/// Makes sure that the shards of some keys have a version.
///
/// # Errors
/// The cluster lacks the version.
pub async fn require(
    node: &Node,
    needed: u32,
    keys: impl Iterator<Item = &StreamKey>,
) -> Result<(), ReplyError> {
    if needed == versions::FIRST {
        return Ok(());
    }
    let keys: Vec<_> = keys.cloned().collect();
    node.cluster.require_version(needed).await?;
    for share in by_shard(keys, &node.shards.topology()).into_iter().flatten() {
        node.shards.announce_version(share.shard).await;
    }
    Ok(())
}
