//! The history files of one shard, and the lookup of blobs in them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rivermark_fs::{File, IncrementalSync, SpaceBudget};
use rivermark_store::{StorageError, StoreError};
use rivermark_types::{BlobId, BlobRef, Roots, ShardId};

use crate::amendments::{self, Amendment};
use crate::cache::Key;
use crate::file::{FileKey, FileName, HistoryFile, OpenFile, RawFile, TEMPORARY_EXTENSION, by_frame};
use crate::file_set::FileSet;
use crate::frame::{self, Frame, FrameBuilder, HEADER_BYTES};
use crate::inventory::Inventory;
use crate::mark::{BlocksOf, Marker};
use crate::replay_copies::{CopyFile, RecentCopies, ReplayCopies};
use crate::shared::Shared;
use crate::table::{Page, TableEntry};
use crate::writer::{HistoryWriter, create_directory, create_temporary};
use crate::{losses, words};

/// How many blobs that are in no file are remembered, so that each counts as damage only once.
const ABSENT_REMEMBERED_MAX: usize = 1024;
/// A file is small if it has less than this share of the full size.
const SMALL_DIVISOR: u64 = 16;
/// This many small files are merged.
const MERGED_FILES: usize = 8;
const MERGED_FILES_MAX: usize = 8 * MERGED_FILES;
/// Also how much a copy loses around a sector that cannot be read.
const COPY_BYTES: usize = 64 * 1024;
/// Bounds the memory if many files are damaged. Repairs and backups go through them in order.
const SCANS_KEPT_MAX: usize = 4;
/// Holds the sequence of the file that was verified last. It is not synced: losing it only repeats some reads.
const POSITION_FILE: &str = "scrubbed";
const EXTENSION: &str = "replay";
/// Consecutive log entries mostly read the same blobs. A copy that is made twice only costs space.
const RECENT_MAX: usize = 4096;

pub(crate) type Files = Arc<FileSet>;

pub struct ShardHistory {
    pub(crate) shared: Arc<Shared>,
    shard: ShardId,
    pub(crate) directory: PathBuf,
    pub(crate) last_sequence: AtomicU64,
    pub(crate) files: RwLock<Files>,
    /// Files that only a [`Pin`] may still need.
    pub(crate) retired: Mutex<FileSet>,
    /// These three have the keys of some files, and perhaps of some that are gone.
    damaged: Mutex<BTreeSet<FileKey>>,
    pub(crate) borrowed: Mutex<BTreeSet<FileKey>>,
    /// The files that may be in a run of small files.
    pub(crate) mergeable: Mutex<BTreeSet<FileKey>>,
    pub(crate) amendments: Mutex<Vec<Amendment>>,
    pub(crate) replay_copies: Mutex<ReplayCopies>,
    pub(crate) recent_copies: Mutex<RecentCopies>,
    pub(crate) replay_copy_bytes: AtomicU64,
    /// Locked while borrowed files are being linked.
    pub(crate) linking: Mutex<()>,
    absent: Mutex<BTreeSet<BlobRef>>,
    /// See [`Self::suspicions`].
    pub(crate) suspicions: AtomicU64,
    pub(crate) cleared: AtomicU64,
    /// The latest suspicion that comes from damage, and not from an outdated inventory.
    last_damage: AtomicU64,
    pub(crate) inventory: Mutex<Inventory>,
    /// The sorted tables that were last rebuilt by a scan, with the number of their file.
    pub(crate) scans: Mutex<VecDeque<(u64, Vec<TableEntry>)>>,
}

/// Keeps the files that a shard had when it was made, and so every blob that was cold then.
#[derive(Clone, Debug)]
pub struct Pin(pub(crate) Files);

impl ShardHistory {
    pub(crate) fn new(shared: Arc<Shared>, shard: ShardId, directory: PathBuf) -> Self {
        let inventory = Mutex::new(Inventory::new(&directory));
        Self {
            shared,
            shard,
            directory,
            last_sequence: Default::default(),
            files: Default::default(),
            retired: Default::default(),
            damaged: Mutex::default(),
            borrowed: Mutex::default(),
            mergeable: Mutex::default(),
            amendments: Mutex::default(),
            replay_copies: Mutex::default(),
            recent_copies: Mutex::default(),
            replay_copy_bytes: AtomicU64::default(),
            linking: Mutex::default(),
            absent: Default::default(),
            suspicions: Default::default(),
            cleared: Default::default(),
            last_damage: AtomicU64::default(),
            inventory,
            scans: Default::default(),
        }
    }

