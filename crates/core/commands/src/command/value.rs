//! Commands that change a value. Each has one key.

use bytes::Bytes;
use rivermark_types::versions::{FIELD_DEADLINES, REDIS_8_VALUES, VALUES, WHOLE_TYPES};
use rivermark_types::{Score, StreamKey};

use super::{Deadline, ExpireCondition};
use crate::codec::{wire_enum, wire_struct};
use crate::operations;
use crate::value::Extent::{self, All, Edited, Named, Outside, Scored, Selected, UpTo};
use crate::value::operations::define;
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

operations!(StringWrite => define!(WriteProperties));
operations!(HashWrite => define!(WriteProperties));
operations!(SetWrite => define!(WriteProperties));
operations!(SortedSetWrite => define!(WriteProperties));
operations!(ListWrite => define!(WriteProperties));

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

/// IFEQ, IFNE, IFDEQ and IFDNE. A missing key equals nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal(Bytes),
    NotEqual(Bytes),
    /// With the reply of DIGEST, in either case.
    DigestEqual(Bytes),
    DigestNotEqual(Bytes),
}

impl Comparison {
    fn version(&self) -> u32 {
        if matches!(self, Self::Equal(_) | Self::NotEqual(_)) { VALUES } else { REDIS_8_VALUES }
    }
}

/// Which of its keys or fields must exist for MSETEX or HSETEX to set any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    Any,
    None,
    All,
}

impl Existing {
    pub fn holds(self, mut exists: impl Iterator<Item = bool>) -> bool {
        match self {
            Self::Any => true,
            Self::None => exists.all(|exists| !exists),
            Self::All => exists.all(|exists| exists),
        }
    }
}

/// INCREX.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundedIncrement {
    /// Whether the numbers are decimal ones. Otherwise they are integers.
    pub is_decimal: bool,
    pub by: Bytes,
    pub min: Option<Bytes>,
    pub max: Option<Bytes>,
    /// Whether a sum beyond a bound becomes that bound. Otherwise nothing changes then.
    pub saturates: bool,
    pub expiry: SetExpiry,
    /// ENX: a key that has a deadline keeps it.
    pub keeps_deadline: bool,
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

pub struct WriteProperties<'a> {
    /// The first cluster version that has the write.
    pub version: u32,
    /// Whether the write may store more than it frees.
    pub needs_memory: bool,
    pub extent: Extent<'a>,
    /// How many members the write may return.
    pub returned: u64,
}

impl WriteProperties<'_> {
    fn returning(self, returned: u64) -> Self {
        Self { returned, ..self }
    }
}

fn stores(version: u32, extent: Extent<'_>) -> WriteProperties<'_> {
    WriteProperties { version, needs_memory: true, extent, returned: 0 }
}

fn frees(version: u32, extent: Extent<'_>) -> WriteProperties<'_> {
    WriteProperties { version, needs_memory: false, extent, returned: 0 }
}

/// The first deadline makes a small hash several times as large, so a full shard only changes those that exist.
fn sets_deadlines(may_add: bool, fields: &[Bytes]) -> WriteProperties<'static> {
    WriteProperties { needs_memory: may_add, ..frees(FIELD_DEADLINES, Named(fields.len())) }
}

fn may_add_deadline(deadline: &Deadline, condition: &ExpireCondition) -> bool {
    *deadline != Deadline::InMs(0) && !matches!(condition, ExpireCondition::IfSome | ExpireCondition::IfLater)
}

fn pops(version: u32, count: Option<u64>) -> WriteProperties<'static> {
    let count = count.unwrap_or(1);
    frees(version, UpTo(count)).returning(count)
}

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

    pub fn properties(&self) -> WriteProperties<'_> {
        match self {
            Self::String(write) => write.properties(),
            Self::Hash(write) => write.properties(),
            Self::Set(write) => write.properties(),
            Self::SortedSet(write) => write.properties(),
            Self::List(write) => write.properties(),
        }
    }
}

impl HashWrite {
    /// The fields that it reads or changes.
    pub fn fields(&self) -> impl Iterator<Item = &Bytes> {
        let (fields, pairs): (&[Bytes], &[(Bytes, Bytes)]) = match self {
            Self::Set(pairs, _) | Self::SetAndExpire(_, _, pairs) => (&[], pairs),
            Self::Increment(field, _) | Self::IncrementFloat(field, _) | Self::SetIfMissing(field, _) => {
                (std::slice::from_ref(field), &[])
            }
            Self::Delete(fields)
            | Self::Expire(_, _, fields)
            | Self::Persist(fields)
            | Self::Take(fields)
            | Self::GetAndExpire(_, fields) => (fields, &[]),
        };
        fields.iter().chain(pairs.iter().map(|(field, _)| field))
    }
}

impl SetString {
    fn properties(&self) -> WriteProperties<'_> {
        let properties = match &self.condition {
            // The holder of a lock must be able to extend it on a full shard.
            SetCondition::If(Comparison::Equal(old)) if self.text.len() <= old.len() => {
                frees(VALUES, Named(1))
            }
            SetCondition::If(comparison) => stores(comparison.version(), Named(1)),
            _ => stores(VALUES, Named(1)),
        };
        properties.returning((self.reply == SetReply::Previous).into())
    }
}

wire_enum! {
    ValueWrite { 0 => String(write), 1 => Hash(write), 2 => Set(write), 3 => SortedSet(write), 4 => List(write) }
    SetCondition { 0 => Always, 1 => IfMissing, 2 => IfExists, 3 => If(comparison) }
    Comparison { 0 => Equal(text), 1 => NotEqual(text), 2 => DigestEqual(digest), 3 => DigestNotEqual(digest) }
    Existing { 0 => Any, 1 => None, 2 => All }
    SetExpiry { 0 => Never, 1 => Keep, 2 => At(deadline) }
    SetReply { 0 => Status, 1 => Count, 2 => Previous }
}

wire_struct! {
    ValueCommand { key, write }
    SetString { text, condition, expiry, reply }
    BoundedIncrement { is_decimal, by, min, max, saturates, expiry, keeps_deadline }
    ZAddOptions { nx, xx, gt, lt, ch, incr }
}
