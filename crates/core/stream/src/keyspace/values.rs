//! The values of a keyspace. They are apart from its streams, so that a million of them slow no command on a stream.

use rivermark_commands::value::ValueType;
use rivermark_types::StreamKey;

use crate::chunk_map::ChunkMap;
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

/// Invariant: all other fields agree with `by_key`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    by_key: ChunkMap<StreamKey, Value>,
    totals: [ValueTotals; ValueType::ALL.len()],
    bytes: usize,
    /// The keys whose values keep dead letters waiting.
    with_dead_letters: ChunkMap<StreamKey, ()>,
    /// See [`Value::has_stale_names`].
    with_stale_names: ChunkMap<StreamKey, ()>,
}

impl Values {
    /// A clone of this map shares all values, which is how a snapshot takes them.
    pub fn by_key(&self) -> &ChunkMap<StreamKey, Value> {
        &self.by_key
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub fn totals(&self) -> impl Iterator<Item = (ValueType, ValueTotals)> {
        ValueType::ALL.into_iter().zip(self.totals)
    }

    pub fn with_dead_letters(&self) -> impl Iterator<Item = (&StreamKey, &Value)> {
        self.with_dead_letters.iter().filter_map(|(key, ())| Some((key, self.by_key.get(key)?)))
    }

    pub(super) fn has_dead_letters(&self, key: &StreamKey) -> bool {
        self.with_dead_letters.contains_key(key)
    }

    pub fn need_sweeping(&self) -> bool {
        !self.with_stale_names.is_empty()
    }

    /// The value of a key, if it has stale names.
    pub(super) fn unswept(&self, key: &StreamKey) -> Option<&Value> {
        self.with_stale_names.get(key).and_then(|()| self.by_key.get(key))
    }

    pub(super) fn sweep(&mut self) {
        if let Some((key, ())) = self.with_stale_names.first().cloned() {
            self.change(&key, |_, value| value.sweep_stale_names(SWEPT_PER_BATCH));
        }
    }

    /// The key must be new.
    pub(super) fn insert(&mut self, key: StreamKey, value: Value) {
        debug_assert!(self.by_key.get(&key).is_none());
        self.count(&key, Share::of(&key, &value));
        self.by_key.insert(key, value);
    }

    pub(super) fn remove(&mut self, key: &StreamKey) -> Option<Value> {
        let value = self.by_key.remove(key)?;
        self.discount(key, Share::of(key, &value));
        Some(value)
    }

    pub(super) fn change<T>(
        &mut self,
        key: &StreamKey,
        change: impl FnOnce(&StreamKey, &mut Value) -> T,
    ) -> Option<T> {
        let (stored_key, value) = self.by_key.get_key_value_mut(key)?;
        let before = Share::of(key, value);
        let result = change(stored_key, value);
        let after = Share::of(key, value);
        self.discount(key, before);
        self.count(key, after);
        Some(result)
    }

    pub(super) fn extract(&mut self, predicate: impl Fn(&StreamKey) -> bool) -> Self {
        let by_key = self.by_key.extract(predicate);
        let mut extracted = Self::default();
        for (key, value) in by_key.iter() {
            self.discount(key, Share::of(key, value));
            extracted.count(key, Share::of(key, value));
        }
        Self { by_key, ..extracted }
    }

    /// The keys of `other` must be new.
    pub(super) fn merge(&mut self, other: &Self) {
        for (key, value) in other.by_key.iter() {
            self.count(key, Share::of(key, value));
        }
        self.by_key.merge(&other.by_key);
    }

    /// For [`crate::invariants`].
    pub fn are_valid(&self) -> bool {
        let mut counted = Self::default();
        counted.merge(self);
        self.by_key.is_valid()
            && (counted.totals, counted.bytes) == (self.totals, self.bytes)
            && counted.with_dead_letters.iter().eq(self.with_dead_letters.iter())
            && counted.with_stale_names.iter().eq(self.with_stale_names.iter())
    }

    fn count(&mut self, key: &StreamKey, share: Share) {
        let totals = &mut self.totals[share.kind as usize];
        *totals = ValueTotals { keys: totals.keys + 1, bytes: totals.bytes + share.bytes as u64 };
        self.bytes += share.bytes;
        if share.has_dead_letters {
            self.with_dead_letters.insert(key.detached(), ());
        }
        if share.has_stale_names {
            self.with_stale_names.insert(key.detached(), ());
        }
    }

    fn discount(&mut self, key: &StreamKey, share: Share) {
        let totals = &mut self.totals[share.kind as usize];
        *totals = ValueTotals { keys: totals.keys - 1, bytes: totals.bytes - share.bytes as u64 };
        self.bytes -= share.bytes;
        if share.has_dead_letters {
            self.with_dead_letters.remove(key);
        }
        if share.has_stale_names {
            self.with_stale_names.remove(key);
        }
    }
}

/// What one value adds to the totals.
#[derive(Clone, Copy)]
struct Share {
    kind: ValueType,
    bytes: usize,
    has_dead_letters: bool,
    has_stale_names: bool,
}

impl Share {
    fn of(key: &StreamKey, value: &Value) -> Self {
        Self {
            kind: value.value_type(),
            bytes: sizes::KEY + key.name().len() + value.memory_bytes(),
            has_dead_letters: value.dead_letter_count() > 0,
            has_stale_names: value.has_stale_names(),
        }
    }
}