    pub(crate) fn scan(&self) -> Result<(), StorageError> {
        let fs = &self.shared.fs;
        let mut found = Vec::new();
        let listed = fs.list(&self.directory).map_err(StorageError::at("list", &self.directory))?;
        let damaged = losses::read(&**fs, &self.directory, &listed);
        *self.amendments.lock() = amendments::read(&**fs, &self.directory, &listed);
        self.adopt_replay_copies(&listed);
        for path in listed {
            if path.extension().is_some_and(|extension| extension == TEMPORARY_EXTENSION) {
                fs.remove(&path).map_err(StorageError::at("remove", &path))?;
            } else if let Some(name) = FileName::parse(&path) {
                // A file that cannot be opened is found damaged when it is first read.
                let bytes = fs.open(&path).and_then(|file| file.length()).unwrap_or(0);
                self.last_sequence.fetch_max(name.sequence, Ordering::Relaxed);
                found.push(Arc::new(self.describe(name, path, bytes)));
            }
        }
        if !found.is_empty() {
            // An earlier process may have died before their names were durable, and they will not be written again.
            fs.sync_directory(&self.directory)
                .map_err(StorageError::at("sync directory", &self.directory))?;
        }
        for file in &found {
            self.inventory.lock().add(file);
        }
        self.inventory.lock().compare(&**fs);
        if let Some(damaged) = damaged {
            let is_damaged = |file: &&Arc<HistoryFile>| damaged.contains(&file.name.sequence);
            for file in found.iter().filter(is_damaged) {
                file.is_damaged.store(true, Ordering::Relaxed);
            }
            self.note_damage();
            self.inventory.lock().has_losses = true;
        }
        self.insert(found);
        Ok(())
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Does not block.
    pub fn pin(&self) -> Pin {
        Pin(self.files())
    }

    /// The number of files on the disk, and their size. Does not block.
    pub fn usage(&self) -> (u64, u64) {
        let files = self.files();
        let retired = self.retired.lock();
        ((files.len() + retired.len()) as u64, files.bytes() + retired.bytes())
    }

    /// Does not block.
    pub fn has_damaged_files(&self) -> bool {
        !self.damaged_files().is_empty()
    }

    pub(crate) fn damaged_files(&self) -> Vec<Arc<HistoryFile>> {
        let files = self.files.read();
        let mut damaged = self.damaged.lock();
        damaged.retain(|key| files.get(key).is_some());
        damaged.iter().filter_map(|key| files.get(key).cloned()).collect()
    }

    /// The highest id in any file. Does not block.
    pub fn last_id(&self) -> BlobId {
        self.files().iter().next_back().map(|file| file.name.last).unwrap_or_default()
    }

    /// Counts a blob that the shard should have as damage, unless a damaged file explains its absence.
    pub fn report_absent(&self, blob: BlobRef) {
        let mut absent = self.absent.lock();
        let is_explained = self.files().overlapping(blob.id, blob.id).iter().any(|file| file.is_damaged());
        if !is_explained && absent.len() < ABSENT_REMEMBERED_MAX && absent.insert(blob) {
            self.note_damage();
            self.shared.counters.damage_found.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Increases whenever there is a new reason to think that a blob is damaged or missing. Does not block.
    pub fn suspicions(&self) -> u64 {
        self.suspicions.load(Ordering::Relaxed)
    }

    /// Whether blobs may be damaged or missing. Does not block.
    pub fn is_suspect(&self) -> bool {
        self.suspicions() > self.cleared.load(Ordering::Relaxed)
    }

    /// Whether blobs are known to be damaged or missing. Does not block.
    pub fn needs_repair(&self) -> bool {
        self.last_damage.load(Ordering::Relaxed) > self.cleared.load(Ordering::Relaxed)
    }

    fn note_damage(&self) {
        self.last_damage.fetch_max(self.suspicions.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    pub(crate) fn save_inventory(&self) -> Result<(), StorageError> {
        // The next start must look for whatever this one has not found yet.
        self.inventory.lock().save(&*self.shared.fs, !self.is_suspect())
    }

    /// Removes the retired files that no pin keeps.
    ///
    /// # Errors
    /// A file cannot be removed. The next start finds it again.
    pub fn remove_retired(&self) -> Result<(), StorageError> {
        let unused: Vec<_> = {
            let mut retired = self.retired.lock();
            let keys: Vec<_> =
                retired.iter().filter(|file| Arc::strong_count(file) == 1).map(|file| file.key()).collect();
            keys.iter().filter_map(|key| retired.remove(key)).collect()
        };
        for file in unused.iter().filter(|file| !file.is_borrowed()) {
            self.inventory.lock().remove(file);
        }
        for file in &unused {
            // An open file would keep its space.
            self.shared.open_files.remove(&file.number);
            match self.shared.fs.remove(&file.path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(StorageError::at("remove", &file.path)(error));
                }
                _ => self.shared.counters.collected_bytes.fetch_add(file.bytes, Ordering::Relaxed),
            };
        }
        if unused.is_empty() { Ok(()) } else { self.save_inventory() }
    }

    /// Keeps a power failure from bringing removed files back.
    ///
    /// # Errors
    /// The directory cannot be synced.
    pub fn sync_removals(&self) -> Result<(), StorageError> {
        match self.shared.fs.sync_directory(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            synced => synced.map_err(StorageError::at("sync directory", &self.directory)),
        }
    }

    /// Whether [`Self::remove_retired`] would remove anything. Does not block.
    pub fn has_removable_files(&self) -> bool {
        self.retired.lock().iter().any(|file| Arc::strong_count(file) == 1)
    }

    /// The size of the retired files that one of these pins keeps. Does not block.
    pub fn retired_bytes_in(&self, pins: &[&Pin]) -> u64 {
        let retired = self.retired.lock();
        let pinned = retired.iter().filter(|file| pins.iter().any(|pin| pin.0.get(&file.key()).is_some()));
        pinned.map(|file| file.bytes).sum()
    }

    /// Does not block.
    pub fn has_retired_files(&self) -> bool {
        !self.retired.lock().is_empty()
    }

    /// Retires the files whose ids are all above this one. Does not block.
    pub fn retire_above(&self, id: BlobId) {
        let above = |file: &Arc<HistoryFile>| (file.name.first > id).then(|| file.key());
        let keys: Vec<_> = self.files().range((id, 0)..).filter_map(above).collect();
        self.retire(keys);
    }

    pub(crate) fn retire(&self, keys: impl IntoIterator<Item = FileKey>) {
        let mut files = self.files.write();
        for key in keys {
            if let Some(file) = Arc::make_mut(&mut files).remove(&key) {
                self.retired.lock().insert(file);
            }
            // The small files on either side may have become neighbours.
            self.mergeable.lock().extend(files.range(key..).next().map(|next| next.key()));
        }
    }

    pub(crate) fn files(&self) -> Files {
        Arc::clone(&self.files.read())
    }

    /// Adds a file that is durable under its name.
    pub(crate) fn add(&self, name: FileName, path: PathBuf, bytes: u64) {
        let file = Arc::new(self.describe(name, path, bytes));
        self.inventory.lock().add(&file);
        self.insert([file]);
        self.absent.lock().retain(|blob| !name.covers(blob.id));
    }

    pub(crate) fn insert(&self, added: impl IntoIterator<Item = Arc<HistoryFile>>) {
        let mut files = self.files.write();
        for file in added {
            if file.is_damaged() {
                self.damaged.lock().extend([file.key()]);
            }
            if file.is_borrowed() {
                self.borrowed.lock().extend([file.key()]);
            }
            if self.is_small(&file) {
                self.mergeable.lock().extend([file.key()]);
            }
            Arc::make_mut(&mut files).insert(file);
        }
    }

    pub(crate) fn open(&self, file: &HistoryFile) -> Result<Arc<OpenFile>, StoreError> {
        let open = || file.with_path(|path| OpenFile::open(&*self.shared.fs, path)).map(Arc::new);
        self.shared.open_files.get_or_insert_with(&file.number, open)
    }

    /// Any failure to read a file counts as damage, because a peer's copy repairs them all. A shortage of file descriptors is no
    /// failure: the file system waits until it is over.
    pub(crate) fn guarded<T>(
        &self,
        file: &HistoryFile,
        read: impl FnOnce() -> Result<T, StoreError>,
    ) -> Option<T> {
        let report = |error: &StoreError| {
            if !file.is_damaged.swap(true, Ordering::Relaxed) {
                self.damaged.lock().insert(file.key());
                self.note_damage();
                self.shared.counters.damage_found.fetch_add(1, Ordering::Relaxed);
                tracing::error!(shard = %self.shard, %error, "a history file is damaged; it will be repaired from other replicas");
            }
            // The name may lead elsewhere by now, or nowhere.
            self.shared.open_files.remove(&file.number);
        };
        read().inspect_err(report).ok()
    }

    pub(crate) fn describe(&self, name: FileName, path: PathBuf, bytes: u64) -> HistoryFile {
        let number = self.shared.last_file_number.fetch_add(1, Ordering::Relaxed);
        let space = self.shared.usage.add(bytes).into();
        HistoryFile {
            name,
            number,
            path,
            bytes,
            lender: Default::default(),
            space,
            is_damaged: Default::default(),
        }
    }
}

/// Finds blobs in the cache and in a shard's files.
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
        for (blob, bytes) in frame.unpack().into_iter().flatten() {
            self.cache(blob, bytes);
        }
    }

    /// Evicts the table of a file that is being retired, and its blobs except those at the positions that are live. Otherwise a
    /// node whose streams are trimmed would fill its whole cache with dead blobs.
    ///
    /// A table that cannot be read is no damage, because the file is no longer needed.
    pub(crate) fn evict(&self, file: &HistoryFile, is_live: impl Fn(usize) -> bool) {
        let Ok(open) = self.open(file) else { return };
        for number in 0..open.footer.pages() {
            self.shared.cache.remove(&Key::Page(file.number, number));
            let Ok(page) = open.page(number) else { continue };
            for (_, entry) in page.entries().filter(|(position, _)| !is_live(*position)) {
                self.shared.cache.remove(&Key::Blob(self.shard, entry.blob));
            }
        }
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
        for (blob, bytes) in &blobs {
            self.cache(*blob, bytes.clone());
        }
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

    /// The ones of the blobs, which must be sorted, of which no file has an intact copy. Only files that are known to be damaged
    /// are read for that, besides tables.
    pub fn missing_of(&self, mut blobs: Vec<BlobRef>) -> Vec<BlobRef> {
        debug_assert!(blobs.is_sorted_by_key(|blob| blob.id));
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
        debug_assert!(blobs.is_sorted_by_key(|blob| blob.id));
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
                for (name, _) in blobs.iter_mut().take(1) {
                    *name = blob;
                }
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
            None => {
                let page = open.page(number)?;
                self.shared.cache.insert(key, page.bytes.clone());
                page
            }
        };
        Ok(page.find(blob).map(|(_, entry)| entry))
    }
}

/// Replaces files by others: without their dead blobs, merged, or split. A new file is durable before those that it replaces are
/// retired.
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
        let files = self.files.read();
        let mut mergeable = self.mergeable.lock();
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
        if self.copy_entries(files, &is_live)? {
            self.retire(files.iter().map(|file| file.key()));
            for file in files {
                self.evict(file, &is_live);
            }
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
            for page in pages {
                entries.extend(page.entries().filter(|(at, _)| is_live(*at)).map(|(_, entry)| entry));
            }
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
                for (at, (blob, bytes)) in blobs.iter().enumerate() {
                    writer.push(*blob, bytes, at > 0)?;
                }
            }
        }
        writer.finish().map(|()| true)
    }
}

