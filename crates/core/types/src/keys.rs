//! Keys: a database number and a name, ordered by slot and hash rather than by name.
//!
//! This order makes three things cheap. The keys of a slot are adjacent, for CLUSTER GETKEYSINSLOT and for
//! moving a slot; a SCAN cursor is a position that stays valid whatever keys are added or removed; and
//! comparing two keys almost always compares just one integer.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use crc::{CRC_64_XZ, Crc, Table};

use crate::limits::DATABASES;
use crate::slot::Slot;

const CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_XZ);
const HASH_BITS: u32 = 50;

/// The number of a database, as in SELECT; below [`DATABASES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseIndex(u8);

impl DatabaseIndex {
    /// `None` from [`DATABASES`] on.
    pub const fn new(raw: u8) -> Option<Self> {
        if raw < DATABASES { Some(Self(raw)) } else { None }
    }

    pub const fn get(self) -> u8 {
        self.0
    }
}

/// A key's place in the order of the keyspace: its slot (14 bits), then 50 bits of its hash. Several keys may
/// share a position. SCAN cursors are the upper bits of positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyPosition(u64);

impl KeyPosition {
    /// A cursor lacks these bits of its position, because some clients keep it in a double or a signed integer. So many are left out
    /// that a whole position, which is a cursor from before the upgrade, is all but certain to be greater than any cursor.
    pub const BITS_OMITTED_IN_CURSOR: u32 = 18;

    /// No key is before this position.
    pub const START: Self = Self(0);

    /// Every raw value is a position.
    pub const fn new(raw: u64) -> Self {
        Self(raw)
    }

    /// The first position of a slot.
    pub const fn of_slot(slot: Slot) -> Self {
        Self((slot.get() as u64) << HASH_BITS)
    }

    /// The position of the last keys that a slot can have.
    pub fn last_of_slot(slot: Slot) -> Self {
        Slot::new(slot.get() + 1).map_or(Self(u64::MAX), |next| Self(Self::of_slot(next).0 - 1))
    }

    pub const fn slot(self) -> Slot {
        match Slot::new((self.0 >> HASH_BITS) as u16) {
            Some(slot) => slot,
            None => unreachable!(),
        }
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    /// `None` after the last position.
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(raw) => Some(Self(raw)),
            None => None,
        }
    }
}

/// A stream's key: database and name. The slot depends on the name alone.
#[derive(Clone)]
pub struct StreamKey {
    position: KeyPosition,
    database: DatabaseIndex,
    name: Bytes,
}

impl StreamKey {
    pub fn new(database: DatabaseIndex, name: Bytes) -> Self {
        let mut digest = CRC.digest();
        digest.update(&[database.get()]);
        digest.update(&name);
        let hash = digest.finalize() >> (u64::BITS - HASH_BITS);
        let position = KeyPosition((u64::from(Slot::of(&name).get()) << HASH_BITS) | hash);
        Self { position, database, name }
    }

    /// Puts a key together again without hashing its name. The parts must be those of one key.
    pub const fn from_parts(position: KeyPosition, database: DatabaseIndex, name: Bytes) -> Self {
        Self { position, database, name }
    }

    /// A key that sorts before every key at `position` and after every key below it. It is only a bound: its
    /// name is empty, and its hash does not belong to that name.
    pub const fn lower_bound(position: KeyPosition) -> Self {
        Self { position, database: DatabaseIndex(0), name: Bytes::new() }
    }

    pub fn position(&self) -> KeyPosition {
        self.position
    }

    pub fn slot(&self) -> Slot {
        self.position.slot()
    }

    pub fn database(&self) -> DatabaseIndex {
        self.database
    }

    /// The name as the client sent it.
    pub fn name(&self) -> &Bytes {
        &self.name
    }

    /// A copy whose name has memory of its own, so that keeping the key does not keep the network buffer from
    /// which it was parsed.
    pub fn detached(&self) -> Self {
        Self { name: Bytes::copy_from_slice(&self.name), ..self.clone() }
    }
}

impl PartialEq for StreamKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for StreamKey {}

impl Ord for StreamKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.position
            .cmp(&other.position)
            .then_with(|| self.database.cmp(&other.database))
            .then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for StreamKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for StreamKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.position.hash(state);
        self.database.hash(state);
        self.name.hash(state);
    }
}

impl fmt::Debug for StreamKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.database.get(), self.name.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(database: u8, name: &'static str) -> StreamKey {
        let database = DatabaseIndex::new(database).expect("database in range");
        StreamKey::new(database, Bytes::from_static(name.as_bytes()))
    }

    #[test]
    fn keys_of_a_slot_are_neighbours() {
        let mut keys = [key(0, "{a}1"), key(0, "b"), key(1, "{a}2"), key(0, "c"), key(0, "{a}3")];
        keys.sort();
        let slots: Vec<u16> = keys.iter().map(|k| k.slot().get()).collect();
        assert!(slots.is_sorted());
        assert!(keys.iter().all(|k| k.position() >= KeyPosition::of_slot(k.slot())));
    }

    #[test]
    fn the_database_is_part_of_identity_but_not_of_the_slot() {
        assert_ne!(key(0, "s"), key(1, "s"));
        assert_eq!(key(0, "s").slot(), key(1, "s").slot());
    }

    #[test]
    fn database_bounds() {
        assert!(DatabaseIndex::new(DATABASES - 1).is_some());
        assert!(DatabaseIndex::new(DATABASES).is_none());
    }
}
