//! Values: strings, hashes, sets, sorted sets and lists. This file has what commands, queries and outcomes share.

use bytes::Bytes;
use rivermark_types::Score;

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
    /// HSCAN and SSCAN. The cursor is 0 after the last page.
    Page {
        cursor: u64,
        items: Vec<Bytes>,
    },
}

impl ValueOutcome {
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Array(items) => items.iter().flatten().map(Bytes::len).sum(),
            Self::Set(items) | Self::Page { items, .. } => items.iter().map(Bytes::len).sum(),
            Self::Map(pairs) => pairs.iter().map(|(field, value)| field.len() + value.len()).sum(),
            Self::Scored(members) => members.iter().map(|(name, _)| name.len()).sum(),
            Self::Popped(member) => member.as_ref().map_or(0, |(name, _)| name.len()),
            Self::Score(_) => 0,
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
    }
}

wire_struct! {
    ScoreRange { min, max }
    IndexRange { start, stop }
}
