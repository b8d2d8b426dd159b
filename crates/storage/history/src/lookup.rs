//! Finds blobs in the cache and in a shard's files.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rivermark_store::StoreError;
use rivermark_types::BlobRef;

use crate::cache::Key;
use crate::file::{HistoryFile, OpenFile};
use crate::file_set::FileSet;
use crate::frame::Frame;
use crate::shard::ShardHistory;
use crate::table::{Page, TableEntry};

impl ShardHistory {
    /// Does not block.
    pub fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        let found = self.shared.cache.get(&Key::Blob(self.shard(), blob))?;
        self.shared.counters.cache_hits.fetch_add(1, Ordering::Relaxed);
        Some(found)
    }

    /// Does not block.
    pub fn cache(&self, blob: BlobRef, bytes: Bytes) {
        self.shared.cache.insert(Key::Blob(self.shard(), blob), bytes);
    }

    /// Caches the blobs of a frame that a peer has sent.
    pub fn cache_frame(&self, frame: &Frame) {
        frame.unpack().into_iter().flatten().for_each(|(blob, bytes)| self.cache(blob, bytes));
    }

    /// A blob from the cache or from a file; `None` if no file has an intact copy.
    pub fn read(&self, blob: BlobRef) -> Option<Bytes> {
        self.cached(blob).or_else(|| {
            self.read_frame(blob)?.into_iter().find(|(name, _)| *name == blob).map(|(_, bytes)| bytes)
        })
    }

    /// Reads and caches all blobs of the frame that has this one, since its neighbours are usually read next.
    pub fn read_frame(&self, blob: BlobRef) -> Option<Vec<(BlobRef, Bytes)>> {
        self.shared.counters.cache_misses.fetch_add(1, Ordering::Relaxed);
        let Some(blobs) = self.unpack_frame_with(blob) else {
            self.report_absent(blob);
            return None;
        };
        blobs.iter().for_each(|(blob, bytes)| self.cache(*blob, bytes.clone()));
        Some(blobs)
    }

    /// For passes over everything, which must not evict what clients use.
    pub(crate) fn read_past_cache(&self, blob: BlobRef) -> Option<Bytes> {
        let read = || self.unpack_frame_with(blob)?.into_iter().find(|(name, _)| *name == blob);
        self.shared.cache.peek(&Key::Blob(self.shard(), blob)).or_else(|| read().map(|(_, bytes)| bytes))
    }

    /// An intact frame that has the blob, as it lies in its file. Failing that, the cache may have the last copy.
    pub fn frame_with(&self, blob: BlobRef) -> Option<Frame> {
        self.find_map(blob, |open, entry| open.raw.frame(&[entry])).or_else(|| self.salvaged_frame_with(blob))
    }

    /// Whether a file that is not known to be damaged lists the blob.
    pub fn contains(&self, blob: BlobRef) -> bool {
        let files = self.files();
        let mut intact = files.overlapping(blob.id, blob.id).into_iter().filter(|file| !file.is_damaged());
        intact
            .any(|file| self.guarded(file, || self.entry(&*self.open(file)?, file, blob)).flatten().is_some())
    }

    /// Those of the blobs, which must be sorted, of which no file has an intact copy. Only files that are known to be damaged
    /// are read for that, besides tables.
    pub fn missing_of(&self, mut blobs: Vec<BlobRef>) -> Vec<BlobRef> {
        let mut is_found = vec![false; blobs.len()];
        for file in covering(&self.files(), &blobs) {
            self.list_in(file, &blobs, &mut is_found, |open, _, entry| {
                !file.is_damaged() || self.guarded(file, || open.raw.frame(&[entry])).is_some()
            });
        }
        let mut is_found = is_found.into_iter();
        blobs.retain(|_| is_found.next() == Some(false));
        blobs
    }

    /// Looks up those of the sorted blobs that are not found yet in the table of one file. `accept` gets the position and the
    /// entry of each that is listed, and says whether it counts as found.
    pub(crate) fn list_in(
        &self,
        file: &HistoryFile,
        blobs: &[BlobRef],
        is_found: &mut [bool],
        mut accept: impl FnMut(&OpenFile, usize, TableEntry) -> bool,
    ) {
        let start = blobs.partition_point(|blob| blob.id < file.name.first);
        let end = blobs.partition_point(|blob| blob.id <= file.name.last).max(start);
        let mut wanted = blobs[start..end]
            .iter()
            .zip(&mut is_found[start..end])
            .filter(|(_, is_found)| !**is_found)
            .peekable();
        let Some(open) = wanted.peek().and_then(|_| self.guarded(file, || self.open(file))) else { return };
        let mut last: Option<(usize, Option<Page>)> = None;
        for (blob, is_found) in wanted {
            let Some(number) = open.footer.page_of(*blob) else { continue };
            last.take_if(|(last, _)| *last != number);
            let (_, page) = last.get_or_insert_with(|| (number, self.guarded(file, || open.page(number))));
            let found = page.as_ref().and_then(|page| page.find(*blob));
            *is_found = found.is_some_and(|(position, entry)| accept(&open, position, entry));
        }
    }

    fn unpack_frame_with(&self, blob: BlobRef) -> Option<Vec<(BlobRef, Bytes)>> {
        self.find_map(blob, |open, entry| {
            let frame = if self.shared.options.skips_names {
                open.raw.frame_at(&entry)
            } else {
                open.raw.frame(&[entry])
            }?;
            let mut blobs =
                frame.unpack().ok_or_else(|| open.raw.corruption(&entry, "the frame cannot be unpacked"))?;
            if blobs.iter().all(|(name, _)| *name != blob) {
                blobs.iter_mut().take(1).for_each(|(name, _)| *name = blob);
            }
            Ok(blobs)
        })
        .or_else(|| self.unlisted_frame_with(blob)?.unpack())
    }

    /// Tries each file that lists the blob, newest first, so that a repair takes effect at once.
    fn find_map<T>(
        &self,
        blob: BlobRef,
        read: impl Fn(&OpenFile, TableEntry) -> Result<T, StoreError>,
    ) -> Option<T> {
        let read_in = |file: &Arc<HistoryFile>| {
            let read = || {
                let open = self.open(file)?;
                self.entry(&open, file, blob)?.map(|entry| read(&open, entry)).transpose()
            };
            self.guarded(file, read).flatten()
        };
        // Not a pin: while the disk is read, a change of the set would have to copy it.
        let candidates =
            |files: &FileSet| Vec::from_iter(files.overlapping(blob.id, blob.id).into_iter().cloned());
        let current = candidates(&self.files.read());
        current.iter().find_map(read_in).or_else(|| {
            let retired = candidates(&self.retired.lock());
            retired.iter().find_map(read_in)
        })
    }

    pub(crate) fn entry(
        &self,
        open: &OpenFile,
        file: &HistoryFile,
        blob: BlobRef,
    ) -> Result<Option<TableEntry>, StoreError> {
        let Some(number) = open.footer.page_of(blob) else { return Ok(None) };
        let key = Key::Page(file.number, number);
        let page = match self.shared.cache.get(&key) {
            Some(bytes) => Page { number, bytes },
            None => open.page(number).inspect(|page| self.shared.cache.insert(key, page.bytes.clone()))?,
        };
        Ok(page.find(blob).map(|(_, entry)| entry))
    }
}

/// The files that may have some of these sorted blobs, newest first.
pub(crate) fn covering<'a>(files: &'a FileSet, blobs: &[BlobRef]) -> Vec<&'a Arc<HistoryFile>> {
    blobs
        .first()
        .zip(blobs.last())
        .map_or_else(Vec::new, |(first, last)| files.overlapping(first.id, last.id))
}
