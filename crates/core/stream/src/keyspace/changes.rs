//! The keys that the latest log entries have changed, so that a follower need not read the others. Further lists have the streams
//! that they have renamed, and those between which they have transferred jobs.
//!
//! The lists are not part of the replicated state. But positions in them are indexes of the log, so any replica can continue where
//! another has stopped, as long as it remembers that far back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rivermark_commands::outcome::Transfer;
use rivermark_types::{StreamKey, StreamUid};

/// For each list. That is about 20,000 changes of keys with names of 30 bytes.
const BYTES_MAX: usize = 2 << 20;
/// A clone of the machine copies no more records than this.
const CHUNK_RECORDS: usize = 64;

#[derive(Clone, Debug, Default)]
pub(crate) struct RecentChanges {
    /// The index of the last log entry. It is 0 in a machine that follows no log, and then nothing is recorded.
    applied: u64,
    /// Each with whether it was created.
    keys: List<bool>,
    /// A separate list, so that neither a burst of writes nor a migration erases it.
    renames: List<StreamUid>,
    /// Each with the stream that gets the jobs, and whether they are redriven.
    transfers: List<(StreamKey, bool)>,
}

impl RecentChanges {
    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn note_applied(&mut self, index: u64) {
        if self.applied == 0 {
            self.keys.complete_after = index;
            self.renames.complete_after = index;
            self.transfers.complete_after = index;
        }
        self.applied = index;
    }

    /// The key must be [detached](StreamKey::detached).
    #[inline]
    pub fn record(&mut self, key: &StreamKey) {
        if self.applied == 0 {
            return;
        }
        match self.keys.newest.last_mut() {
            Some(Record { after, key: last, detail: false }) if last == key => *after = self.applied,
            Some(_) | None => self.keys.push(self.applied, key.clone(), false),
        }
    }

    /// Also for a key whose stream has a new identity. The key must be detached.
    pub fn record_creation(&mut self, key: &StreamKey) {
        if self.applied > 0 {
            self.keys.push(self.applied, key.clone(), true);
        }
    }

    /// `key` is the stream's old name or its new one.
    pub fn record_rename(&mut self, key: &StreamKey, uid: StreamUid) {
        if self.applied > 0 {
            self.renames.push(self.applied, key.detached(), uid);
        }
    }

    pub fn record_transfer(&mut self, from: &StreamKey, to: &StreamKey, is_redrive: bool) {
        if self.applied == 0 {
            return;
        }
        match self.transfers.newest.last_mut() {
            Some(last) if (&last.key, &last.detail.0, last.detail.1) == (from, to, is_redrive) => {
                last.after = self.applied;
            }
            Some(_) | None => self.transfers.push(self.applied, from.detached(), (to.detached(), is_redrive)),
        }
    }

    /// For a change of more keys than can be listed.
    pub fn record_all(&mut self) {
        self.keys = List { complete_after: self.applied + 1, ..List::default() };
    }

    /// The keys that have changed after an index, each once, and whether they were created. `None` if some may be missing.
    pub fn after(&self, index: u64) -> Option<Vec<(StreamKey, bool)>> {
        let mut keys = BTreeMap::new();
        for record in self.keys.after(index, self.applied)? {
            *keys.entry(record.key.clone()).or_default() |= record.detail;
        }
        Some(keys.into_iter().collect())
    }

    /// `None` if some may be missing.
    pub fn renames_after(&self, index: u64) -> Option<BTreeSet<(StreamKey, StreamUid)>> {
        Some(
            self.renames
                .after(index, self.applied)?
                .map(|record| (record.key.clone(), record.detail))
                .collect(),
        )
    }

    /// `None` if some may be missing.
    pub fn transfers_after(&self, index: u64) -> Option<BTreeSet<Transfer>> {
        let records = self.transfers.after(index, self.applied)?.cloned();
        Some(
            records
                .map(|Record { key, detail: (to, is_redrive), .. }| Transfer { from: key, to, is_redrive })
                .collect(),
        )
    }
}

trait Detail {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Detail for bool {}

impl Detail for StreamUid {}

impl Detail for (StreamKey, bool) {
    fn heap_bytes(&self) -> usize {
        self.0.name().len()
    }
}

#[derive(Clone, Debug)]
struct Record<T> {
    /// The index of the log entry before the one that has changed the key.
    after: u64,
    key: StreamKey,
    detail: T,
}

impl<T: Detail> Record<T> {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.name().len() + self.detail.heap_bytes()
    }
}

#[derive(Clone, Debug)]
struct List<T> {
    /// All changes after this index are recorded.
    complete_after: u64,
    older: Arc<VecDeque<Arc<[Record<T>]>>>,
    newest: Vec<Record<T>>,
    bytes: usize,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        Self { complete_after: 0, older: Arc::default(), newest: Vec::new(), bytes: 0 }
    }
}

impl<T: Detail> List<T> {
    fn after(&self, index: u64, applied: u64) -> Option<impl Iterator<Item = &Record<T>>> {
        if index == 0 || !(self.complete_after..=applied).contains(&index) {
            return None;
        }
        let all = self.older.iter().flat_map(|chunk| chunk.iter()).chain(&self.newest);
        Some(all.rev().take_while(move |record| record.after >= index))
    }

    fn push(&mut self, after: u64, key: StreamKey, detail: T) {
        let record = Record { after, key, detail };
        self.bytes += record.bytes();
        self.newest.push(record);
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
                self.bytes -= record.bytes();
                self.complete_after = record.after + 1;
            }
        }
    }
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
            changes.record_rename(&key(1), 7);
            for index in 2..=last {
                changes.record(&key(index));
                changes.note_applied(index);
                assert!(changes.keys.bytes <= BYTES_MAX);
            }
            let oldest = changes.keys.complete_after;
            assert_eq!(changes.after(oldest).map(|keys| keys.len() as u64), Some(last - oldest));
            assert_eq!(changes.after(oldest - 1), None);
            assert_eq!(changes.after(last + 1), None);
            assert!(name_bytes > 30 || last - oldest > 20_000);
            changes.record_all();
            assert_eq!(changes.renames_after(1), Some([(key(1), 7)].into()));
            assert_eq!(changes.renames_after(2), Some([].into()));
        }
    }
}
