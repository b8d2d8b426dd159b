//! A member of a value, in one form for all types.

use std::ops::Deref;

use bytes::Bytes;
use rivermark_commands::Rejection;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::varint::{put_varint, varint_len};
use rivermark_types::{UnixMillis, parse_integer};

/// No hash or set ever has this many additions. The limit keeps a forged payload from using up the numbers.
pub(super) const NUMBERS_MAX: u64 = 1 << 62;

/// Takes 8 bytes, and has no allocation if it is shorter than that. Clones share the memory.
pub(crate) type Text = inline_array::InlineArray;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// The member's place in a hash or a set, or the bits of its score in a sorted set.
    pub number: u64,
    pub name: Text,
    /// Only in a hash.
    pub value: Text,
    pub deadline: FieldDeadline,
}

/// When a field of a hash expires, if it does. It takes half the space of an option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldDeadline(UnixMillis);

impl FieldDeadline {
    pub const NONE: Self = Self(UnixMillis::new(0));

    pub fn get(self) -> Option<UnixMillis> {
        (self != Self::NONE).then_some(self.0)
    }
}

impl From<Option<UnixMillis>> for FieldDeadline {
    fn from(deadline: Option<UnixMillis>) -> Self {
        deadline.map_or(Self::NONE, |at| Self(at.max(UnixMillis::new(1))))
    }
}

/// A name or a value within a collection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Item<'a> {
    Shared(&'a Text),
    /// A reply copies it, because it would otherwise keep a whole packed collection in memory.
    Borrowed(&'a [u8]),
}

impl Item<'_> {
    pub const EMPTY: Self = Self::Borrowed(&[]);

    pub fn to_bytes(self) -> Bytes {
        match self {
            Self::Shared(text) => shared(text),
            Self::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
        }
    }

    pub fn to_text(self) -> Text {
        match self {
            Self::Shared(text) => text.clone(),
            Self::Borrowed(bytes) => bytes.into(),
        }
    }
}

impl Deref for Item<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Shared(text) => text,
            Self::Borrowed(bytes) => bytes,
        }
    }
}

impl PartialEq for Item<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

/// A [`Member`] within its collection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct MemberRef<'a> {
    pub number: u64,
    pub name: Item<'a>,
    pub value: Item<'a>,
    pub deadline: FieldDeadline,
}

impl<'a> MemberRef<'a> {
    /// A string, or an item of a list.
    pub fn of(name: Item<'a>) -> Self {
        Self::new(0, name, Item::EMPTY)
    }

    /// One that does not expire.
    #[inline]
    pub fn new(number: u64, name: Item<'a>, value: Item<'a>) -> Self {
        Self { number, name, value, deadline: FieldDeadline::NONE }
    }

    pub fn has_expired(&self, now: UnixMillis) -> bool {
        self.deadline.get().is_some_and(|deadline| deadline <= now)
    }

    pub fn to_member(self) -> Member {
        Member {
            number: self.number,
            name: self.name.to_text(),
            value: self.value.to_text(),
            deadline: self.deadline,
        }
    }

    pub fn text_bytes(&self) -> usize {
        self.name.len() + self.value.len()
    }

    /// The size of its encoding, which lacks the deadline.
    pub fn encoded_bytes(&self) -> usize {
        let lengths = varint_len(self.name.len() as u64) + varint_len(self.value.len() as u64);
        varint_len(self.number) + lengths + self.text_bytes()
    }

    /// As [`Member::decode`] reads it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.number.encode(out);
        for text in [self.name, self.value] {
            put_varint(out, text.len() as u64);
            out.extend_from_slice(&text);
        }
    }
}

impl Member {
    /// One that does not expire.
    pub fn new(number: u64, name: Text, value: Text) -> Self {
        Self { number, name, value, deadline: FieldDeadline::NONE }
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new(u64::decode(reader)?, text(&reader.bytes()?), text(&reader.bytes()?)))
    }

    pub fn view(&self) -> MemberRef<'_> {
        MemberRef {
            number: self.number,
            name: Item::Shared(&self.name),
            value: Item::Shared(&self.value),
            deadline: self.deadline,
        }
    }
}

/// A copy, so that keeping it does not keep the log entry in memory.
pub(crate) fn text(bytes: &Bytes) -> Text {
    Text::from(&bytes[..])
}

pub(crate) fn shared(text: &Text) -> Bytes {
    Bytes::from_owner(text.clone())
}

/// The result of INCRBY or HINCRBY. A missing text counts as 0.
pub(crate) fn incremented(current: Option<&[u8]>, by: i64, not_integer: Rejection) -> Result<i64, Rejection> {
    let current = current.map_or(Some(0), parse_integer).ok_or(not_integer)?;
    current.checked_add(by).ok_or(Rejection::IncrementOverflow)
}
