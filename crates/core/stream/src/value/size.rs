//! The sizes of a value. Those that all replicas must agree on follow from its members, and not from its form.

use rivermark_commands::value::ValueType;
use rivermark_commands::varint::varint_len;
use rivermark_types::versions;

use super::{Contents, Value, packed};
use crate::sizes;

/// Up to these limits, a collection weighs as much as its records.
const TINY_MEMBERS_MAX: usize = 32;
const TINY_BYTES_MAX: usize = 2048;
/// The length and the tag of a record.
const RECORD_FRAME_BYTES: usize = 2;
/// The value's own record, without the name of its key.
const HEAD_RECORD_BYTES: usize = RECORD_FRAME_BYTES + 8;
/// A varint of Unix milliseconds.
const DEADLINE_RECORD_BYTES: usize = 6;

impl Value {
    /// The weight of the value in the limits of replies, scripts and moves. Logs are replayed with it, so it never changes.
    pub fn memory_bytes(&self) -> usize {
        let contents = match &self.contents {
            Contents::String(_) | Contents::Buffer(_) => self.text_bytes(),
            Contents::Packed(packed) if self.is_tiny() => packed.encoded_bytes(),
            _ => {
                sizes::COLLECTION + self.length() * sizes::MEMBER + self.text_bytes() + self.deadline_bytes()
            }
        };
        sizes::VALUE + contents + self.letter_bytes()
    }

    /// What it counts for towards `maxmemory` in a cluster of this version.
    pub fn counted_bytes(&self, version: u32) -> usize {
        if version < versions::SMALLER_VALUES {
            return self.memory_bytes();
        }
        let length = self.length();
        let deadline_bytes = self.deadline_bytes();
        let structure =
            match (self.value_type(), deadline_bytes == 0 && packed::fits(length, self.text_bytes())) {
                (ValueType::String, _) => 0,
                (ValueType::List | ValueType::Set, true) => length,
                (ValueType::Hash, true) => 2 * length,
                (ValueType::SortedSet, true) => 8 * length,
                (ValueType::List, false) => sizes::COLLECTION + length * sizes::LIST_ITEM,
                (_, false) => sizes::COLLECTION + length * sizes::MEMBER + deadline_bytes,
            };
        (sizes::SMALLER_VALUE + structure + self.text_bytes() + self.letter_bytes()).min(self.memory_bytes())
    }

    /// About what its records take in a snapshot, without the name of its key. Replicas need not agree on that.
    pub fn record_bytes(&self) -> usize {
        let length = self.length();
        let number = match self.value_type() {
            ValueType::String | ValueType::List => 1,
            ValueType::Hash | ValueType::Set => varint_len(length as u64),
            ValueType::SortedSet => 9,
        };
        // The size of a name or a value is in the member, and in the length of its record.
        let longer_lengths = 2 * (varint_len((self.text_bytes() / length.max(1)) as u64) - 1);
        let each = RECORD_FRAME_BYTES + number + 2 + longer_lengths;
        let deadlines =
            self.field_deadlines().map_or(0, |deadlines| deadlines.count() * DEADLINE_RECORD_BYTES);
        HEAD_RECORD_BYTES + length * each + deadlines + self.text_bytes() + self.letter_bytes()
    }

    /// Whether a read of the value weighs as much as all of it. That holds for strings and for the smallest collections.
    pub fn is_tiny(&self) -> bool {
        self.as_string().is_some()
            || (self.length() <= TINY_MEMBERS_MAX && self.text_bytes() <= TINY_BYTES_MAX)
    }

    /// The size of the string, or of all names and values.
    pub fn text_bytes(&self) -> usize {
        match &self.contents {
            Contents::String(text) => text.len(),
            Contents::Buffer(buffer) => buffer.as_ref().len(),
            Contents::Packed(packed) => packed.text_bytes(),
            Contents::Unpacked(collection) => collection.text_bytes(),
        }
    }

    fn deadline_bytes(&self) -> usize {
        self.field_deadlines().map_or(0, |all| sizes::FIELD_DEADLINES + all.count() * sizes::FIELD_DEADLINE)
    }

    fn letter_bytes(&self) -> usize {
        self.letters.as_ref().map_or(0, |letters| letters.bytes)
    }
}
