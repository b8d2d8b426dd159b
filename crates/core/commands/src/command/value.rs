//! Commands that change a value. Each has one key.

use bytes::Bytes;
use rivermark_types::versions::{VALUES, WHOLE_TYPES};
use rivermark_types::{Score, StreamKey};

use super::Deadline;
use crate::codec::{wire_enum, wire_struct};
use crate::table;
use crate::value::{BitField, End, IndexRange, ScoreRange, Selection, ValueType};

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
    /// INCRBYFLOAT, with the increment as the client wrote it.
    IncrementFloat(Bytes),
    /// GETEX.
    GetAndExpire(SetExpiry),
    Append(Bytes),
    SetRange(u64, Bytes),
    SetBit(u32, bool),
    BitFields(Vec<BitField>),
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
    IncrementFloat(Bytes, Bytes),
    SetIfMissing(Bytes, Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetWrite {
    Add(Vec<Bytes>),
    Remove(Vec<Bytes>),
    /// The router chooses the seed, so all replicas remove the same members.
    Pop {
        count: Option<u64>,
        seed: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SortedSetWrite {
    Add(ZAddOptions, Vec<(Score, Bytes)>),
    Remove(Vec<Bytes>),
    RemoveRange(ScoreRange),
    /// With the count, if one was given.
    PopMin(Option<u64>),
    PopMax(Option<u64>),
    /// ZREMRANGEBYRANK and ZREMRANGEBYLEX.
    RemoveSelection(Selection),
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
    /// LPUSHX and RPUSHX.
    PushIfExists(End, Vec<Bytes>),
    Pop(End, Option<u64>),
    /// LINSERT, on this side of the first item that equals the pivot.
    Insert {
        side: End,
        pivot: Bytes,
        item: Bytes,
    },
}

const GROWS: bool = true;
const FREES: bool = false;

impl ValueWrite {
    pub fn value_type(&self) -> ValueType {
        match self {
            Self::String(_) => ValueType::String,
            Self::Hash(_) => ValueType::Hash,
            Self::Set(_) => ValueType::Set,
            Self::SortedSet(_) => ValueType::SortedSet,
            Self::List(_) => ValueType::List,
        }
    }

    table! {
        columns {
            pub fn version(&self) -> u32;
            /// Whether it may store more than it frees.
            pub fn needs_memory(&self) -> bool;
            /// How many members it names.
            pub fn named(&self) -> usize;
            /// How many members it may return.
            pub fn returned(&self) -> u64;
        }
        match self {
            Self::String(StringWrite::Set(it)) => VALUES, it.needs_memory(), 1, (it.reply == SetReply::Previous).into();
            Self::String(StringWrite::Take) => VALUES, FREES, 0, 1;
            Self::String(StringWrite::DeleteIf(_)) => VALUES, FREES, 0, 0;
            Self::String(StringWrite::Increment(_)) => VALUES, GROWS, 1, 0;
            Self::String(StringWrite::IncrementFloat(_)) => WHOLE_TYPES, GROWS, 1, 0;
            Self::String(StringWrite::GetAndExpire(_)) => WHOLE_TYPES, FREES, 0, 1;
            Self::String(StringWrite::Append(_) | StringWrite::SetRange(..)) => WHOLE_TYPES, GROWS, 1, 0;
            Self::String(StringWrite::SetBit(..)) => WHOLE_TYPES, GROWS, 1, 0;
            Self::String(StringWrite::BitFields(fields)) => WHOLE_TYPES, GROWS, fields.len(), 0;
            Self::Hash(HashWrite::Set { pairs, .. }) => VALUES, GROWS, pairs.len(), 0;
            Self::Hash(HashWrite::Delete(fields)) => VALUES, FREES, fields.len(), 0;
            Self::Hash(HashWrite::Increment(..)) => VALUES, GROWS, 1, 0;
            Self::Hash(HashWrite::IncrementFloat(..) | HashWrite::SetIfMissing(..)) => WHOLE_TYPES, GROWS, 1, 0;
            Self::Set(SetWrite::Add(members)) => VALUES, GROWS, members.len(), 0;
            Self::Set(SetWrite::Remove(members)) => VALUES, FREES, members.len(), 0;
            Self::Set(SetWrite::Pop { count, .. }) => WHOLE_TYPES, FREES, 0, count.unwrap_or(1);
            Self::SortedSet(SortedSetWrite::Add(_, members)) => VALUES, GROWS, members.len(), 0;
            Self::SortedSet(SortedSetWrite::Remove(members)) => VALUES, FREES, members.len(), 0;
            Self::SortedSet(SortedSetWrite::RemoveRange(_)) => VALUES, FREES, 0, 0;
            Self::SortedSet(SortedSetWrite::RemoveSelection(_)) => WHOLE_TYPES, FREES, 0, 0;
            Self::SortedSet(SortedSetWrite::PopMin(count)) => VALUES, FREES, 0, count.unwrap_or(1);
            Self::SortedSet(SortedSetWrite::PopMax(count)) => WHOLE_TYPES, FREES, 0, count.unwrap_or(1);
            Self::List(ListWrite::PushFront(items) | ListWrite::PushBack(items)) => VALUES, GROWS, items.len(), 0;
            Self::List(ListWrite::PushIfExists(_, items)) => WHOLE_TYPES, GROWS, items.len(), 0;
            Self::List(ListWrite::Set(..)) => VALUES, GROWS, 1, 0;
            Self::List(ListWrite::Insert { .. }) => WHOLE_TYPES, GROWS, 1, 0;
            Self::List(ListWrite::Remove(..) | ListWrite::Trim(_)) => VALUES, FREES, 0, 0;
            Self::List(ListWrite::Pop(_, count)) => WHOLE_TYPES, FREES, 0, count.unwrap_or(1);
        }
    }
}

impl SetString {
    /// The holder of a lock must be able to extend it on a full shard.
    fn needs_memory(&self) -> bool {
        match &self.condition {
            SetCondition::If(Comparison::Equal(old)) => self.text.len() > old.len(),
            _ => true,
        }
    }
}

wire_enum! {
    ValueWrite { 0 => String(write), 1 => Hash(write), 2 => Set(write), 3 => SortedSet(write), 4 => List(write) }
    StringWrite {
        0 => Set(arguments),
        1 => Take,
        2 => DeleteIf(comparison),
        3 => Increment(by),
        4 => IncrementFloat(by),
        5 => GetAndExpire(expiry),
        6 => Append(text),
        7 => SetRange(offset, text),
        8 => SetBit(offset, bit),
        9 => BitFields(fields),
    }
    SetCondition { 0 => Always, 1 => IfMissing, 2 => IfExists, 3 => If(comparison) }
    Comparison { 0 => Equal(text), 1 => NotEqual(text) }
    SetExpiry { 0 => Never, 1 => Keep, 2 => At(deadline) }
    SetReply { 0 => Status, 1 => Count, 2 => Previous }
    HashWrite {
        0 => Set { pairs, replies_ok },
        1 => Delete(fields),
        2 => Increment(field, by),
        3 => IncrementFloat(field, by),
        4 => SetIfMissing(field, value),
    }
    SetWrite {
        0 => Add(members),
        1 => Remove(members),
        2 => Pop { count, seed },
    }
    SortedSetWrite {
        0 => Add(options, members),
        1 => Remove(members),
        2 => RemoveRange(range),
        3 => PopMin(count),
        4 => PopMax(count),
        5 => RemoveSelection(selection),
    }
    ListWrite {
        0 => PushFront(items),
        1 => PushBack(items),
        2 => Set(index, item),
        3 => Remove(count, item),
        4 => Trim(range),
        5 => PushIfExists(end, items),
        6 => Pop(end, count),
        7 => Insert { side, pivot, item },
    }
}

wire_struct! {
    ValueCommand { key, write }
    SetString { text, condition, expiry, reply }
    ZAddOptions { nx, xx, gt, lt, ch, incr }
}
