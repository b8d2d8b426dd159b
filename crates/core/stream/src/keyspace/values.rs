//! The values of a keyspace. They are apart from its streams, so that a million of them slow no command on a stream.

use std::cmp::{Ordering, Reverse};

use rivermark_commands::value::ValueType;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, Slot, StreamKey, UnixMillis, versions};

use super::flows::LONG_LIST_ITEMS;
use super::value_key::ValueKey;
use crate::chunk_map::ChunkMap;
use crate::inspect::libraries::Declaration;
use crate::sizes;
use crate::value::Value;

/// That takes less than a millisecond.
const SWEPT_PER_BATCH: usize = 256;

/// The values of one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueTotals {
    pub keys: u64,
    /// The values' accounted size, with their keys.
    pub bytes: u64,
}

/// The sizes of some values, with their keys. Both accounted sizes are kept, so that the cluster's version can be raised without
/// visiting any value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sums {
    keys: usize,
    list_items: usize,
    memory_bytes: usize,
    counted_bytes: usize,
    record_bytes: usize,
}

impl Sums {
    fn counted_bytes(&self, version: u32) -> usize {
        if version >= versions::SMALLER_VALUES { self.counted_bytes } else { self.memory_bytes }
    }

    fn combine(&mut self, other: Self, operation: fn(usize, usize) -> usize) {
        self.keys = operation(self.keys, other.keys);
        self.list_items = operation(self.list_items, other.list_items);
        self.memory_bytes = operation(self.memory_bytes, other.memory_bytes);
        self.counted_bytes = operation(self.counted_bytes, other.counted_bytes);
        self.record_bytes = operation(self.record_bytes, other.record_bytes);
    }
}

/// Invariant: all other fields agree with `by_key`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    by_key: ChunkMap<ValueKey, Value>,
    sums: [Sums; ValueType::ALL.len()],
    /// The counted bytes of each database.
    by_database: [usize; DATABASES as usize],
    /// The keys whose values keep dead letters waiting.
    with_dead_letters: ChunkMap<StreamKey, ()>,
    /// See [`Value::has_stale_names`].
    with_stale_names: ChunkMap<StreamKey, ()>,
    /// The hashes whose fields expire, by the next deadline of each.
    field_deadlines: ChunkMap<(UnixMillis, StreamKey), ()>,
    /// How many of those each database has.
    expiring_hashes: [u64; DATABASES as usize],
    /// The long lists, roughly in the order of their lengths. See [`Share::length_class`].
    long_lists: ChunkMap<(Reverse<u32>, StreamKey), ()>,
    /// The keys that may reveal the queues of a library, so that the tools need no scan to find those.
    declaring: ChunkMap<(Declaration, ValueKey), ValueType>,
}

impl Values {
    /// A clone of this map shares all values, which is how a snapshot takes them.
    pub fn by_key(&self) -> &ChunkMap<ValueKey, Value> {
        &self.by_key
    }

    #[inline]
    pub fn get(&self, key: &StreamKey) -> Option<&Value> {
        self.by_key.get_by(|own| own.compare(key))
    }

