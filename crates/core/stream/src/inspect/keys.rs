//! Read-only views of keys of all types.

use bytes::Bytes;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_types::{StreamKey, UnixMillis};

use crate::keyspace::object::ObjectRef;
use crate::sizes;

#[derive(Clone, Copy)]
pub struct KeyView<'a> {
    pub key: &'a StreamKey,
    pub(crate) object: ObjectRef<'a>,
    /// The cluster's.
    pub(crate) version: u32,
}

/// A string, or a member of a collection.
pub struct MemberView {
    pub field: Option<Bytes>,
    pub value: Bytes,
    pub score: Option<f64>,
}

impl KeyView<'_> {
    pub fn exists_at(self, now: UnixMillis) -> bool {
        self.object.is_alive_at(now)
    }

    pub fn key_type(self) -> KeyType {
        self.object.key_type()
    }

    pub fn deadline(self) -> Option<UnixMillis> {
        self.object.deadline()
    }

    /// As MEMORY USAGE counts them.
    pub fn bytes(self) -> u64 {
        (self.key.name().len() + sizes::KEY + self.object.counted_bytes(self.version)) as u64
    }

    /// Entries, members, or the bytes of a string.
    pub fn length(self) -> u64 {
        match self.object {
            ObjectRef::Stream(stream) => stream.length(),
            ObjectRef::Value(value) if value.value_type() == ValueType::String => {
                value.members_from(0).map(|member| member.name.len() as u64).sum()
            }
            ObjectRef::Value(value) => value.length() as u64,
        }
    }

    /// A stream has none.
    pub fn members_from(self, position: usize) -> impl Iterator<Item = MemberView> {
        self.object.value().into_iter().flat_map(move |value| {
            value.members_from(position).map(|member| {
                let name = member.name.to_bytes();
                match value.value_type() {
                    ValueType::String | ValueType::Set | ValueType::List => {
                        MemberView { field: None, value: name, score: None }
                    }
                    ValueType::Hash => {
                        MemberView { field: Some(name), value: member.value.to_bytes(), score: None }
                    }
                    ValueType::SortedSet => {
                        MemberView { field: None, value: name, score: Some(f64::from_bits(member.number)) }
                    }
                }
            })
        })
    }
}
