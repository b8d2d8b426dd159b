//! Queries that describe a stream and its groups: XPENDING, XINFO.

use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::codec::wire_struct;

/// Arguments of XPENDING without a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingSummary {
    pub key: StreamKey,
    pub group: GroupName,
}

/// Arguments of XPENDING with a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRange {
    pub key: StreamKey,
    pub group: GroupName,
    /// IDLE: the least idle time of an entry. A negative value is parsed as zero.
    pub min_idle_ms: u64,
    /// Inclusive.
    pub start: EntryId,
    /// Inclusive.
    pub end: EntryId,
    /// A count below zero is parsed as zero, which returns nothing.
    pub count: u64,
    /// Restricts the reply to one consumer's entries.
    pub consumer: Option<ConsumerName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XInfoStreamFull {
    pub key: StreamKey,
    /// COUNT: 0 means all. It is 10 if not given or negative.
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XInfoConsumers {
    pub key: StreamKey,
    pub group: GroupName,
}

wire_struct! {
    PendingSummary { key, group }
    PendingRange { key, group, min_idle_ms, start, end, count, consumer }
    XInfoStreamFull { key, count }
    XInfoConsumers { key, group }
}
