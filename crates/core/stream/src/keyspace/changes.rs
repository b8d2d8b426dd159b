//! The keys that the latest log entries have changed, so that a follower need not read the others.
//!
//! The list is not part of the replicated state. But positions in it are indexes of the log, so any replica can continue where
//! another has stopped, as long as it remembers that far back.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rivermark_types::StreamKey;

/// About 20,000 changes of keys with names of 30 bytes.
const BYTES_MAX: usize = 2 << 20;
/// A clone of the machine copies no more records than this.
const CHUNK_RECORDS: usize = 64;

#[derive(Clone, Debug)]
struct Record {
    /// The index of the log entry before the one that has changed the key.
    after: u64,
    key: StreamKey,
    is_creation: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RecentChanges {
    /// The index of the last log entry. It is 0 in a machine that follows no log, and then nothing is recorded.
    applied: u64,
    /// All changes after this index are recorded.
    complete_after: u64,
    older: Arc<VecDeque<Arc<[Record]>>>,
    newest: Vec<Record>,
    bytes: usize,
}

impl RecentChanges {
    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn note_applied(&mut self, index: u64) {
        if self.applied == 0 {
            self.complete_after = index;
        }
        self.applied = index;
    }

    /// The key must be [detached](StreamKey::detached).
    #[inline]
    pub fn record(&mut self, key: &StreamKey) {
        if self.applied == 0 {
            return;
        }
        match self.newest.last_mut() {
            Some(last) if last.key == *key && !last.is_creation => last.after = self.applied,
            Some(_) | None => self.push(key.clone(), false),
        }
    }

    /// A new stream may have the ids and the counts of the one that it replaces.
    pub fn record_creation(&mut self, key: &StreamKey) {
        if self.applied > 0 {
            self.push(key.clone(), true);
        }
    }

    /// For a change of more keys than can be listed.
    pub fn record_all(&mut self) {
        *self = Self { applied: self.applied, complete_after: self.applied + 1, ..Self::default() };
    }

    /// The keys that have changed after an index, each once, and whether they were created. `None` if some may be missing.
    pub fn after(&self, index: u64) -> Option<Vec<(StreamKey, bool)>> {
        if index == 0 || !(self.complete_after..=self.applied).contains(&index) {
            return None;
        }
        let all = self.older.iter().flat_map(|chunk| chunk.iter()).chain(&self.newest);
        let mut keys = BTreeMap::new();
        for record in all.rev().take_while(|record| record.after >= index) {
            *keys.entry(record.key.clone()).or_default() |= record.is_creation;
        }
        Some(keys.into_iter().collect())
    }

    fn push(&mut self, key: StreamKey, is_creation: bool) {
        self.bytes += bytes_of(&key);
        self.newest.push(Record { after: self.applied, key, is_creation });
        if self.newest.len() < CHUNK_RECORDS && self.bytes <= BYTES_MAX {
            return;
        }
        let older = Arc::make_mut(&mut self.older);
        older.push_back(self.newest.drain(..).collect());
        // The margin leaves room for a whole chunk of ordinary names.
        while self.bytes > BYTES_MAX - BYTES_MAX / 32
            && let Some(oldest) = older.pop_front()
        {
            for record in oldest.iter() {
                self.bytes -= bytes_of(&record.key);
                self.complete_after = record.after + 1;
            }
        }
    }
}

fn bytes_of(key: &StreamKey) -> usize {
    size_of::<Record>() + key.name().len()
}

#[cfg(test)]
mod tests {
    use rivermark_types::DatabaseIndex;

    use super::*;

    #[test]
    fn a_list_is_complete_or_missing_and_the_memory_is_bounded() {
        for name_bytes in [30, 100_000] {
            let key = |index: u64| {
                StreamKey::new(
                    DatabaseIndex::default(),
                    [index.to_string(), "x".repeat(name_bytes)].concat().into(),
                )
            };
            let last = (2 * BYTES_MAX / name_bytes) as u64;
            let mut changes = RecentChanges::default();
            changes.note_applied(1);
            for index in 2..=last {
                changes.record(&key(index));
                changes.note_applied(index);
                assert!(changes.bytes <= BYTES_MAX);
            }
            let oldest = changes.complete_after;
            assert_eq!(changes.after(oldest).map(|keys| keys.len() as u64), Some(last - oldest));
            assert_eq!(changes.after(oldest - 1), None);
            assert_eq!(changes.after(last + 1), None);
            assert!(name_bytes > 30 || last - oldest > 20_000);
        }
    }
}
