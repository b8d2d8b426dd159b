//! The keys that a command or query names. Routing, access rules and slot checks use them.

use std::slice::Iter;

use rivermark_types::{DatabaseIndex, KeyPosition, Slot, StreamKey};

use crate::command::{GroupReadFrom, Transaction};
use crate::query::ReadFrom;

/// The keys that a request may read or change. It waits while a move has reserved one of them.
pub enum Reach<'a> {
    /// The keys that the request names.
    Named,
    /// The watched keys, and those of each step.
    Steps(&'a Transaction),
    /// All of a database, or of every database.
    Database(Option<DatabaseIndex>),
    /// The keys of a database that match a pattern, from a position on.
    Matching(DatabaseIndex, KeyPosition, Option<&'a [u8]>),
    InSlot(Slot),
}

/// The keys of a command or query, in the order given, including repeats.
pub enum RequestKeys<'a> {
    Keyless,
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
        match self {
            Self::Keyless => None,
            Self::One(key) => key.take(),
            Self::Two(keys) => keys.next(),
            Self::List(keys) => keys.next(),
            Self::Read(streams) => streams.next().map(|(key, _)| key),
            Self::ReadGroup(streams) => streams.next().map(|(key, _)| key),
            Self::Nested(keys) => keys.next(),
        }
    }
}

#[inline]
pub(crate) fn one(key: &StreamKey) -> RequestKeys<'_> {
    RequestKeys::One(Some(key))
}
