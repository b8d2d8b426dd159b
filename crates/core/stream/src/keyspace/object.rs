//! What a key holds: a stream or a value. Commands for keys of any type work on objects, and so do moves and backups.

use std::borrow::Cow;

use rivermark_commands::outcome::{KeyType, Rejection};
use rivermark_types::{GroupName, StreamKey, UnixMillis};

use super::value_key::ValueKey;
use crate::stream::Stream;
use crate::value::Value;

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "the keyspace stores the variants apart")]
pub(crate) enum Object {
    Stream(Stream),
    Value(Value),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ObjectRef<'a> {
    Stream(&'a Stream),
    Value(&'a Value),
}

impl From<Stream> for Object {
    fn from(stream: Stream) -> Self {
        Self::Stream(stream)
    }
}

impl From<Value> for Object {
    fn from(value: Value) -> Self {
        Self::Value(value)
    }
}

impl Object {
    pub fn view(&self) -> ObjectRef<'_> {
        match self {
            Self::Stream(stream) => ObjectRef::Stream(stream),
            Self::Value(value) => ObjectRef::Value(value),
        }
    }

    pub fn stream(&self) -> Option<&Stream> {
        self.view().stream()
    }

    pub fn stream_mut(&mut self) -> Option<&mut Stream> {
        if let Self::Stream(stream) = self { Some(stream) } else { None }
    }

    pub fn set_version(&mut self, version: u64) {
        match self {
            Self::Stream(stream) => stream.version = version,
            Self::Value(value) => value.version = version,
        }
    }

    pub fn set_deadline(&mut self, deadline: Option<UnixMillis>) {
        match self {
            Self::Stream(stream) => stream.deadline = deadline,
            Self::Value(value) => value.set_deadline(deadline),
        }
    }
}

impl<'a> ObjectRef<'a> {
    pub fn stream(self) -> Option<&'a Stream> {
        if let Self::Stream(stream) = self { Some(stream) } else { None }
    }

    pub fn value(self) -> Option<&'a Value> {
        if let Self::Value(value) = self { Some(value) } else { None }
    }

    pub fn key_type(self) -> KeyType {
        self.value().map_or(KeyType::Stream, |value| KeyType::Value(value.value_type()))
    }

    pub fn version(self) -> u64 {
        match self {
            Self::Stream(stream) => stream.version,
            Self::Value(value) => value.version,
        }
    }

    pub fn deadline(self) -> Option<UnixMillis> {
        match self {
            Self::Stream(stream) => stream.deadline,
            Self::Value(value) => value.deadline(),
        }
    }

    pub fn is_alive_at(self, now: UnixMillis) -> bool {
        self.deadline().is_none_or(|deadline| deadline > now)
            && !self.value().is_some_and(|value| value.have_all_fields_expired(now))
    }

    pub fn memory_bytes(self) -> usize {
        match self {
            Self::Stream(stream) => stream.memory_bytes(),
            Self::Value(value) => value.memory_bytes(),
        }
    }

    /// See [`Value::counted_bytes`].
    pub fn counted_bytes(self, version: u32) -> usize {
        self.value().map_or_else(|| self.memory_bytes(), |value| value.counted_bytes(version))
    }

    pub fn to_object(self) -> Object {
        match self {
            Self::Stream(stream) => stream.clone().into(),
            Self::Value(value) => value.clone().into(),
        }
    }

    /// The copy that COPY creates in a cluster of this version.
    pub fn copied(self, version: u32) -> Object {
        match self {
            Self::Stream(stream) => stream.copied(version).into(),
            Self::Value(value) => {
                let mut copy = value.without_dead_letters();
                copy.suspend_field_expiry(false);
                copy.into()
            }
        }
    }
}

/// The rejection of a request for streams, if one of its keys holds a value. A read for `group` fails at the first key that it
/// cannot read, as in Redis, so it is left to report a missing group itself.
pub(crate) fn wrong_type<'a, 'k>(
    keys: impl Iterator<Item = &'k StreamKey>,
    group: Option<&GroupName>,
    find: impl Fn(&StreamKey) -> Option<ObjectRef<'a>>,
) -> Option<Rejection> {
    for key in keys {
        match (find(key), group) {
            (Some(ObjectRef::Value(_)), _) => return Some(Rejection::WrongType(key.detached())),
            (found, Some(group)) => _ = found?.stream()?.group(group)?,
            (_, None) => {}
        }
    }
    None
}

/// Merges streams and values, which are both in key order.
pub(crate) fn in_key_order<'a>(
    streams: impl Iterator<Item = (&'a StreamKey, &'a Stream)>,
    values: impl Iterator<Item = &'a (ValueKey, Value)>,
) -> impl Iterator<Item = (Cow<'a, StreamKey>, ObjectRef<'a>)> {
    let mut streams = streams.peekable();
    let mut values = values.peekable();
    std::iter::from_fn(move || {
        let next_stream = streams.peek().map(|(key, _)| *key);
        match values.next_if(|(key, _)| next_stream.is_none_or(|next| key.compare(next).is_lt())) {
            Some((key, value)) => Some((Cow::Owned(key.to_key()), ObjectRef::Value(value))),
            None => streams.next().map(|(key, stream)| (Cow::Borrowed(key), ObjectRef::Stream(stream))),
        }
    })
}
