//! Finds blobs that no table leads to: in the cache, among the replay copies, or by reading a file whose table or footer is damaged
//! from the beginning.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_store::StoreError;
use rivermark_types::BlobRef;

use crate::cache::Key;
use crate::file::{HistoryFile, RawFile};
use crate::frame::{Frame, FrameBuilder};
use crate::shard::ShardHistory;
use crate::table::TableEntry;
use crate::writer::HistoryWriter;

/// Bounds the memory if many files are damaged. Repairs and backups go through them in order.
const SCANS_KEPT_MAX: usize = 4;

impl ShardHistory {
    /// Copies those of the blobs that no table leads to to a new file, and returns the others.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn salvage(self: &Arc<Self>, blobs: Vec<BlobRef>) -> Result<BTreeSet<BlobRef>, StoreError> {
        let (mut writer, mut missing) =
            (HistoryWriter::new(Arc::clone(self)), BTreeSet::from_iter(blobs.iter().copied()));
        for blob in blobs {
            if let Some(frame) = missing.contains(&blob).then(|| self.salvaged_frame_with(blob)).flatten() {
                writer.push_frame(&frame, |blob| missing.remove(&blob))?;
            }
        }
        writer.finish().map(|()| missing)
    }

    pub(crate) fn salvaged_frame_with(&self, blob: BlobRef) -> Option<Frame> {
        let cached =
            || Some(FrameBuilder::stored(blob, &self.shared.cache.peek(&Key::Blob(self.shard(), blob))?));
        self.unlisted_frame_with(blob).or_else(cached)
    }

    pub(crate) fn unlisted_frame_with(&self, blob: BlobRef) -> Option<Frame> {
        self.scanned_frame_with(blob).or_else(|| self.copied_frame_with(blob))
    }

    /// An intact frame with the blob, from a file whose table cannot say whether it has it.
    fn scanned_frame_with(&self, blob: BlobRef) -> Option<Frame> {
        let files = self.damaged_files();
        let lacks_table = |file: &&Arc<HistoryFile>| {
            file.name.covers(blob.id)
                && self.open(file).and_then(|open| self.entry(&open, file, blob)).is_err()
        };
        files.iter().filter(lacks_table).find_map(|file| {
            let raw = file.with_path(|path| RawFile::open(&*self.shared.fs, path)).ok()?;
            raw.frame(&[self.scanned_entry(file.number, &raw, blob)?]).ok()
        })
    }

    fn scanned_entry(&self, number: u64, file: &RawFile, blob: BlobRef) -> Option<TableEntry> {
        // It is held during the scan, so that concurrent readers do not each make one.
        let mut scans = self.scans.lock();
        if scans.iter().all(|(scanned, _)| *scanned != number) {
            scans.truncate(SCANS_KEPT_MAX - 1);
            scans.push_front((number, file.scan()));
        }
        let (_, entries) = scans.iter().find(|(scanned, _)| *scanned == number)?;
        entries.binary_search_by_key(&blob, |entry| entry.blob).ok().map(|at| entries[at])
    }
}
