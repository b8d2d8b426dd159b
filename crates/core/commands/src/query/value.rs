//! Queries that read a value.

use bytes::Bytes;
use rivermark_types::StreamKey;

use super::Direction;
use crate::codec::{wire_enum, wire_struct};
use crate::value::{BitField, IndexRange, NameRange, ScoreRange, Selection, ValueType};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueQuery {
    pub key: StreamKey,
    pub read: ValueRead,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueRead {
    /// GET.
    String,
    /// HLEN, SCARD, ZCARD and LLEN.
    Length(ValueType),
    Hash(HashRead),
    Set(SetRead),
    SortedSet(SortedSetRead),
    List(ListRead),
    Substring(StringRead),
    Random(RandomMembers),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StringRead {
    Length,
    Range(IndexRange),
    Bit(u32),
    BitCount { range: IndexRange, is_in_bits: bool },
    BitFields(Vec<BitField>),
}

/// HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RandomMembers {
    pub kind: ValueType,
    /// A negative count allows repeats.
    pub count: Option<i64>,
    /// With the values of fields, or with scores.
    pub with_values: bool,
    pub seed: u64,
}

/// What is returned of a [`Combination`](crate::value::Combination).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CombinationReply {
    Members,
    WithScores,
    Count { limit: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashRead {
    Get(Bytes),
    GetMany(Vec<Bytes>),
    GetAll,
    Exists(Bytes),
    Scan { scan: MemberScan, with_values: bool },
    Fields,
    Values,
    ValueLength(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetRead {
    Members,
    IsMember(Bytes),
    Scan(MemberScan),
    AreMembers(Vec<Bytes>),
}

/// The arguments of HSCAN, SSCAN and ZSCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberScan {
    pub cursor: u64,
    /// How many members to look at; at least 1.
    pub count: u64,
    pub pattern: Option<Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SortedSetRead {
    Score(Bytes),
    Count(ScoreRange),
    /// ZRANGE and its older forms.
    Range {
        selection: Selection,
        direction: Direction,
        with_scores: bool,
    },
    Scores(Vec<Bytes>),
    CountNames(NameRange),
    Rank {
        member: Bytes,
        direction: Direction,
        with_score: bool,
    },
    Scan(MemberScan),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListRead {
    Index(i64),
    Range(IndexRange),
    Find(FindItem),
}

/// LPOS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindItem {
    pub item: Bytes,
    /// The first match to return, from 1. A negative one counts from the end.
    pub rank: i64,
    pub count: Option<u64>,
    pub compared_max: u64,
}

impl MemberScan {
    /// Marks a cursor that goes from newer members to older ones, so that it does not follow those that are added.
    pub const DESCENDING: u64 = 1 << 52;
}

impl ValueRead {
    /// Makes a scan that has not begun a descending one.
    pub fn scan_from_newest(&mut self) {
        if let Self::Hash(HashRead::Scan { scan, .. }) | Self::Set(SetRead::Scan(scan)) = self
            && scan.cursor == 0
        {
            scan.cursor = 2 * MemberScan::DESCENDING - 1;
        }
    }

    pub fn value_type(&self) -> ValueType {
        match self {
            Self::String | Self::Substring(_) => ValueType::String,
            Self::Random(random) => random.kind,
            Self::Length(kind) => *kind,
            Self::Hash(_) => ValueType::Hash,
            Self::Set(_) => ValueType::Set,
            Self::SortedSet(_) => ValueType::SortedSet,
            Self::List(_) => ValueType::List,
        }
    }
}

wire_enum! {
    ValueRead {
        0 => String,
        1 => Hash(read),
        2 => Set(read),
        3 => SortedSet(read),
        4 => List(read),
        5 => Length(kind),
        6 => Substring(read),
        7 => Random(members),
    }
    HashRead {
        0 => Get(field),
        1 => GetMany(fields),
        2 => GetAll,
        3 => Exists(field),
        4 => Scan { scan, with_values },
        5 => Fields,
        6 => Values,
        7 => ValueLength(field),
    }
    SetRead {
        0 => Members,
        1 => IsMember(member),
        2 => Scan(scan),
        3 => AreMembers(members),
    }
    SortedSetRead {
        0 => Score(member),
        1 => Count(range),
        2 => Range { selection, direction, with_scores },
        3 => Scores(members),
        4 => CountNames(range),
        5 => Rank { member, direction, with_score },
        6 => Scan(scan),
    }
    ListRead {
        0 => Index(index),
        1 => Range(range),
        2 => Find(find),
    }
    StringRead { 0 => Length, 1 => Range(range), 2 => Bit(offset), 3 => BitCount { range, is_in_bits }, 4 => BitFields(fields) }
    CombinationReply { 0 => Members, 1 => WithScores, 2 => Count { limit } }
}

wire_struct! {
    ValueQuery { key, read }
    MemberScan { cursor, count, pattern }
    RandomMembers { kind, count, with_values, seed }
    FindItem { item, rank, count, compared_max }
}
