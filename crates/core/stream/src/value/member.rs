//! A member of a value, in the one form that packed collections and records have for all types.

use bytes::Bytes;
use rivermark_commands::Rejection;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::varint::put_varint;
use rivermark_types::parse_integer;

/// Takes 8 bytes, and has no allocation if it is shorter than that. Clones share the memory.
pub(crate) type Text = inline_array::InlineArray;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// The member's place in a hash or a set, or the bits of its score in a sorted set.
    pub number: u64,
    pub name: Text,
    /// Only in a hash.
    pub value: Text,
}

impl Member {
    /// A string, or an item of a list.
    pub fn of(name: &Text) -> Self {
        Self { number: 0, name: name.clone(), value: Text::default() }
    }
}

impl WireValue for Member {
    fn encode(&self, out: &mut Vec<u8>) {
        self.number.encode(out);
        for text in [&self.name, &self.value] {
            put_varint(out, text.len() as u64);
            out.extend_from_slice(text);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { number: u64::decode(reader)?, name: text(&reader.bytes()?), value: text(&reader.bytes()?) })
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
