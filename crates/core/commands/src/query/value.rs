//! Queries that read a value.

use bytes::Bytes;
use rivermark_types::StreamKey;

use super::Direction;
use crate::codec::{wire_enum, wire_struct};
use crate::value::{IndexRange, ScoreRange, ValueType};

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
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashRead {
    Get(Bytes),
    GetMany(Vec<Bytes>),
    GetAll,
    Exists(Bytes),
    Scan { scan: MemberScan, with_values: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetRead {
    Members,
    IsMember(Bytes),
    Scan(MemberScan),
}

/// The arguments of HSCAN and SSCAN.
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
    /// ZRANGE and ZRANGEBYSCORE.
    Range {
        selection: Selection,
        direction: Direction,
        with_scores: bool,
    },
}

/// Ranks and offsets count in the direction of the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    ByRank(IndexRange),
    ByScore { range: ScoreRange, offset: u64, count: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListRead {
    Index(i64),
    Range(IndexRange),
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
            Self::String => ValueType::String,
            Self::Length(kind) => *kind,
            Self::Hash(_) => ValueType::Hash,
            Self::Set(_) => ValueType::Set,
            Self::SortedSet(_) => ValueType::SortedSet,
            Self::List(_) => ValueType::List,
        }
    }
}

wire_enum! {
    ValueRead { 0 => String, 1 => Hash(read), 2 => Set(read), 3 => SortedSet(read), 4 => List(read), 5 => Length(kind) }
    HashRead { 0 => Get(field), 1 => GetMany(fields), 2 => GetAll, 3 => Exists(field), 4 => Scan { scan, with_values } }
    SetRead { 0 => Members, 1 => IsMember(member), 2 => Scan(scan) }
    SortedSetRead { 0 => Score(member), 1 => Count(range), 2 => Range { selection, direction, with_scores } }
    Selection { 0 => ByRank(range), 1 => ByScore { range, offset, count } }
    ListRead { 0 => Index(index), 1 => Range(range) }
}

wire_struct! {
    ValueQuery { key, read }
    MemberScan { cursor, count, pattern }
}
