//! Queries that read a value.

use bytes::Bytes;
use rivermark_types::StreamKey;
use rivermark_types::versions::{FIELD_DEADLINES, REDIS_8_VALUES, VALUES, WHOLE_TYPES};

use super::Direction;
use super::properties::ReplySize::{self, Bounded, Fixed, Variable};
use super::properties::size_of_many;
use crate::codec::{wire_enum, wire_struct};
use crate::operations;
use crate::value::Extent::{self, All, Named, Page, Selected, UpTo, Within};
use crate::value::operations::define;
use crate::value::{
    BitField, BitSearch, Combination, IndexRange, MemberScan, NameRange, ScoreRange, Selection, SetOperator,
    ValueType,
};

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

operations!(StringRead => define!(ReadProperties));
operations!(HashRead => define!(ReadProperties));
operations!(SetRead => define!(ReadProperties));
operations!(SortedSetRead => define!(ReadProperties));
operations!(ListRead => define!(ReadProperties));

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

/// What is returned of a [`Combination`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CombinationReply {
    Members,
    WithScores,
    Count { limit: u64 },
}

impl CombinationReply {
    /// The first cluster version that has it.
    pub(crate) fn version(self, combination: &Combination) -> u32 {
        let is_count = matches!(self, Self::Count { .. });
        if is_count && combination.operator != SetOperator::Intersection {
            REDIS_8_VALUES
        } else {
            WHOLE_TYPES
        }
    }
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

pub struct ReadProperties<'a> {
    /// The first cluster version that has the read.
    pub version: u32,
    pub reply_size: ReplySize,
    pub extent: Extent<'a>,
}

fn reads(version: u32, reply_size: ReplySize, extent: Extent<'_>) -> ReadProperties<'_> {
    ReadProperties { version, reply_size, extent }
}

fn reads_each(version: u32, names: &[Bytes]) -> ReadProperties<'_> {
    reads(version, size_of_many(names.len()), Named(names.len()))
}

impl ValueRead {
    pub fn properties(&self) -> ReadProperties<'_> {
        match self {
            Self::String => reads(VALUES, Bounded, All),
            Self::Length(_) => reads(VALUES, Fixed, Named(0)),
            Self::Random(random) => {
                reads(WHOLE_TYPES, Variable, UpTo(random.count.map_or(1, i64::unsigned_abs)))
            }
            Self::Substring(read) => read.properties(),
            Self::Hash(read) => read.properties(),
            Self::Set(read) => read.properties(),
            Self::SortedSet(read) => read.properties(),
            Self::List(read) => read.properties(),
        }
    }

    /// Makes a scan that has not begun a descending one.
    pub fn scan_from_newest(&mut self) {
        if let Self::Hash(HashRead::Scan(scan, _)) | Self::Set(SetRead::Scan(scan)) = self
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
    CombinationReply { 0 => Members, 1 => WithScores, 2 => Count { limit } }
}

wire_struct! {
    ValueQuery { key, read }
    RandomMembers { kind, count, with_values, seed }
    FindItem { item, rank, count, compared_max }
}
