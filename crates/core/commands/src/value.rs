//! Values: strings, hashes, sets, sorted sets and lists. This file has what commands, queries and outcomes share.

pub(crate) mod operations;

use bytes::Bytes;
use rivermark_types::versions::{VALUES, WHOLE_TYPES};
use rivermark_types::{Score, StreamKey};

use crate::codec::{wire_enum, wire_struct};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueType {
    String,
    Hash,
    Set,
    SortedSet,
    List,
}

impl ValueType {
    pub const ALL: [Self; 5] = [Self::String, Self::Hash, Self::Set, Self::SortedSet, Self::List];

    /// As TYPE returns it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
        }
    }

    pub const fn has_blocking_pops(self) -> bool {
        matches!(self, Self::List | Self::SortedSet)
    }

    /// Ignores case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().as_bytes().eq_ignore_ascii_case(name))
    }
}

/// Both ends are included. It is empty if `min` is above `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScoreRange {
    pub min: Score,
    pub max: Score,
}

/// Both ends are included, and a negative one counts from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexRange {
    pub start: i64,
    pub stop: i64,
}

impl IndexRange {
    pub const ALL: Self = Self { start: 0, stop: -1 };

    /// The positions that it covers among so many items.
    pub fn within(self, length: usize) -> std::ops::Range<usize> {
        let length = length as i64;
        let absolute = |index: i64| if index < 0 { length + index } else { index };
        let start = absolute(self.start).clamp(0, length);
        start as usize..absolute(self.stop).saturating_add(1).clamp(start, length) as usize
    }
}

/// The front of a list is its left, and that of a sorted set has the lowest score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Front,
    Back,
}

impl End {
    /// The positions of up to `count` among so many items.
    pub fn positions(self, count: u64, length: usize) -> std::ops::Range<usize> {
        let count = count.min(length as u64) as usize;
        if self == Self::Front { 0..count } else { length - count..length }
    }
}

/// A place between two names of a sorted set, as `-`, `[name`, `(name` and `+` give it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameBound {
    Lowest,
    Before(Bytes),
    After(Bytes),
    Highest,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameRange {
    pub min: NameBound,
    pub max: NameBound,
}

/// Members of a sorted set. Ranks and offsets count in the direction of the read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    ByRank(IndexRange),
    ByScore { range: ScoreRange, offset: u64, count: u64 },
    ByName { range: NameRange, offset: u64, count: u64 },
}

impl Selection {
    /// The first cluster version that can read such a selection.
    pub(crate) fn version(&self) -> u32 {
        if matches!(self, Self::ByName { .. }) { WHOLE_TYPES } else { VALUES }
    }
}

/// The arguments of HSCAN, SSCAN and ZSCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberScan {
    pub cursor: u64,
    /// How many members to look at; at least 1.
    pub count: u64,
    pub pattern: Option<Bytes>,
}

impl MemberScan {
    /// Marks a cursor that goes from newer members to older ones, so that it does not follow those that are added.
    pub const DESCENDING: u64 = 1 << 52;
}

/// The members of a collection, or the bytes of a string, that an operation may visit. The machine estimates the cost from this.
#[derive(Clone, Copy, Debug)]
pub enum Extent<'a> {
    /// So many, whatever the value has.
    Named(usize),
    /// So many, or all if the value has fewer.
    UpTo(u64),
    All,
    Within(IndexRange),
    Outside(IndexRange),
    Scored(ScoreRange),
    Selected(&'a Selection),
    Page(&'a MemberScan),
    /// A string is changed in place, after it was padded to this length.
    Edited(u64),
}

/// The union, intersection or difference of sets. For a sorted set, the sources may be of both types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Combination {
    pub kind: ValueType,
    pub operator: SetOperator,
    /// At least one.
    pub keys: Vec<StreamKey>,
    /// A key without a weight has 1.
    pub weights: Vec<Score>,
    pub aggregate: Aggregate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOperator {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    Sum,
    Min,
    Max,
}

/// One operation of BITFIELD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitField {
    pub offset: u32,
    /// From 1 to 64, and below 64 if it is unsigned.
    pub width: u8,
    pub is_signed: bool,
    pub action: BitAction,
}

impl BitField {
    pub fn offsets(&self) -> std::ops::Range<usize> {
        self.offset as usize..self.offset as usize + usize::from(self.width)
    }

