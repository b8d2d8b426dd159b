//! Replaces files by others: without their dead blobs, merged, or split. A new file is durable before those that it replaces are
//! retired.

use std::sync::Arc;

use rivermark_store::StoreError;
use rivermark_types::BlobId;

use crate::file::{HistoryFile, by_frame};
use crate::shard::ShardHistory;
use crate::table::TableEntry;
use crate::writer::HistoryWriter;

/// A file is small if it has less than this share of the full size.
const SMALL_DIVISOR: u64 = 16;
/// This many small files are merged.
const MERGED_FILES: usize = 8;
const MERGED_FILES_MAX: usize = 8 * MERGED_FILES;

impl ShardHistory {
    /// Whether [`Self::merge_small_files`] has anything to do. Does not block.
    pub fn has_files_to_merge(&self) -> bool {
        self.files_to_merge().is_some()
    }

    /// Merges one run of small files.
    ///
    /// # Errors
    /// A file cannot be written. Nothing is lost.
    pub fn merge_small_files(self: &Arc<Self>) -> Result<(), StoreError> {
        self.files_to_merge().map_or(Ok(()), |files| self.rewrite(&files, |_| true))
    }

    /// Splits each file that has blobs both up to `id` and above it. Neither a collection nor [`Self::retire_above`] can remove any
    /// part of such a file. No collection or merge may run at the same time.
    ///
    /// # Errors
    /// A file cannot be written. Nothing is lost.
    pub fn split_files_at(self: &Arc<Self>, id: BlobId) -> Result<(), StoreError> {
        for file in self.files_across(id) {
            let Some(open) = self.guarded(&file, || self.open(&file)) else { continue };
            let is_lower = |(_, entry): &(usize, TableEntry)| entry.blob.id <= id;
            let count_lower =
                |number| Some(self.guarded(&file, || open.page(number))?.entries().filter(is_lower).count());
            let Some(lower) = (0..open.footer.pages()).map(count_lower).sum::<Option<usize>>() else {
                continue;
            };
            let file = std::slice::from_ref(&file);
            if self.copy_entries(file, |position| position < lower)? {
                self.rewrite(file, |position| position >= lower)?;
            }
        }
        Ok(())
    }

    /// Whether [`Self::split_files_at`] has anything to do. Does not block.
    pub fn has_files_across(&self, id: BlobId) -> bool {
        !self.files_across(id).is_empty()
    }

    fn files_across(&self, id: BlobId) -> Vec<Arc<HistoryFile>> {
        let is_across = |file: &&Arc<HistoryFile>| {
            file.name.first <= id && id < file.name.last && !file.is_damaged() && !file.is_borrowed()
        };
        self.files().range((id, 0)..).filter(is_across).cloned().collect()
    }

    /// Neighbours in the order of ids, so that the ranges of files stay apart.
    fn files_to_merge(&self) -> Option<Vec<Arc<HistoryFile>>> {
        let (files, mut mergeable) = (self.files.read(), self.mergeable.lock());
        while let Some(&key) = mergeable.first() {
            let before =
                files.range(..key).rev().take(MERGED_FILES_MAX).take_while(|file| self.is_small(file));
            let run = files.range(before.last().map_or(key, |first| first.key())..);
            let run: Vec<_> =
                run.take(MERGED_FILES_MAX).take_while(|file| self.is_small(file)).cloned().collect();
            if run.len() >= MERGED_FILES {
                return Some(run);
            }
            mergeable.pop_first();
        }
        None
    }

    pub(crate) fn is_small(&self, file: &HistoryFile) -> bool {
        file.bytes < self.shared.options.file_bytes / SMALL_DIVISOR && !file.is_damaged()
    }

    /// Replaces files by one with the entries at the positions that are live. If one of those cannot be read, they all stay.
    pub(crate) fn rewrite(
        self: &Arc<Self>,
        files: &[Arc<HistoryFile>],
        is_live: impl Fn(usize) -> bool,
    ) -> Result<(), StoreError> {
        if self.copy_entries(files, is_live)? {
            self.retire(files.iter().map(|file| file.key()));
        }
        Ok(())
    }

    /// Writes the entries at the positions that are live to a new file. Returns false if one of them cannot be read.
    fn copy_entries(
        self: &Arc<Self>,
        files: &[Arc<HistoryFile>],
        is_live: impl Fn(usize) -> bool,
    ) -> Result<bool, StoreError> {
        let mut writer = HistoryWriter::new(Arc::clone(self));
        for file in files {
            let Some(open) = self.guarded(file, || self.open(file)) else { return Ok(false) };
            let pages =
                (0..open.footer.pages()).filter_map(|number| self.guarded(file, || open.page(number)));
            let mut entries = Vec::new();
            pages.for_each(|page| {
                entries.extend(page.entries().filter(|(at, _)| is_live(*at)).map(|(_, entry)| entry))
            });
            if entries.len() != (0..open.footer.entries).filter(|position| is_live(*position)).count() {
                return Ok(false);
            }
            for live in by_frame(&mut entries) {
                let Some(frame) = self.guarded(file, || open.raw.frame(live)) else { return Ok(false) };
                if frame.labels().count() == live.len() {
                    writer.push_frame(&frame, |_| true)?;
                    continue;
                }
                let unpack = || {
                    frame
                        .unpack()
                        .ok_or_else(|| open.raw.corruption(&live[0], "the frame cannot be unpacked"))
                };
                let Some(mut blobs) = self.guarded(file, unpack) else { return Ok(false) };
                blobs.retain(|(blob, _)| live.iter().any(|entry| entry.blob == *blob));
                blobs
                    .iter()
                    .enumerate()
                    .try_for_each(|(at, (blob, bytes))| writer.push(*blob, bytes, at > 0))?;
            }
        }
        writer.finish().map(|()| true)
    }
}
