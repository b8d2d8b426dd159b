//! FLUSHDB and FLUSHALL. They also drop the dead letters that wait for a key, as they do those in a stream.

use std::sync::Arc;

use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{DatabaseIndex, KeyPosition, StreamKey};

use super::{Keyspace, RemovedKeys, Totals};

/// How many keys a slice of FLUSHDB looks at. Skipping a key costs much less than removing it.
const FLUSH_SEEN_MAX: u64 = 16 * SLICE_ENTRIES;

impl Keyspace {
    /// Whether no other database has keys.
    pub fn has_only(&self, database: DatabaseIndex) -> bool {
        self.counts[usize::from(database.get())].keys == self.len() as u64
    }

    pub fn flush(&mut self, database: DatabaseIndex) {
        if self.has_only(database) {
            return self.flush_all();
        }
        let keys = self.objects().map(|(key, _)| key).filter(|key| key.database() == database);
        keys.cloned().collect::<Vec<StreamKey>>().iter().for_each(|key| self.remove_with_letters(key));
    }

    /// Removes about [`SLICE_ENTRIES`] keys of a database from a position on. Returns where to continue if there may be
    /// more.
    pub fn flush_slice(&mut self, database: DatabaseIndex, from: KeyPosition) -> Option<KeyPosition> {
        if self.has_only(database) {
            self.flush_all();
            return None;
        }
        let total = self.counts[usize::from(database.get())].keys;
        let (mut to_remove, mut seen, mut next) = (Vec::new(), 0, None);
        self.visit_from(from, |key, _| {
            let is_full = to_remove.len() as u64 >= SLICE_ENTRIES || seen >= FLUSH_SEEN_MAX;
            // Keys may share a position, and the next slice must begin at a later one.
            next = Some(key.position()).filter(|position| is_full && *position != from);
            seen += 1;
            if next.is_none() && key.database() == database {
                to_remove.push(key.clone());
            }
            next.is_none() && (to_remove.len() as u64) < total
        });
        to_remove.iter().for_each(|key| self.remove_with_letters(key));
        next
    }

    /// Removes all keys. Versions continue from where they were, so that WATCH notices a key that is created
    /// again.
    pub fn flush_all(&mut self) {
        let Totals { version, usage, garbage, .. } = self.totals;
        let mut removed_keys = self.removed_keys.take();
        if let Some(removed) = &mut removed_keys {
            if self.len() as u64 > SLICE_ENTRIES {
                *removed = RemovedKeys::all_up_to(version);
            } else {
                self.objects().for_each(|(key, object)| removed.record(key, object.version()));
            }
        }
        let empty = Self {
            removed_keys,
            totals: Totals { version, garbage: garbage + usage.cold_bytes, ..Totals::default() },
            removed: self.removed + self.len() as u64,
            discarded: std::mem::take(&mut self.discarded),
            ..Self::default()
        };
        let flushed = std::mem::replace(self, empty);
        self.discard(flushed.memory_bytes(), Arc::new(flushed));
    }
}
