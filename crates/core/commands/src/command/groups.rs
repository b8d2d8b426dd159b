//! Commands about a consumer group as a whole, and XACK.

use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use super::MissingKey;
use crate::codec::{wire_enum, wire_struct};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRef {
    pub key: StreamKey,
    pub group: GroupName,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRef {
    pub key: StreamKey,
    pub group: GroupName,
    pub consumer: ConsumerName,
}

/// Where to put a group's cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupStart {
    /// `$`: after the stream's last id.
    Last,
    /// After this id.
    After(EntryId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupCreate {
    pub target: GroupRef,
    pub start: GroupStart,
    /// MKSTREAM is [`MissingKey::Create`].
    pub missing_key: MissingKey,
    /// ENTRIESREAD; `None` stands for -1, unknown.
    pub entries_read: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupSetId {
    pub target: GroupRef,
    pub start: GroupStart,
    /// ENTRIESREAD; `None` stands for -1, unknown, and overwrites a known value.
    pub entries_read: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAck {
    pub target: GroupRef,
    /// In the order given, including repeats.
    pub ids: Vec<EntryId>,
}

wire_enum! {
    GroupStart { 0 => Last, 1 => After(id) }
}

wire_struct! {
    GroupRef { key, group }
    ConsumerRef { key, group, consumer }
    XGroupCreate { target, start, missing_key, entries_read }
    XGroupSetId { target, start, entries_read }
    XAck { target, ids }
}
