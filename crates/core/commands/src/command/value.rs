//! Commands that change a value. Each has one key, and none blocks or uses chance.

use bytes::Bytes;
use rivermark_types::{Score, StreamKey};

use super::Deadline;
use crate::codec::{wire_enum, wire_struct};
use crate::value::{IndexRange, ScoreRange};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueCommand {
    pub key: StreamKey,
    pub write: ValueWrite,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueWrite {
    String(StringWrite),
    Hash(HashWrite),
    Set(SetWrite),
    SortedSet(SortedSetWrite),
    List(ListWrite),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StringWrite {
    /// SET, SETNX, SETEX and PSETEX.
    Set(SetString),
    /// GETDEL.
    Take,
    /// DELEX with a condition.
    DeleteIf(Comparison),
    /// INCR, INCRBY, DECR and DECRBY.
    Increment(i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetString {
    pub text: Bytes,
    pub condition: SetCondition,
    pub expiry: SetExpiry,
    pub reply: SetReply,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetCondition {
    Always,
    /// NX.
    IfMissing,
    /// XX.
    IfExists,
    If(Comparison),
}

/// IFEQ and IFNE. A missing key equals nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal(Bytes),
    NotEqual(Bytes),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetExpiry {
    Never,
    /// KEEPTTL.
    Keep,
    At(Deadline),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetReply {
    /// `+OK`, or null if the condition does not hold.
    Status,
    /// SETNX.
    Count,
    /// GET.
    Previous,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashWrite {
    /// HSET, and HMSET, whose reply is `+OK` instead of the number of new fields.
    Set {
        pairs: Vec<(Bytes, Bytes)>,
        replies_ok: bool,
    },
    Delete(Vec<Bytes>),
    Increment(Bytes, i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetWrite {
    Add(Vec<Bytes>),
    Remove(Vec<Bytes>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SortedSetWrite {
    Add(ZAddOptions, Vec<(Score, Bytes)>),
    Remove(Vec<Bytes>),
    RemoveRange(ScoreRange),
    /// With the count, if one was given.
    PopMin(Option<u64>),
}

/// The options of ZADD, under their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZAddOptions {
    pub nx: bool,
    pub xx: bool,
    pub gt: bool,
    pub lt: bool,
    pub ch: bool,
    pub incr: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListWrite {
    PushFront(Vec<Bytes>),
    PushBack(Vec<Bytes>),
    Set(i64, Bytes),
    /// LREM: removes that many equal items, from the end if it is negative, and all if it is 0.
    Remove(i64, Bytes),
    Trim(IndexRange),
}

impl ValueWrite {
    /// Whether it may store more than it frees.
    pub fn needs_memory(&self) -> bool {
        // The holder of a lock must be able to extend it on a full shard.
        if let Self::String(StringWrite::Set(SetString {
            text,
            condition: SetCondition::If(Comparison::Equal(old)),
            ..
        })) = self
        {
            return text.len() > old.len();
        }
        matches!(
            self,
            Self::String(StringWrite::Set(_) | StringWrite::Increment(_))
                | Self::Hash(HashWrite::Set { .. } | HashWrite::Increment(..))
                | Self::Set(SetWrite::Add(_))
                | Self::SortedSet(SortedSetWrite::Add(..))
                | Self::List(ListWrite::PushFront(_) | ListWrite::PushBack(_) | ListWrite::Set(..))
        )
    }
}

wire_enum! {
    ValueWrite { 0 => String(write), 1 => Hash(write), 2 => Set(write), 3 => SortedSet(write), 4 => List(write) }
    StringWrite { 0 => Set(arguments), 1 => Take, 2 => DeleteIf(comparison), 3 => Increment(by) }
    SetCondition { 0 => Always, 1 => IfMissing, 2 => IfExists, 3 => If(comparison) }
    Comparison { 0 => Equal(text), 1 => NotEqual(text) }
    SetExpiry { 0 => Never, 1 => Keep, 2 => At(deadline) }
    SetReply { 0 => Status, 1 => Count, 2 => Previous }
    HashWrite { 0 => Set { pairs, replies_ok }, 1 => Delete(fields), 2 => Increment(field, by) }
    SetWrite { 0 => Add(members), 1 => Remove(members) }
    SortedSetWrite { 0 => Add(options, members), 1 => Remove(members), 2 => RemoveRange(range), 3 => PopMin(count) }
    ListWrite { 0 => PushFront(items), 1 => PushBack(items), 2 => Set(index, item), 3 => Remove(count, item), 4 => Trim(range) }
}

wire_struct! {
    ValueCommand { key, write }
    SetString { text, condition, expiry, reply }
    ZAddOptions { nx, xx, gt, lt, ch, incr }
}
