//! Commands that concern the values of several keys.

use std::iter::once;

use bytes::Bytes;
use rivermark_types::StreamKey;
use rivermark_types::versions::{REDIS_8_VALUES, WHOLE_TYPES};

use super::{Existing, SetExpiry};
use crate::codec::{wire_enum, wire_struct};
use crate::query::Direction;
use crate::request_keys::RequestKeys;
use crate::value::{BitOperator, Combination, End, Selection, ValueType};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MultiKeyWrite {
    /// MSET.
    SetStrings(Vec<(StreamKey, Bytes)>),
    /// MSETNX.
    SetNewStrings(Vec<(StreamKey, Bytes)>),
    /// LMPOP, ZMPOP, or one attempt of a blocking pop.
    Pop(Pop),
    /// LMOVE, RPOPLPUSH, or one attempt of their blocking forms.
    MoveItem { from: StreamKey, to: StreamKey, from_end: End, to_end: End },
    /// SMOVE.
    MoveMember { from: StreamKey, to: StreamKey, member: Bytes },
    /// SUNIONSTORE, ZUNIONSTORE and the like.
    StoreCombination { to: StreamKey, combination: Combination },
    /// ZRANGESTORE.
    StoreRange { to: StreamKey, from: StreamKey, selection: Selection, direction: Direction },
    /// MSETEX.
    SetExpiringStrings { pairs: Vec<(StreamKey, Bytes)>, condition: Existing, expiry: SetExpiry },
    /// PFMERGE.
    MergeDistinct { to: StreamKey, from: Vec<StreamKey> },
    /// BITOP.
    StoreBits { operator: BitOperator, to: StreamKey, from: Vec<StreamKey> },
}

/// Takes elements from the first of the keys that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pop {
    pub keys: Vec<StreamKey>,
    /// A list or a sorted set.
    pub kind: ValueType,
    pub end: End,
    /// Without a count, the reply has one element and is flat.
    pub count: Option<u64>,
}

impl MultiKeyWrite {
    pub fn keys(&self) -> RequestKeys<'_> {
        match self {
            Self::SetStrings(pairs) | Self::SetNewStrings(pairs) | Self::SetExpiringStrings { pairs, .. } => {
                RequestKeys::Nested(Box::new(pairs.iter().map(|(key, _)| key)))
            }
            Self::Pop(pop) => RequestKeys::List(pop.keys.iter()),
            Self::MoveItem { from, to, .. } | Self::MoveMember { from, to, .. } => {
                RequestKeys::Two([from, to].into_iter())
            }
            Self::StoreRange { to, from, .. } => RequestKeys::Two([to, from].into_iter()),
            Self::MergeDistinct { to, from } | Self::StoreBits { to, from, .. } => {
                RequestKeys::Nested(Box::new(once(to).chain(from)))
            }
            Self::StoreCombination { to, combination } => {
                RequestKeys::Nested(Box::new(once(to).chain(&combination.keys)))
            }
        }
    }

    /// The first cluster version that has it.
    pub fn version(&self) -> u32 {
        match self {
            Self::SetExpiringStrings { .. } | Self::MergeDistinct { .. } | Self::StoreBits { .. } => {
                REDIS_8_VALUES
            }
            _ => WHOLE_TYPES,
        }
    }

    /// Unlike in Redis, LMOVE needs none, so that workers can empty the queues of a full shard.
    pub fn needs_memory(&self) -> bool {
        !matches!(self, Self::Pop(_) | Self::MoveItem { .. } | Self::MoveMember { .. })
    }

    /// What it takes and returns, and so what its blocking form waits for.
    pub fn as_pop(&self) -> Option<Pop> {
        match self {
            Self::Pop(pop) => Some(pop.clone()),
            Self::MoveItem { from, from_end, .. } => {
                Some(Pop { keys: vec![from.clone()], kind: ValueType::List, end: *from_end, count: None })
            }
            _ => None,
        }
    }
}

wire_enum! {
    MultiKeyWrite {
        0 => SetStrings(pairs),
        1 => SetNewStrings(pairs),
        2 => Pop(pop),
        3 => MoveItem { from, to, from_end, to_end },
        4 => MoveMember { from, to, member },
        5 => StoreCombination { to, combination },
        6 => StoreRange { to, from, selection, direction },
        7 => SetExpiringStrings { pairs, condition, expiry },
        8 => MergeDistinct { to, from },
        9 => StoreBits { operator, to, from },
    }
}

wire_struct! {
    Pop { keys, kind, end, count }
}
