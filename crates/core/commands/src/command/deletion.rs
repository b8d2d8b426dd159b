//! How commands that remove entries treat the groups' references to them: the KEEPREF, DELREF and ACKED
//! options of XADD, XTRIM, XDELEX and XACKDEL.

use rivermark_types::{EntryId, StreamKey};

use super::GroupRef;
use crate::codec::{wire_enum, wire_struct};

/// What to do about groups that have a removed entry pending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: the entry is removed, but its pending records stay and dangle.
    #[default]
    Keep,
    /// DELREF: the entry's pending records are removed with it.
    Drop,
    /// ACKED: the entry is removed only if every group has delivered it and none has it pending.
    Acknowledged,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XDelEx {
    pub key: StreamKey,
    pub references: References,
    /// In the order given, including repeats.
    pub ids: Vec<EntryId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAckDel {
    pub target: GroupRef,
    pub references: References,
    /// In the order given, including repeats.
    pub ids: Vec<EntryId>,
}

wire_enum! {
    References { 0 => Keep, 1 => Drop, 2 => Acknowledged }
}

wire_struct! {
    XDelEx { key, references, ids }
    XAckDel { target, references, ids }
}