/// Takes over the files of another shard on this node, from which slots or a stream move to this one.
///
/// Borrowing does no I/O: the files are read under the lender's names, and the lender cannot remove them. Linking then gives them
/// durable names of this shard. From there on, each shard collects its own garbage and removes its own names.
impl ShardHistory {
    /// Pins only the files that have these blobs. `None` unless each is in a file that is not known to be damaged.
    pub fn pin_blobs(&self, roots: Roots, blocks_of: BlocksOf) -> Option<Pin> {
        let files = self.files();
        let mut needed = FileSet::default();
        let mut marker = Marker::new(roots, BlobId::default(), blocks_of);
        while let Some(blobs) = marker.next_window(self) {
            let mut is_found = vec![false; blobs.len()];
            for file in covering(&files, &blobs).into_iter().filter(|file| !file.is_damaged()) {
                self.list_in(file, &blobs, &mut is_found, |_, _, _| {
                    if needed.get(&file.key()).is_none() {
                        needed.insert(Arc::clone(file));
                    }
                    true
                });
            }
            if !is_found.iter().all(|is_found| *is_found) {
                return None;
            }
        }
        marker.unreadable_sections().next().is_none().then(|| Pin(Arc::new(needed)))
    }

    /// Whether the file system can give a file a second name. Otherwise borrowed files are copied.
    pub fn can_link(&self) -> bool {
        let Ok((_, path, _)) = create_temporary(self) else { return false };
        let fs = &self.shared.fs;
        let link = path.with_extension(format!("link.{TEMPORARY_EXTENSION}"));
        let is_linked = fs.link(&path, &link).is_ok();
        // Otherwise the next start removes them.
        let _ = (fs.remove(&link), fs.remove(&path));
        is_linked
    }

