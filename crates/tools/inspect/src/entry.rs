//! The entries of `/v1/entries`.

use serde::{Deserialize, Serialize};

use crate::row::Gap;
use crate::text::{Id, Text};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entries {
    /// The time on the responding node, for calculating ages.
    pub now: u64,
    pub gaps: Vec<Gap>,
    /// Whether more entries match, but were left out because of the limit or the response size.
    pub more: bool,
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: Id,
    pub added_at: Option<u64>,
    /// Names and values in their order; a name may occur twice. Empty for a pending entry that was deleted, or that
    /// the user may not read.
    pub fields: Vec<(Text, Text)>,
    /// The whole size of each value in `fields`, which is larger than the value if that was clipped.
    pub value_bytes: Vec<u64>,
    pub fields_left_out: u64,
    /// Present if the request names a group.
    pub delivery: Option<Delivery>,
}

/// The delivery state of a pending entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// `None` if the entry was given back.
    pub consumer: Option<Text>,
    /// `None` if the entry was given back.
    pub delivered_at: Option<u64>,
    /// `None` if the entry was given up with XNACK FATAL.
    pub deliveries: Option<u64>,
}