    /// In key order.
    pub fn range_from(&self, from: &StreamKey) -> impl Iterator<Item = &(ValueKey, Value)> + use<'_> {
        let first = self.by_key.search_by(|own| own.compare(from)).unwrap_or_else(|position| position);
        self.by_key.at(first..self.by_key.len())
    }

    /// See [`Value::memory_bytes`].
    pub fn memory_bytes(&self) -> usize {
        self.sums.iter().map(|sums| sums.memory_bytes).sum()
    }

    /// See [`Value::counted_bytes`].
    pub fn counted_bytes(&self, version: u32) -> usize {
        self.sums.iter().map(|sums| sums.counted_bytes(version)).sum()
    }

    pub fn bytes_in(&self, database: DatabaseIndex) -> u64 {
        self.by_database[usize::from(database.get())] as u64
    }

    /// See [`Value::record_bytes`].
    pub fn record_bytes(&self) -> usize {
        self.sums.iter().map(|sums| sums.record_bytes).sum()
    }

    pub fn totals(&self, version: u32) -> impl Iterator<Item = (ValueType, ValueTotals)> {
        let totals =
            |sums: Sums| ValueTotals { keys: sums.keys as u64, bytes: sums.counted_bytes(version) as u64 };
        ValueType::ALL.into_iter().zip(self.sums.map(totals))
    }

    pub fn list_items(&self) -> usize {
        self.sums[ValueType::List as usize].list_items
    }

    /// A list comes before all that have at most half of its length.
    pub fn long_lists(&self) -> impl ExactSizeIterator<Item = &StreamKey> {
        self.long_lists.iter().map(|((_, key), ())| key)
    }

    pub fn declaring(&self, declaration: Declaration) -> impl Iterator<Item = (StreamKey, ValueType)> {
        let before = |(own, _): &(Declaration, ValueKey)| own.cmp(&declaration).then(Ordering::Greater);
        let first = self.declaring.search_by(before).unwrap_or_else(|position| position);
        let from_first = self.declaring.at(first..self.declaring.len());
        from_first
            .take_while(move |((own, _), _)| *own == declaration)
            .map(|((_, key), kind)| (key.to_key(), *kind))
    }

    pub fn with_dead_letters(&self) -> impl Iterator<Item = (&StreamKey, &Value)> {
        self.with_dead_letters.iter().filter_map(|(key, ())| Some((key, self.get(key)?)))
    }

    pub(super) fn has_dead_letters(&self, key: &StreamKey) -> bool {
        self.with_dead_letters.contains_key(key)
    }

    /// The hashes whose fields expire, in the order of their next deadlines.
    pub fn field_deadlines(&self) -> impl Iterator<Item = &(UnixMillis, StreamKey)> {
        self.field_deadlines.iter().map(|(next, ())| next)
    }

    #[inline]
    pub fn next_field_deadline(&self) -> Option<&(UnixMillis, StreamKey)> {
        self.field_deadlines.first().map(|(next, ())| next)
    }

    pub fn expiring_hashes_in(&self, database: DatabaseIndex) -> u64 {
        self.expiring_hashes[usize::from(database.get())]
    }

    pub fn need_sweeping(&self) -> bool {
        !self.with_stale_names.is_empty()
    }

    /// The value of a key, if it has stale names.
    pub(super) fn unswept(&self, key: &StreamKey) -> Option<&Value> {
        self.with_stale_names.get(key).and_then(|()| self.get(key))
    }

    pub(super) fn sweep(&mut self) {
        if let Some((key, ())) = self.with_stale_names.first().cloned() {
            self.change(&key, |value| value.sweep_stale_names(SWEPT_PER_BATCH));
        }
    }

    /// The key must be new.
    pub(super) fn insert(&mut self, key: &StreamKey, value: Value) {
        let position = self.by_key.search_by(|own| own.compare(key)).expect_err("the key is new");
        self.enter(key, &value);
        self.by_key.insert_at(position, (ValueKey::of(key), value));
    }

    pub(super) fn remove(&mut self, key: &StreamKey) -> Option<Value> {
        let position = self.by_key.search_by(|own| own.compare(key)).ok()?;
        let (_, value) = self.by_key.remove_at(position);
        self.leave(key, &value);
        Some(value)
    }

    pub(super) fn change<T>(&mut self, key: &StreamKey, change: impl FnOnce(&mut Value) -> T) -> Option<T> {
        let (_, value) = self.by_key.get_mut_by(|own| own.compare(key))?;
        let mut before = Share::of(key, value);
        let result = change(value);
        let mut after = Share::of(key, value);
        // Most pushes and pops leave a list's place in the index as it is.
        if before.length_class == after.length_class {
            before.length_class = None;
            after.length_class = None;
        }
        if before.next_field_deadline == after.next_field_deadline {
            before.next_field_deadline = None;
            after.next_field_deadline = None;
        }
        self.discount(key, before);
        self.count(key, after);
        Some(result)
    }

    pub(super) fn extract(&mut self, leaves: impl Fn(Slot) -> bool) -> Self {
        let by_key = self.by_key.extract(|key| leaves(key.position().slot()));
        let mut extracted = Self::default();
        for (key, value) in by_key.iter() {
            let key = &key.to_key();
            self.leave(key, value);
            extracted.enter(key, value);
        }
        Self { by_key, ..extracted }
    }

    /// The keys of `other` must be new.
    pub(super) fn merge(&mut self, other: &Self) {
        for (key, value) in other.by_key.iter() {
            let key = &key.to_key();
            self.enter(key, value);
        }
        self.by_key.merge(&other.by_key);
    }

    /// For [`crate::invariants`].
    pub fn are_valid(&self) -> bool {
        let mut counted = Self::default();
        counted.merge(self);
        self.by_key.is_valid()
            && counted.sums == self.sums
            && counted.by_database == self.by_database
            && counted.with_dead_letters.iter().eq(self.with_dead_letters.iter())
            && counted.field_deadlines().eq(self.field_deadlines())
            && counted.expiring_hashes == self.expiring_hashes
            && counted.long_lists.iter().eq(self.long_lists.iter())
            && counted.declaring.iter().eq(self.declaring.iter())
            && counted.with_stale_names.iter().eq(self.with_stale_names.iter())
    }

    fn enter(&mut self, key: &StreamKey, value: &Value) {
        self.count(key, Share::of(key, value));
        if let Some((declaration, _)) = Declaration::of(value.value_type(), key.name()) {
            self.declaring.insert((declaration, ValueKey::of(key)), value.value_type());
        }
    }

    fn leave(&mut self, key: &StreamKey, value: &Value) {
        self.discount(key, Share::of(key, value));
        if let Some((declaration, _)) = Declaration::of(value.value_type(), key.name()) {
            self.declaring.remove(&(declaration, ValueKey::of(key)));
        }
    }

    fn count(&mut self, key: &StreamKey, share: Share) {
        self.sums[share.kind as usize].combine(share.sums, |sum, more| sum + more);
        self.by_database[usize::from(key.database().get())] += share.sums.counted_bytes;
        if share.has_dead_letters {
            self.with_dead_letters.insert(key.detached(), ());
        }
        if share.has_stale_names {
            self.with_stale_names.insert(key.detached(), ());
        }
        if let Some(class) = share.length_class {
            self.long_lists.insert((Reverse(class), key.detached()), ());
        }
        if let Some(deadline) = share.next_field_deadline {
            self.field_deadlines.insert((deadline, key.detached()), ());
            self.expiring_hashes[usize::from(key.database().get())] += 1;
        }
    }

    fn discount(&mut self, key: &StreamKey, share: Share) {
        self.sums[share.kind as usize].combine(share.sums, |sum, less| sum - less);
        self.by_database[usize::from(key.database().get())] -= share.sums.counted_bytes;
        if share.has_dead_letters {
            self.with_dead_letters.remove(key);
        }
        if share.has_stale_names {
            self.with_stale_names.remove(key);
        }
        if let Some(class) = share.length_class {
            self.long_lists.remove(&(Reverse(class), key.clone()));
        }
        if let Some(deadline) = share.next_field_deadline {
            self.field_deadlines.remove(&(deadline, key.clone()));
            self.expiring_hashes[usize::from(key.database().get())] -= 1;
        }
    }
}

/// What one value adds to the totals.
#[derive(Clone, Copy)]
struct Share {
    kind: ValueType,
    sums: Sums,
    has_dead_letters: bool,
    has_stale_names: bool,
    /// For a long list, how often it has doubled since it became one.
    length_class: Option<u32>,
    next_field_deadline: Option<UnixMillis>,
}

impl Share {
    fn of(key: &StreamKey, value: &Value) -> Self {
        let list_items = if value.value_type() == ValueType::List { value.length() } else { 0 };
        Self {
            kind: value.value_type(),
            length_class: (list_items / LONG_LIST_ITEMS).checked_ilog2(),
            sums: Sums {
                keys: 1,
                list_items,
                memory_bytes: sizes::KEY + key.name().len() + value.memory_bytes(),
                counted_bytes: sizes::KEY + key.name().len() + value.counted_bytes(versions::SMALLER_VALUES),
                record_bytes: key.name().len() + value.record_bytes(),
            },
            has_dead_letters: value.dead_letter_count() > 0,
            has_stale_names: value.has_stale_names(),
            next_field_deadline: value.next_field_deadline(),
        }
    }
}
