//! The keys that a command or query names. Routing, access rules and slot checks use them.

use std::slice::Iter;

use rivermark_types::StreamKey;

use crate::command::{GroupReadFrom, Step};
use crate::query::ReadFrom;

/// The keys of a command or query, in the order given, including repeats.
pub struct RequestKeys<'a>(Keys<'a>);

impl<'a> RequestKeys<'a> {
    pub(crate) fn new(keys: Keys<'a>) -> Self {
        Self(keys)
    }
}

pub(crate) enum Keys<'a> {
    One(Option<&'a StreamKey>),
    Two(std::array::IntoIter<&'a StreamKey, 2>),
    List(Iter<'a, StreamKey>),
    Read(Iter<'a, (StreamKey, ReadFrom)>),
    ReadGroup(Iter<'a, (StreamKey, GroupReadFrom)>),
    Nested(Box<dyn Iterator<Item = &'a StreamKey> + Send + 'a>),
}

impl<'a> Iterator for RequestKeys<'a> {
    type Item = &'a StreamKey;

    fn next(&mut self) -> Option<&'a StreamKey> {
        match &mut self.0 {
            Keys::One(key) => key.take(),
            Keys::Two(keys) => keys.next(),
            Keys::List(keys) => keys.next(),
            Keys::Read(streams) => streams.next().map(|(key, _)| key),
            Keys::ReadGroup(streams) => streams.next().map(|(key, _)| key),
            Keys::Nested(keys) => keys.next(),
        }
    }
}

impl Step {
    pub fn keys(&self) -> RequestKeys<'_> {
        match self {
            Self::Command(command) => command.keys(),
            Self::Query(query) => query.keys(),
        }
    }
}
