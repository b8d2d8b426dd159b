//! Finds the keys that have changed since a clone was made, and replaces keys by their copies.

use std::sync::Arc;

use rivermark_types::StreamKey;

use super::Keyspace;
use super::object::Object;
use crate::stream::Stream;
use crate::usage::Usage;
use crate::value::Value;

impl Keyspace {
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.streams.is_clone_of(&other.streams) && self.values.by_key().is_clone_of(other.values.by_key())
    }

    /// The keys that may differ, in order.
    pub fn keys_changed_since(&self, old: &Self) -> Vec<StreamKey> {
        let streams = self.streams.changes_since(&old.streams);
        let streams = streams.filter(|(_, old, new)| old.map(Arc::as_ptr) != new.map(Arc::as_ptr));
        let values = self.values.by_key().changes_since(old.values.by_key());
        let values = values
            .filter(|(_, old, new)| !old.zip(*new).is_some_and(|(old, new)| Value::is_clone_of(old, new)));
        let mut keys: Vec<_> =
            streams.map(|(key, ..)| key.clone()).chain(values.map(|(key, ..)| key.to_key())).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// At most about how much memory only an earlier clone keeps alive. A changed key counts with all its memory.
    pub fn bytes_kept_by(&self, earlier: &Self) -> u64 {
        // Listing more changes would hold up the shard.
        const LISTED_CHANGES_MAX: u64 = 1 << 16;
        // The chunks of the map that lead to a changed key are copied.
        const PATH_BYTES: u64 = 4096;
        if self.changes().wrapping_sub(earlier.changes()) > LISTED_CHANGES_MAX {
            return u64::MAX;
        }
        let in_memory = |key: &StreamKey| {
            let stored = earlier.object(key).map_or(0, |object| object.memory_bytes() as u64);
            stored.saturating_sub(earlier.get(key).map_or(0, |stream| Usage::of(stream).cold_bytes))
        };
        self.keys_changed_since(earlier).iter().map(|key| PATH_BYTES + in_memory(key)).sum()
    }

    /// Unlike [`Self::put`], this stores the object exactly as it is, apart from its version. It may share blobs with the one
    /// that it replaces.
    pub fn replace(&mut self, key: &StreamKey, object: Option<Object>) {
        let cold_bytes = |stream: Option<&Stream>| stream.map_or(0, |stream| Usage::of(stream).cold_bytes);
        let dropped =
            cold_bytes(self.get(key)).saturating_sub(cold_bytes(object.as_ref().and_then(Object::stream)));
        let garbage = self.totals.garbage + dropped;
        match object {
            Some(mut object) => {
                let freed = self.freed_dead_letters.len();
                self.remove_unrecorded(key);
                self.freed_dead_letters.truncate(freed);
                object.set_version(self.totals.version + 1);
                self.restore(key.detached(), object);
            }
            None => self.remove_with_dead_letters(key),
        }
        self.totals.garbage = garbage;
    }
}