    /// Adds the files that another shard had when it was pinned. Does not block.
    pub fn borrow(&self, lent: &Pin) {
        let borrow = |lender: &Arc<HistoryFile>| {
            let sequence = self.last_sequence.fetch_add(1, Ordering::Relaxed) + 1;
            let name = FileName { sequence, ..lender.name };
            Arc::new(HistoryFile {
                lender: Some(Arc::clone(lender)).into(),
                space: Arc::clone(&lender.space.lock()).into(),
                is_damaged: lender.is_damaged().into(),
                ..self.describe(name, self.directory.join(name.to_string()), lender.bytes)
            })
        };
        let mut lent: Vec<_> = lent.0.iter().collect();
        lent.sort_unstable_by_key(|file| file.name.sequence);
        self.insert(lent.into_iter().map(borrow));
    }

    /// Does not block.
    pub fn has_borrowed_files(&self) -> bool {
        !self.borrowed_files().is_empty()
    }

    fn borrowed_files(&self) -> Vec<Arc<HistoryFile>> {
        let files = self.files.read();
        let mut borrowed = self.borrowed.lock();
        borrowed.retain(|key| files.get(key).is_some_and(|file| file.is_borrowed()));
        borrowed.iter().filter_map(|key| files.get(key).cloned()).collect()
    }

