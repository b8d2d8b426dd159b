//! The key of a value as the keyspace stores it, in a third of the space of a [`StreamKey`].

use std::cmp::Ordering;

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, KeyPosition, StreamKey};

use crate::value::member::Text;

/// It sorts like the key that it stands for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ValueKey {
    position: KeyPosition,
    /// The number of the database, and then the name.
    text: Text,
}

impl ValueKey {
    pub fn of(key: &StreamKey) -> Self {
        Self {
            position: key.position(),
            text: [&[key.database().get()], &key.name()[..]].concat()[..].into(),
        }
    }

    pub fn position(&self) -> KeyPosition {
        self.position
    }

    fn database(&self) -> DatabaseIndex {
        DatabaseIndex::new(self.text[0]).expect("it comes from a key")
    }

    pub fn to_key(&self) -> StreamKey {
        StreamKey::from_parts(self.position, self.database(), Bytes::copy_from_slice(&self.text[1..]))
    }

    #[inline]
    pub fn compare(&self, key: &StreamKey) -> Ordering {
        let rest = || (self.text[0], &self.text[1..]).cmp(&(key.database().get(), key.name()));
        self.position.cmp(&key.position()).then_with(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_small_and_sorts_like_its_key() {
        assert_eq!(size_of::<ValueKey>(), 16);
        let parts = [(1, 0, "b"), (2, 0, ""), (2, 0, "a long name"), (2, 0, "b"), (2, 1, "a"), (3, 0, "a")];
        let keys = parts.map(|(position, database, name)| {
            let database = DatabaseIndex::new(database).expect("a database");
            StreamKey::from_parts(KeyPosition::new(position), database, name.into())
        });
        for one in &keys {
            assert_eq!(ValueKey::of(one).to_key(), *one);
            for other in &keys {
                assert_eq!(ValueKey::of(one).cmp(&ValueKey::of(other)), one.cmp(other));
                assert_eq!(ValueKey::of(one).compare(other), one.cmp(other));
            }
        }
    }
}
