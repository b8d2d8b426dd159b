//! Splits a keyspace and merges two. The streams and values are shared, and keep their versions, deadlines and alarms.

use rivermark_types::{Slot, StreamKey};

use super::{Keyspace, RemovedKeys, Totals};
use crate::usage::Usage;

impl Keyspace {
    /// A copy with only these keys.
    pub fn excerpt<'a>(&self, keys: impl Iterator<Item = &'a StreamKey>) -> Self {
        let removed_keys = self.removed_keys.as_ref().map(|_| RemovedKeys::all_up_to(self.version()));
        let mut excerpt = Self { removed_keys, ..Self::default() };
        excerpt.restore_version(self.version());
        for key in keys {
            if let Some(object) = self.object(key).filter(|_| !excerpt.contains(key)) {
                excerpt.restore(key.clone(), object.to_object());
            }
        }
        excerpt
    }

    /// Removes the keys of some slots. The result continues with the same version.
    pub fn extract(&mut self, leaves: impl Fn(Slot) -> bool) -> Self {
        let predicate = |key: &StreamKey| leaves(key.slot());
        let alarms = self.totals.alarms.extract(predicate);
        let mut extracted = Self {
            removed_keys: self.removed_keys.as_mut().map(|removed| removed.extract(&leaves)),
            streams: self.streams.extract(predicate),
            values: self.values.extract(predicate),
            deadlines: self.deadlines.extract(|(_, key)| predicate(key)),
            totals: Totals {
                version: self.totals.version,
                fresh: self.totals.fresh.extract(predicate),
                alarms,
                ..Totals::default()
            },
            ..Self::default()
        };
        let mut counts = extracted.counts;
        extracted.objects().for_each(|(key, object)| counts[usize::from(key.database().get())].add(object));
        extracted.counts = counts;
        extracted.totals.usage = extracted.iter().map(|(key, stream)| Usage::with_key(key, stream)).sum();
        for (own, gone) in self.counts.iter_mut().zip(extracted.counts) {
            own.keys -= gone.keys;
            own.expiring -= gone.expiring;
        }
        self.totals.usage -= extracted.totals.usage;
        extracted
    }

    /// Adds the keys of another keyspace, which replace any of the same name. Later versions are above those of both, so that
    /// WATCH notices every change.
    pub fn merge(&mut self, other: &Self) {
        other.objects().for_each(|(key, _)| self.remove_with_letters(key));
        if let Some(removed) = &other.removed_keys {
            self.removed_keys.get_or_insert_default().merge(removed);
        }
        self.values.merge(&other.values);
        self.streams.merge(&other.streams);
        self.deadlines.merge(&other.deadlines);
        self.totals.fresh.merge(&other.totals.fresh);
        self.totals.alarms.merge(&other.totals.alarms);
        self.totals.usage += other.totals.usage;
        self.restore_version(other.totals.version);
        for (own, added) in self.counts.iter_mut().zip(other.counts) {
            own.keys += added.keys;
            own.expiring += added.expiring;
        }
    }

    /// Counts the blobs of extracted keys that are dropped. The host may have written out the fresh ones too.
    pub fn count_as_garbage(&mut self, extracted: &Self) {
        self.totals.garbage += extracted.totals.usage.cold_bytes + extracted.totals.usage.fresh_bytes;
    }
}
