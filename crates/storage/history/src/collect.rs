//! Garbage collection: removes the files that a snapshot does not need, rewrites those that it needs only in part, and merges
//! small ones. A new file is durable before those that it replaces are retired.

use std::sync::Arc;

use rivermark_store::StoreError;
use rivermark_types::{BlobId, Roots};

use crate::file::{HistoryFile, by_frame};
use crate::mark::{BlocksOf, Marker};
use crate::shard::ShardHistory;
use crate::table::TableEntry;
use crate::writer::HistoryWriter;

/// A file is small if it has less than this share of the full size.
const SMALL_DIVISOR: u64 = 16;
/// This many small files are merged.
const MERGED_FILES: usize = 8;

pub struct Collection {
    /// Those of a durable snapshot.
    pub roots: Roots,
    pub blocks_of: BlocksOf,
    /// Whether to rewrite a file of which a tenth is dead, rather than half.
    pub is_thorough: bool,
}

/// What is needed of one file.
struct Liveness {
    file: Arc<HistoryFile>,
    /// One bit for each entry of its table.
    is_live: Vec<u64>,
    live_bytes: u64,
    all_bytes: u64,
    /// It may have a blob that is needed and was not found.
    may_hide_blobs: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Keep,
    Remove,
    Rewrite,
}

impl Liveness {
    fn has(&self, position: usize) -> bool {
        self.is_live.get(position / 64).is_some_and(|word| word >> (position % 64) & 1 == 1)
    }

    fn verdict(&self, last_id: BlobId, is_thorough: bool) -> Verdict {
        let dead_bytes = self.all_bytes.saturating_sub(self.live_bytes);
        // The snapshot says nothing about later blobs.
        if self.file.name.last > last_id || self.may_hide_blobs {
            Verdict::Keep
        } else if self.is_live.is_empty() {
            Verdict::Remove
        } else if self.file.is_damaged() || dead_bytes * (if is_thorough { 10 } else { 2 }) >= self.all_bytes
        {
            Verdict::Rewrite
        } else {
            Verdict::Keep
        }
    }
}

impl ShardHistory {
    /// Only one collection or merge of a shard may run at a time. It ends early once `goes_on` returns false. If that happens
    /// before files are borrowed, it leaves those alone.
    ///
    /// # Errors
    /// A file cannot be written or removed. Nothing is lost.
    pub fn collect(
        self: &Arc<Self>,
        collection: Collection,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<(), StoreError> {
        let Collection { roots, blocks_of, is_thorough } = collection;
        let last_id = roots.last_id;
        let Some(mut files) = self.mark(Marker::new(roots, BlobId::default(), blocks_of), goes_on) else {
            return Ok(());
        };
        if !goes_on() {
            return Ok(());
        }
        // Removing comes first, because it makes room for the rest.
        let dead = files.iter().filter(|file| file.verdict(last_id, is_thorough) == Verdict::Remove);
        let dead: std::collections::BTreeSet<u64> = dead.map(|dead| dead.file.number).collect();
        self.retire(|file| dead.contains(&file.number));
        files.retain(|file| file.verdict(last_id, is_thorough) == Verdict::Rewrite);
        self.remove_retired()?;
        for liveness in files.into_iter().take_while(|_| goes_on()) {
            self.rewrite(std::slice::from_ref(&liveness.file), |position| liveness.has(position))?;
            drop(liveness);
            self.remove_retired()?;
        }
        Ok(())
    }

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
        self.files().iter().filter(is_across).cloned().collect()
    }

    /// Neighbours in the order of ids, so that the ranges of files stay apart.
    fn files_to_merge(&self) -> Option<Vec<Arc<HistoryFile>>> {
        let is_small = |file: &Arc<HistoryFile>| {
            file.bytes < self.shared.options.file_bytes / SMALL_DIVISOR && !file.is_damaged()
        };
        let files = self.files();
        files.iter().filter(|file| is_small(file)).nth(MERGED_FILES - 1)?;
        let mut files = Vec::clone(&files);
        files.sort_by_key(|file| file.name.last);
        let run = files.split(|file| !is_small(file)).find(|run| run.len() >= MERGED_FILES)?;
        Some(run[..run.len().min(8 * MERGED_FILES)].to_vec())
    }

    /// A blob that is in several files is live in one: the newest that is intact and durable.
    fn mark(&self, mut marker: Marker, goes_on: &dyn Fn() -> bool) -> Option<Vec<Liveness>> {
        let new = |file: &Arc<HistoryFile>| Liveness {
            file: Arc::clone(file),
            is_live: Vec::new(),
            live_bytes: 0,
            all_bytes: 0,
            may_hide_blobs: false,
        };
        let mut files: Vec<Liveness> =
            self.files().iter().rev().filter(|file| !file.is_borrowed()).map(new).collect();
        files.sort_by_key(|liveness| liveness.file.is_damaged());
        while let Some(blobs) = marker.next_window(self) {
            goes_on().then_some(())?;
            let mut is_found = vec![false; blobs.len()];
            for Liveness { file, is_live, live_bytes, all_bytes, .. } in &mut files {
                self.list_in(file, &blobs, &mut is_found, |open, position, entry| {
                    is_live.resize(open.footer.entries.div_ceil(64), 0);
                    let (word, bit) = (&mut is_live[position / 64], 1 << (position % 64));
                    *live_bytes += if *word & bit == 0 { entry.blob_bytes.into() } else { 0 };
                    (*word, *all_bytes) = (*word | bit, open.footer.blob_bytes);
                    true
                });
            }
            let absent =
                || blobs.iter().zip(&is_found).filter(|(_, is_found)| !**is_found).map(|(blob, _)| blob.id);
            for liveness in files.iter_mut().filter(|liveness| liveness.file.is_damaged()) {
                liveness.may_hide_blobs |= absent().any(|id| liveness.file.name.covers(id));
            }
        }
        for Liveness { file, may_hide_blobs, .. } in &mut files {
            *may_hide_blobs |= marker
                .unreadable
                .iter()
                .any(|section| section.lowest <= file.name.last && file.name.first <= section.highest);
        }
        Some(files)
    }

    /// Replaces files by one with the entries at the positions that are live. If one of those cannot be read, they all stay.
    fn rewrite(
        self: &Arc<Self>,
        files: &[Arc<HistoryFile>],
        is_live: impl Fn(usize) -> bool,
    ) -> Result<(), StoreError> {
        if self.copy_entries(files, is_live)? {
            self.retire(|file| files.iter().any(|replaced| replaced.number == file.number));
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
