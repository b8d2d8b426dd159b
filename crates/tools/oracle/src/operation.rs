//! What clients sent and received, reduced to what the checkers look at.
//!
//! An entry is identified by its *payload*, a token that the workload never uses for two entries of a stream.
//! A recorder puts the token into one field of the entry and reads it back from there. An operation names one
//! stream. Reads of several streams at once are not recorded, because the product promises an order for each
//! stream, not across streams.
//!
//! Deliberately absent: DEL, RENAME, XSETID, XADD with NOMKSTREAM, XCLAIM with FORCE, LASTID or RETRYCOUNT,
//! XREADGROUP with CLAIM, and transactions. A workload recorded for these checkers does not send them.

use rivermark_types::EntryId;
use serde::{Deserialize, Serialize};

use crate::id_text;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    /// Assigned by the server.
    #[serde(with = "id_text")]
    pub id: EntryId,
    /// The token, chosen by the producer.
    pub payload: String,
}

/// An entry delivered to a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    #[serde(with = "id_text")]
    pub id: EntryId,
    /// None if the reply had none, because of JUSTID or because the entry is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
}

/// The arguments of an idempotent XADD: `IDMP producer number`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Idempotence {
    pub producer: String,
    /// Names the one entry; chosen by the producer.
    pub number: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadFrom {
    After(#[serde(with = "id_text")] EntryId),
    /// `$`: after the last id at the moment when the server first looked.
    Newest,
}

/// Whether a read with nothing to return waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// The read returns at once.
    No,
    /// BLOCK, with any timeout.
    Block,
}

/// Where XGROUP CREATE and SETID put a group's cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cursor {
    At(#[serde(with = "id_text")] EntryId),
    /// `$`: at the stream's last id.
    Newest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupFrom {
    /// `>`: entries that were not delivered to any consumer.
    New,
    /// The consumer's own pending entries after this id.
    History(#[serde(with = "id_text")] EntryId),
}

/// Whether a delivery makes the entry pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Acknowledgement {
    /// The entry is pending until XACK.
    Expected,
    /// NOACK.
    None,
}

/// What a claim returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimForm {
    /// Entries. The claim counts as a delivery.
    Entries,
    /// JUSTID: only ids. The claim does not count as a delivery.
    IdsOnly,
}

/// What an XTRIM keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrimBound {
    /// This many of the newest entries.
    MaxLen(u64),
    /// The entry with this id and later ones.
    MinId(#[serde(with = "id_text")] EntryId),
}

/// `=` or `~`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Precision {
    /// Removes everything outside the bound.
    Exact,
    /// Removes some of the entries outside the bound, oldest first.
    Approximate,
}

