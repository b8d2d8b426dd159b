//! The recovery of a shard, as the status shows it.

use rivermark_cluster::Recovery;
use rivermark_output::human;
use rivermark_types::UnixMillis;
use serde::{Deserialize, Serialize};

/// The latest `rivermark cluster recover` of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryStatus {
    pub shard: u32,
    /// The node from whose replica the shard went on.
    pub node: u64,
    /// In Unix milliseconds.
    pub at_ms: u64,
    /// The last index of that replica's log.
    pub last_log: u64,
    /// The time of the last write in that log, if it is known. Writes after it may be lost.
    pub last_write_ms: Option<u64>,
    /// How many log entries are known to be lost although a quorum had them. Each may hold many writes.
    pub entries_known_lost: u64,
}

impl From<&Recovery> for RecoveryStatus {
    fn from(recovery: &Recovery) -> Self {
        Self {
            shard: recovery.shard.get(),
            node: recovery.survivor.node().get(),
            at_ms: recovery.at.get(),
            last_log: recovery.last_entry.1,
            last_write_ms: recovery.last_write_at.map(UnixMillis::get),
            entries_known_lost: recovery.entries_lost,
        }
    }
}

impl std::fmt::Display for RecoveryStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { shard, node, last_log, entries_known_lost, .. } = self;
        write!(f, "shard {shard} was recovered from node {node} at {} UTC: ", human::utc(self.at_ms))?;
        match (*entries_known_lost, self.last_write_ms) {
            (0, Some(ms)) => write!(f, "writes after {} UTC may be lost", human::utc(ms)),
            (0, None) => write!(f, "writes after log entry {last_log} may be lost"),
            (_, Some(ms)) => {
                write!(f, "at least {entries_known_lost} log entries after {} UTC are lost", human::utc(ms))
            }
            (_, None) => {
                write!(f, "at least {entries_known_lost} log entries after entry {last_log} are lost")
            }
        }
    }
}
