//! The files of a shard, indexed by their ids. A terabyte takes over 100,000 of them, so nothing that is frequent may visit all.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

use rivermark_types::BlobId;

use crate::file::{FileKey, HistoryFile};

#[derive(Clone, Debug, Default)]
pub(crate) struct FileSet {
    files: BTreeMap<FileKey, Arc<HistoryFile>>,
    /// By the greatest width that their range of ids may have, which bounds how far a lookup has to search.
    by_width: BTreeMap<u64, BTreeSet<FileKey>>,
    bytes: u64,
}

impl FileSet {
    pub fn len(&self) -> usize {
        self.files.len()
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn get(&self, key: &FileKey) -> Option<&Arc<HistoryFile>> {
        self.files.get(key)
    }

    /// In the order of keys.
    pub fn range(
        &self,
        keys: impl RangeBounds<FileKey>,
    ) -> impl DoubleEndedIterator<Item = &Arc<HistoryFile>> {
        self.files.range(keys).map(|(_, file)| file)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<HistoryFile>> {
        self.files.values()
    }

    /// The files that may have an id from `lowest` to `highest`, newest first.
    pub fn overlapping(&self, lowest: BlobId, highest: BlobId) -> Vec<&Arc<HistoryFile>> {
        let candidates = self.by_width.iter().filter(|_| lowest <= highest).flat_map(|(width, keys)| {
            keys.range((lowest, 0)..=(BlobId::new(highest.get().saturating_add(*width)), u64::MAX))
        });
        let mut found: Vec<_> =
            candidates.map(|key| &self.files[key]).filter(|file| file.name.first <= highest).collect();
        found.sort_unstable_by_key(|file| std::cmp::Reverse(file.name.sequence));
        found
    }

    pub fn insert(&mut self, file: Arc<HistoryFile>) {
        self.by_width.entry(width_class(&file)).or_default().insert(file.key());
        self.bytes += file.bytes;
        self.files.insert(file.key(), file);
    }

    pub fn remove(&mut self, key: &FileKey) -> Option<Arc<HistoryFile>> {
        let file = self.files.remove(key)?;
        self.by_width.entry(width_class(&file)).or_default().remove(key);
        self.bytes -= file.bytes;
        Some(file)
    }
}

impl FromIterator<Arc<HistoryFile>> for FileSet {
    fn from_iter<I: IntoIterator<Item = Arc<HistoryFile>>>(files: I) -> Self {
        let mut set = Self::default();
        for file in files {
            set.insert(file);
        }
        set
    }
}

fn width_class(file: &HistoryFile) -> u64 {
    let width = file.name.last.get().saturating_sub(file.name.first.get());
    width.checked_next_power_of_two().unwrap_or(u64::MAX)
}
