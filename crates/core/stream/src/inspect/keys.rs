//! Read-only views of keys of all types.

use bytes::Bytes;
use rivermark_commands::Outcome;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{HashRead, SetRead, SortedSetRead, ValueRead};
use rivermark_commands::value::{ScoreRange, ValueType};
use rivermark_types::{Score, StreamKey, UnixMillis};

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
    /// Of a field. It may have passed.
    pub deadline: Option<UnixMillis>,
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

    /// How many members of a sorted set have at most this score.
    pub fn count_up_to(self, score: f64) -> u64 {
        let range = Score::new(score).map(|max| ScoreRange { min: Score::MIN, max });
        range.map_or(0, |range| self.count(&ValueRead::SortedSet(SortedSetRead::Count(range))))
    }

    /// Whether a hash has this field, or a set this member.
    pub fn contains(self, name: Bytes) -> bool {
        let read = match self.key_type() {
            KeyType::Value(ValueType::Hash) => ValueRead::Hash(HashRead::Exists(name)),
            _ => ValueRead::Set(SetRead::IsMember(name)),
        };
        self.count(&read) > 0
    }

    /// 0 for a key of another type.
    fn count(self, read: &ValueRead) -> u64 {
        let outcome =
            self.object.value().and_then(|value| value.collection()?.read(read, UnixMillis::default()));
        match outcome {
            Some(Ok(Outcome::Integer(count))) => count.unsigned_abs(),
            _ => 0,
        }
    }

    /// A stream has none.
    pub fn members_from(self, position: usize) -> impl Iterator<Item = MemberView> {
        self.object.value().into_iter().flat_map(move |value| {
            value.members_from(position).map(|member| {
                let name = member.name.to_bytes();
                match value.value_type() {
                    ValueType::String | ValueType::Set | ValueType::List => {
                        MemberView { field: None, value: name, score: None, deadline: None }
                    }
                    ValueType::Hash => MemberView {
                        field: Some(name),
                        value: member.value.to_bytes(),
                        score: None,
                        deadline: member.deadline.get(),
                    },
                    ValueType::SortedSet => MemberView {
                        field: None,
                        value: name,
                        score: Some(f64::from_bits(member.number)),
                        deadline: None,
                    },
                }
            })
        })
    }
}
