//! Side effects of apply, for the host to execute. Only the leader's host acts on them.

use rivermark_types::{DatabaseIndex, GroupName, StreamKey};

use crate::script::Publish;

/// A change that a blocked reader or the outbox relay may be waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The stream has entries it did not have before the batch, or the key now holds a different stream. Likewise for the elements of a
    /// list or a sorted set.
    EntriesAdded(StreamKey),
    /// The key is gone: deleted or expired. Blocked XREADGROUPs answer NOGROUP.
    KeyRemoved(StreamKey),
    /// The group is gone. Blocked XREADGROUPs answer NOGROUP.
    GroupRemoved(StreamKey, GroupName),
    /// Entries of the group may be deliverable again: its cursor moved back, or pending entries were released by XNACK
    /// or got an earlier delivery time.
    GroupMoved(StreamKey, GroupName),
    /// A stream with policies has changed. A retry may have become ready, or a limit or a pause may have ended.
    QueueChanged(StreamKey),
    /// A database was flushed; `None` means all of them.
    Flushed(Option<DatabaseIndex>),
    /// The same, but some of its keys may exist: the flush takes several slices, or its transaction has created them again.
    PartlyFlushed(Option<DatabaseIndex>),
    /// A move or a dead letter is pending in the outbox, for the outbox relay to deliver.
    StreamPosted,
    /// A receiver waits for a part of a transaction whose router may have died.
    PartsOverdue,
    /// The shard has gained or lost slots, so every blocked reader must run again.
    SlotsChanged,
    /// A message with its number. Every replica keeps the latest, in case it leads before they are sent.
    Published(u64, Publish),
}