/// One command on one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum Operation {
    /// `max_len` is an exact MAXLEN.
    Xadd {
        key: String,
        payload: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idempotence: Option<Idempotence>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max_len: Option<u64>,
    },
    Xlen {
        key: String,
    },
    /// Bounds are inclusive.
    Xrange {
        key: String,
        #[serde(with = "id_text")]
        start: EntryId,
        #[serde(with = "id_text")]
        end: EntryId,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        count: Option<usize>,
    },
    /// Bounds are inclusive, and `start` is the lower one. The newest entry comes first.
    Xrevrange {
        key: String,
        #[serde(with = "id_text")]
        start: EntryId,
        #[serde(with = "id_text")]
        end: EntryId,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        count: Option<usize>,
    },
    Xread {
        key: String,
        from: ReadFrom,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        count: Option<usize>,
        wait: Wait,
    },
    Xdel {
        key: String,
        #[serde(with = "id_text::list")]
        ids: Vec<EntryId>,
    },
    Xtrim {
        key: String,
        bound: TrimBound,
        precision: Precision,
    },
    /// With MKSTREAM.
    XgroupCreate {
        key: String,
        group: String,
        cursor: Cursor,
    },
    XgroupSetid {
        key: String,
        group: String,
        cursor: Cursor,
    },
    XgroupDestroy {
        key: String,
        group: String,
    },
    XgroupDelconsumer {
        key: String,
        group: String,
        consumer: String,
    },
    Xreadgroup {
        key: String,
        group: String,
        consumer: String,
        from: GroupFrom,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        count: Option<usize>,
        wait: Wait,
        acknowledgement: Acknowledgement,
    },
    Xack {
        key: String,
        group: String,
        #[serde(with = "id_text::list")]
        ids: Vec<EntryId>,
    },
    Xclaim {
        key: String,
        group: String,
        consumer: String,
        min_idle_ms: u64,
        #[serde(with = "id_text::list")]
        ids: Vec<EntryId>,
        form: ClaimForm,
    },
    Xautoclaim {
        key: String,
        group: String,
        consumer: String,
        min_idle_ms: u64,
        #[serde(with = "id_text")]
        start: EntryId,
        count: usize,
        form: ClaimForm,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub enum Reply {
    /// `+OK`.
    Done,
    /// The id that XADD gave to the entry.
    Added {
        #[serde(with = "id_text")]
        id: EntryId,
    },
    /// An integer.
    Count { count: u64 },
    /// The entries that XRANGE, XREVRANGE or XREAD returned, in the reply's order; empty for a null reply.
    Entries { entries: Vec<Entry> },
    /// The entries that XREADGROUP or XCLAIM returned.
    Deliveries { entries: Vec<Delivery> },
    /// XAUTOCLAIM's reply.
    Claimed {
        #[serde(with = "id_text")]
        next: EntryId,
        entries: Vec<Delivery>,
        #[serde(with = "id_text::list")]
        deleted: Vec<EntryId>,
    },
}

impl Operation {
    pub fn key(&self) -> &str {
        match self {
            Self::Xadd { key, .. }
            | Self::Xlen { key }
            | Self::Xrange { key, .. }
            | Self::Xrevrange { key, .. }
            | Self::Xread { key, .. }
            | Self::Xdel { key, .. }
            | Self::Xtrim { key, .. }
            | Self::XgroupCreate { key, .. }
            | Self::XgroupSetid { key, .. }
            | Self::XgroupDestroy { key, .. }
            | Self::XgroupDelconsumer { key, .. }
            | Self::Xreadgroup { key, .. }
            | Self::Xack { key, .. }
            | Self::Xclaim { key, .. }
            | Self::Xautoclaim { key, .. } => key,
        }
    }

    /// The same operation on another stream.
    #[must_use]
    pub fn with_key(mut self, other: &str) -> Self {
        let (Self::Xadd { key, .. }
        | Self::Xlen { key }
        | Self::Xrange { key, .. }
        | Self::Xrevrange { key, .. }
        | Self::Xread { key, .. }
        | Self::Xdel { key, .. }
        | Self::Xtrim { key, .. }
        | Self::XgroupCreate { key, .. }
        | Self::XgroupSetid { key, .. }
        | Self::XgroupDestroy { key, .. }
        | Self::XgroupDelconsumer { key, .. }
        | Self::Xreadgroup { key, .. }
        | Self::Xack { key, .. }
        | Self::Xclaim { key, .. }
        | Self::Xautoclaim { key, .. }) = &mut self;
        other.clone_into(key);
        self
    }

    /// None for commands that name no group.
    pub fn group(&self) -> Option<&str> {
        match self {
            Self::XgroupCreate { group, .. }
            | Self::XgroupSetid { group, .. }
            | Self::XgroupDestroy { group, .. }
            | Self::XgroupDelconsumer { group, .. }
            | Self::Xreadgroup { group, .. }
            | Self::Xack { group, .. }
            | Self::Xclaim { group, .. }
            | Self::Xautoclaim { group, .. } => Some(group),
            _ => None,
        }
    }

    /// Whether it may wait for entries as long as the client allows.
    pub fn may_wait(&self) -> bool {
        matches!(self, Self::Xread { wait: Wait::Block, .. } | Self::Xreadgroup { wait: Wait::Block, .. })
    }

    /// Whether `reply` is of the kind that this command gets.
    pub fn accepts(&self, reply: &Reply) -> bool {
        match self {
            Self::Xadd { .. } => matches!(reply, Reply::Added { .. }),
            Self::Xlen { .. }
            | Self::Xdel { .. }
            | Self::Xtrim { .. }
            | Self::XgroupDestroy { .. }
            | Self::XgroupDelconsumer { .. }
            | Self::Xack { .. } => matches!(reply, Reply::Count { .. }),
            Self::Xrange { .. } | Self::Xrevrange { .. } | Self::Xread { .. } => {
                matches!(reply, Reply::Entries { .. })
            }
            Self::XgroupCreate { .. } | Self::XgroupSetid { .. } => *reply == Reply::Done,
            Self::Xreadgroup { .. } | Self::Xclaim { .. } => matches!(reply, Reply::Deliveries { .. }),
            Self::Xautoclaim { .. } => matches!(reply, Reply::Claimed { .. }),
        }
    }
}