    /// Returns once the borrowed files are durable in this shard's directory: as hard links, or as copies where the file system
    /// has none. A file that is gone counts as damaged.
    ///
    /// # Errors
    /// The directory cannot be written, or `goes_on` has returned false. The files stay borrowed.
    pub fn link_borrowed(&self, goes_on: &dyn Fn() -> bool) -> io::Result<()> {
        let _linking = self.linking.lock();
        let borrowed = self.borrowed_files();
        if borrowed.is_empty() {
            return Ok(());
        }
        let fs = &self.shared.fs;
        let failed = StoreError::from;
        create_directory(self).map_err(failed)?;
        for file in &borrowed {
            goes_on().then_some(()).ok_or(ErrorKind::Interrupted)?;
            // An earlier attempt may have got this far.
            if fs.open(&file.path).is_err() && file.with_path(|path| fs.link(path, &file.path)).is_err() {
                self.copy(file)?;
            }
        }
        let synced = fs.sync_directory(&self.directory);
        synced.map_err(StorageError::at("sync directory", &self.directory)).map_err(failed)?;
        for file in &borrowed {
            *file.lender.write() = None;
            self.inventory.lock().add(file);
            // An open file would keep the space of the original of a copy.
            self.shared.open_files.remove(&file.number);
        }
        Ok(self.save_inventory().map_err(failed)?)
    }

    fn copy(&self, file: &HistoryFile) -> Result<(), StoreError> {
        let fs = &self.shared.fs;
        let temporary = self.directory.join(format!("{}.{TEMPORARY_EXTENSION}", file.name.sequence));
        let copied = self.write_copy(file, &temporary);
        if copied.is_err() {
            // Otherwise the next start removes it.
            let _ = fs.remove(&temporary);
        }
        copied
    }

