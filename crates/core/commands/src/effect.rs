//! What apply leaves for the host to do. Only the leader's host acts on effects; other replicas drop them.

use rivermark_types::{DatabaseIndex, GroupName, StreamKey};

/// A change that a blocked reader or the courier may be waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The stream has entries it did not have before the batch, or the key now holds a different stream.
    EntriesAdded(StreamKey),
    /// The key is gone: deleted or expired. Blocked XREADGROUPs answer NOGROUP.
    KeyRemoved(StreamKey),
    /// The group is gone. Blocked XREADGROUPs answer NOGROUP.
    GroupRemoved(StreamKey, GroupName),
    /// Entries of the group may be deliverable again: its cursor moved back, or pending entries were given back
    /// or made to look older.
    GroupMoved(StreamKey, GroupName),
    /// A database was flushed; `None` means all of them.
    Flushed(Option<DatabaseIndex>),
    /// A move waits in the outbox for the courier.
    StreamPosted,
    /// A receiver waits for a part of a transaction whose router may have died.
    PartsOverdue,
}