    /// How long a string must be for the operations that write.
    pub fn length_for(fields: &[Self]) -> u64 {
        let written = fields.iter().filter(|field| field.action != BitAction::Get);
        written.map(|field| field.offsets().end.div_ceil(8) as u64).max().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitAction {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// BITPOS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitSearch {
    pub bit: bool,
    pub start: i64,
    /// Without it, the string counts as padded with zeros.
    pub stop: Option<i64>,
    pub is_in_bits: bool,
}

/// BITOP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitOperator {
    And,
    Or,
    Xor,
    Not,
    /// DIFF: set in the first source, and in no other.
    OnlyFirst,
    /// DIFF1: set in another source, and not in the first.
    OnlyOthers,
    /// ANDOR: set in the first source, and in another.
    FirstAndOther,
    /// ONE: set in exactly one source.
    One,
}

/// The outcomes of commands on values that no command on streams has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueOutcome {
    Array(Vec<Option<Bytes>>),
    Set(Vec<Bytes>),
    Map(Vec<(Bytes, Bytes)>),
    Score(Score),
    /// An array of pairs in RESP3, and a flat one in RESP2.
    Scored(Vec<(Bytes, Score)>),
    /// ZPOPMIN without a count, whose array is flat in both protocols.
    Popped(Option<(Bytes, Score)>),
    /// HSCAN, SSCAN and ZSCAN. The cursor is 0 after the last page.
    Page {
        cursor: u64,
        items: Vec<Bytes>,
    },
    /// Like [`Self::Scored`], for fields and their values.
    Pairs(Vec<(Bytes, Bytes)>),
    Text(Bytes),
    Integer(i64),
    Nil,
    /// An array whose items differ in type.
    Mixed(Vec<Self>),
    /// A number with more digits than a score has.
    Decimal(Bytes),
}

impl ValueOutcome {
    /// How many members it has. A field counts as one with its value.
    pub fn members(&self) -> usize {
        match self {
            Self::Array(items) => items.len(),
            Self::Set(items) | Self::Page { items, .. } => items.len(),
            Self::Map(pairs) | Self::Pairs(pairs) => pairs.len(),
            Self::Scored(members) => members.len(),
            Self::Mixed(items) => items.iter().map(Self::members).sum(),
            Self::Popped(_)
            | Self::Text(_)
            | Self::Decimal(_)
            | Self::Score(_)
            | Self::Integer(_)
            | Self::Nil => 1,
        }
    }

    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Array(items) => items.iter().flatten().map(Bytes::len).sum(),
            Self::Set(items) | Self::Page { items, .. } => items.iter().map(Bytes::len).sum(),
            Self::Map(pairs) | Self::Pairs(pairs) => {
                pairs.iter().map(|(field, value)| field.len() + value.len()).sum()
            }
            Self::Scored(members) => members.iter().map(|(name, _)| name.len()).sum(),
            Self::Popped(member) => member.as_ref().map_or(0, |(name, _)| name.len()),
            Self::Text(text) | Self::Decimal(text) => text.len(),
            Self::Mixed(items) => items.iter().map(Self::text_bytes).sum(),
            Self::Score(_) | Self::Integer(_) | Self::Nil => 0,
        }
    }
}

wire_enum! {
    ValueType { 0 => String, 1 => Hash, 2 => Set, 3 => SortedSet, 4 => List }
    ValueOutcome {
        0 => Array(items),
        1 => Set(members),
        2 => Map(pairs),
        3 => Score(score),
        4 => Scored(members),
        5 => Popped(member),
        6 => Page { cursor, items },
        7 => Pairs(pairs),
        8 => Text(text),
        9 => Integer(value),
        10 => Nil,
        11 => Mixed(items),
        12 => Decimal(text),
    }
    End { 0 => Front, 1 => Back }
    NameBound { 0 => Lowest, 1 => Before(name), 2 => After(name), 3 => Highest }
    Selection { 0 => ByRank(range), 1 => ByScore { range, offset, count }, 2 => ByName { range, offset, count } }
    SetOperator { 0 => Union, 1 => Intersection, 2 => Difference }
    Aggregate { 0 => Sum, 1 => Min, 2 => Max }
    BitAction { 0 => Get, 1 => Set(value, overflow), 2 => Increment(by, overflow) }
    BitOperator { 0 => And, 1 => Or, 2 => Xor, 3 => Not, 4 => OnlyFirst, 5 => OnlyOthers, 6 => FirstAndOther, 7 => One }
    Overflow { 0 => Wrap, 1 => Saturate, 2 => Fail }
}

wire_struct! {
    ScoreRange { min, max }
    IndexRange { start, stop }
    NameRange { min, max }
    MemberScan { cursor, count, pattern }
    Combination { kind, operator, keys, weights, aggregate }
    BitField { offset, width, is_signed, action }
    BitSearch { bit, start, stop, is_in_bits }
}