    /// Damage is copied too, because the other frames may be the last of their kind.
    fn write_copy(&self, file: &HistoryFile, temporary: &Path) -> Result<(), StoreError> {
        let fs = &*self.shared.fs;
        let open = |path: &Path| Ok(fs.open(path).map_err(StorageError::at("open", path))?);
        let Some(original) = self.guarded(file, || file.with_path(open)) else { return Ok(()) };
        let copy = fs.create(temporary).map_err(StorageError::at("create", temporary))?;
        SpaceBudget::for_history(fs, temporary)
            .spend(file.bytes)
            .map_err(StorageError::at("write", temporary))?;
        let mut syncer = IncrementalSync::default();
        for offset in (0..file.bytes).step_by(COPY_BYTES) {
            let mut bytes = vec![0; (file.bytes - offset).min(COPY_BYTES as u64) as usize];
            self.guarded(file, || {
                Ok(original
                    .read_exact_at(&mut bytes, offset)
                    .map_err(StorageError::at("read", &file.path))?)
            });
            copy.write_all_at(&bytes, offset)
                .and_then(|()| syncer.record_write(&*copy, bytes.len() as u64))
                .map_err(StorageError::at("write", temporary))?;
        }
        copy.sync_data().map_err(StorageError::at("sync", temporary))?;
        let verify = |opened: Result<OpenFile, StoreError>| opened?.verify(&mut |_| true);
        if let Err(error) = verify(OpenFile::open_uncached(fs, temporary)) {
            self.guarded(file, || verify(file.with_path(|path| OpenFile::open_uncached(fs, path))));
            if !file.is_damaged() {
                return Err(error);
            }
        }
        fs.rename(temporary, &file.path).map_err(StorageError::at("rename", &file.path))?;
        *file.space.lock() = self.shared.usage.add(file.bytes);
        self.shared.counters.written_bytes.fetch_add(file.bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// Finds blobs that no table leads to: in the cache, among the replay copies, or by reading a file whose table or footer is damaged
/// from the beginning.
impl ShardHistory {
    /// Copies those of the blobs that no table leads to to a new file, and returns the others.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn salvage(self: &Arc<Self>, blobs: Vec<BlobRef>) -> Result<BTreeSet<BlobRef>, StoreError> {
        let mut writer = HistoryWriter::new(Arc::clone(self));
        let mut missing = BTreeSet::from_iter(blobs.iter().copied());
        for blob in blobs {
            if missing.contains(&blob)
                && let Some(frame) = self.salvaged_frame_with(blob)
            {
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
        // The lock is held during the scan, so that concurrent readers do not each make one.
        let mut scans = self.scans.lock();
        if scans.iter().all(|(scanned, _)| *scanned != number) {
            scans.truncate(SCANS_KEPT_MAX - 1);
            scans.push_front((number, file.scan()));
        }
        let (_, entries) = scans.iter().find(|(scanned, _)| *scanned == number)?;
        entries.binary_search_by_key(&blob, |entry| entry.blob).ok().map(|at| entries[at])
    }
}

/// Looks for damage to a shard's files. The scrub rereads them from the disk. A pass over a terabyte takes longer than some nodes run, so its position is saved.
impl ShardHistory {
    /// Records that every blob has an intact copy, by a check that began at this count of [`Self::suspicions`].
    ///
    /// # Errors
    /// The inventory cannot be written.
    pub fn clear_suspicions(&self, upto: u64) -> Result<(), StorageError> {
        if self.cleared.fetch_max(upto, Ordering::Relaxed) < upto { self.save_inventory() } else { Ok(()) }
    }

    /// Records whether blobs are damaged on every replica. If so, the next start knows which files are damaged.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn record_losses(&self, has_losses: bool) -> Result<(), StorageError> {
        let damaged = || self.damaged_files().iter().map(|file| file.name.sequence).collect();
        losses::write(&*self.shared.fs, &self.directory, has_losses.then(damaged))
            .map_err(StorageError::at("record damage in", &self.directory))?;
        self.inventory.lock().has_losses = has_losses;
        Ok(())
    }

    /// See [`Self::record_losses`]. Does not block.
    pub fn has_losses(&self) -> bool {
        self.inventory.lock().has_losses
    }

    /// Does not block.
    pub fn amendments(&self) -> Vec<Amendment> {
        self.amendments.lock().clone()
    }

    /// Returns once it is durable. No other change of the amendments may run at the same time.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn record_amendment(&self, amendment: Amendment) -> Result<(), StorageError> {
        self.replace_amendments([self.amendments(), vec![amendment]].concat())
    }

    /// For a replica whose snapshot covers them all.
    ///
    /// # Errors
    /// The record cannot be removed.
    pub fn forget_amendments(&self) -> Result<(), StorageError> {
        self.replace_amendments(Vec::new())
    }

    fn replace_amendments(&self, all: Vec<Amendment>) -> Result<(), StorageError> {
        amendments::write(&*self.shared.fs, &self.directory, &all)
            .map_err(StorageError::at("record an amendment in", &self.directory))?;
        *self.amendments.lock() = all;
        Ok(())
    }

    /// For a replica that starts with cold blobs: raises a suspicion unless the files were those that it had left. Does not block.
    pub fn check_inventory(&self) {
        if !self.inventory.lock().has_matched {
            tracing::warn!(target: "rivermark_history::scrub", shard = %self.shard(), "the history files are not those that the node had left; checking for missing entries");
            self.suspicions.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Marks the files that are no longer in the directory as damaged.
    pub fn check_names(&self) {
        let files: Vec<_> = self.files().iter().filter(|file| !file.is_borrowed()).cloned().collect();
        let listed = match self.shared.fs.list(&self.directory) {
            Err(error) if error.kind() != ErrorKind::NotFound => return,
            listed => listed.unwrap_or_default(),
        };
        for file in files.iter().filter(|file| listed.binary_search(&file.path).is_err()) {
            self.guarded(file, || {
                Err::<(), _>(StorageError::at("find", &file.path)(ErrorKind::NotFound.into()).into())
            });
        }
    }

    /// Verifies the files that the current pass has not reached, and marks those that are damaged. `progress` gets the size of
    /// each read, and returns false to interrupt the pass.
    pub fn scrub(&self, progress: &mut dyn FnMut(u64) -> bool) {
        let fs = &*self.shared.fs;
        let position_path = self.directory.join(POSITION_FILE);
        let position = words::read(fs, &position_path).unwrap_or_default().first().copied().unwrap_or(0);
        let save_position = |sequence| drop(words::write(fs, &position_path, &[sequence]));
        if self.verify_after(position, progress, save_position) {
            let _ = fs.remove(&position_path);
        }
    }

    /// Like [`Self::scrub`], for every file, however far the current pass is.
    pub fn verify_all(&self, progress: &mut dyn FnMut(u64) -> bool) {
        self.verify_after(0, progress, drop);
    }

    /// Returns false if it was interrupted.
    fn verify_after(
        &self,
        position: u64,
        progress: &mut dyn FnMut(u64) -> bool,
        on_verified: impl Fn(u64),
    ) -> bool {
        let fs = &*self.shared.fs;
        // Later files are verified when they are written. The pass holds only keys, so that it keeps no file from being removed.
        let mut unverified: Vec<_> =
            self.files().iter().map(|file| (file.name.sequence, file.key())).collect();
        unverified.retain(|(sequence, _)| *sequence > position);
        unverified.sort_unstable();
        for file in unverified.iter().filter_map(|(_, key)| self.files().get(key).map(Arc::clone)) {
            let mut goes_on = true;
            let mut read = |bytes| {
                goes_on = progress(bytes);
                goes_on
            };
            self.guarded(&file, || {
                file.with_path(|path| OpenFile::open_uncached(fs, path))?.verify(&mut read)
            });
            if !goes_on {
                return false;
            }
            on_verified(file.name.sequence);
        }
        true
    }
}

impl ShardHistory {
    pub(crate) fn adopt_replay_copies(&self, listed: &[PathBuf]) {
        for path in listed.iter().filter(|path| path.extension().is_some_and(|it| it == EXTENSION)) {
            let Some(sequence) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()) else {
                continue;
            };
            let bytes = self.shared.fs.open(path).and_then(|file| file.length()).unwrap_or(0);
            let mut file = self.describe_copies(path.clone());
            self.count_copies(&mut file, bytes);
            self.replay_copies.lock().0.insert(sequence, file);
        }
    }

    /// Says how far the log went when the replica started, and so how long the copies of an earlier process are needed.
    pub fn keep_replay_copies_until(&self, last_index: u64) {
        for file in self.replay_copies.lock().0.values_mut() {
            file.last_index.get_or_insert(last_index);
        }
    }

    /// Must be called when a snapshot begins. Later copies go to a file that will outlast it. Does not block.
    pub fn rotate_replay_copies(&self) {
        let mut recent = self.recent_copies.lock();
        recent.generation += 1;
        recent.blobs.clear();
    }

    /// Whether a blob has no recent copy. The caller must then make one. Does not block.
    pub fn claim_replay_copy(&self, blob: BlobRef) -> bool {
        let mut recent = self.recent_copies.lock();
        if recent.blobs.len() >= RECENT_MAX {
            recent.blobs.clear();
        }
        recent.blobs.insert(blob)
    }

    /// Copies blobs that the log entry at `index` has read.
    ///
    /// # Errors
    /// The file cannot be written, or would take the last of the disk.
    pub fn copy_for_replay(&self, index: u64, blobs: &[(BlobRef, Bytes)]) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        for (blob, content) in blobs {
            bytes.extend_from_slice(FrameBuilder::stored(*blob, content).bytes());
        }
        let fs = &*self.shared.fs;
        let generation = self.recent_copies.lock().generation;
        let mut copies = self.replay_copies.lock();
        let is_open = |file: &CopyFile| file.open.as_ref().is_some_and(|(follows, _)| *follows == generation);
        if !copies.0.values().next_back().is_some_and(is_open) {
            let sequence = copies.0.keys().next_back().map_or(1, |last| last + 1);
            let path = self.directory.join(format!("{sequence}.{EXTENSION}"));
            let created = fs.create_directory(&self.directory).and_then(|()| fs.create(&path));
            created.map_err(StorageError::at("create", &path))?;
            let open = Some((generation, SpaceBudget::for_history(fs, &path)));
            copies
                .0
                .insert(sequence, CopyFile { open, last_index: Some(index), ..self.describe_copies(path) });
        }
        let file = copies.0.values_mut().next_back().expect("there is an open one");
        let offset = file.space.bytes();
        let length = bytes.len() as u64;
        let budget = file.open.as_mut().map_or(Ok(()), |(_, budget)| budget.spend(length));
        let written = budget.and_then(|()| fs.open(&file.path)?.write_all_at(&bytes, offset));
        written.map_err(StorageError::at("write", &file.path))?;
        file.last_index = Some(index);
        file.offsets = None;
        self.count_copies(file, length);
        Ok(())
    }

    /// Removes the copies that no replay from a durable snapshot at `covered` needs.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove_replay_copies(&self, covered: u64) -> Result<(), StorageError> {
        let mut copies = self.replay_copies.lock();
        let is_covered = |_: &u64, file: &mut CopyFile| file.last_index.unwrap_or(u64::MAX) <= covered;
        copies.0.extract_if(.., is_covered).try_for_each(|(_, file)| {
            self.replay_copy_bytes.fetch_sub(file.space.bytes(), Ordering::Relaxed);
            match self.shared.fs.remove(&file.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.map_err(StorageError::at("remove", &file.path)),
            }
        })
    }

    /// Does not block.
    pub fn replay_copy_bytes(&self) -> u64 {
        self.replay_copy_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn copied_frame_with(&self, blob: BlobRef) -> Option<Frame> {
        self.replay_copies.lock().0.values_mut().find_map(|copies| {
            let file = self.shared.fs.open(&copies.path).ok()?;
            let offset = *copies.offsets.get_or_insert_with(|| list_frames(&*file)).get(&blob)?;
            Frame::verify(read_frame(&*file, offset).ok()?)
        })
    }

    fn describe_copies(&self, path: PathBuf) -> CopyFile {
        CopyFile {
            path,
            space: self.shared.usage.add_auxiliary(),
            last_index: None,
            open: None,
            offsets: None,
        }
    }

    fn count_copies(&self, file: &mut CopyFile, bytes: u64) {
        file.space.grow(bytes);
        self.replay_copy_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The files that may have some of these sorted blobs, newest first.
pub(crate) fn covering<'a>(files: &'a FileSet, blobs: &[BlobRef]) -> Vec<&'a Arc<HistoryFile>> {
    debug_assert!(blobs.is_sorted_by_key(|blob| blob.id));
    blobs
        .first()
        .zip(blobs.last())
        .map_or_else(Vec::new, |(first, last)| files.overlapping(first.id, last.id))
}

/// The list ends where a frame is torn.
fn list_frames(file: &dyn File) -> BTreeMap<BlobRef, u64> {
    let mut offsets = BTreeMap::new();
    let mut offset = 0;
    while let Ok(bytes) = read_frame(file, offset) {
        let length = bytes.len() as u64;
        offsets.extend(Frame::verify(bytes).iter().flat_map(Frame::labels).map(|(blob, _)| (blob, offset)));
        offset += length;
    }
    offsets
}

fn read_frame(file: &dyn File, offset: u64) -> io::Result<Bytes> {
    let mut header = [0; HEADER_BYTES];
    let left = file.length()?.saturating_sub(offset);
    file.read_exact_at(&mut header, offset)?;
    let length = frame::length_of(&header).filter(|length| *length as u64 <= left);
    let mut bytes = vec![0; length.ok_or(ErrorKind::UnexpectedEof)?];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes.into())
}
