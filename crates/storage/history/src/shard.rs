//! The history files of one shard, and the reading of blobs.

use std::collections::{BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rivermark_store::{StorageError, StoreError};
use rivermark_types::{BlobId, BlobRef, ShardId};

use crate::cache::Key;
use crate::file::{FileName, HistoryFile, OpenFile, TEMPORARY_EXTENSION};
use crate::frame::Frame;
use crate::inventory::Inventory;
use crate::losses;
use crate::shared::Shared;
use crate::table::{Page, TableEntry};

/// How many blobs that are in no file are remembered, so that each counts as damage only once.
const ABSENT_REMEMBERED_MAX: usize = 1024;

/// Oldest first.
pub(crate) type Files = Arc<Vec<Arc<HistoryFile>>>;

pub struct ShardHistory {
    pub(crate) shared: Arc<Shared>,
    shard: ShardId,
    pub(crate) directory: PathBuf,
    pub(crate) last_sequence: AtomicU64,
    pub(crate) files: RwLock<Files>,
    /// Files that only a [`Pin`] may still need.
    retired: Mutex<Vec<Arc<HistoryFile>>>,
    /// Locked while borrowed files are being linked.
    pub(crate) linking: Mutex<()>,
    absent: Mutex<BTreeSet<BlobRef>>,
    /// See [`Self::suspicions`].
    pub(crate) suspicions: AtomicU64,
    pub(crate) cleared: AtomicU64,
    pub(crate) inventory: Mutex<Inventory>,
    /// The sorted tables that were last rebuilt by a scan, with the number of their file.
    pub(crate) scans: Mutex<VecDeque<(u64, Vec<TableEntry>)>>,
}

/// Keeps the files that a shard had when it was made, and so every blob that was cold then.
#[derive(Clone, Debug)]
pub struct Pin(pub(crate) Files);

impl ShardHistory {
    pub(crate) fn new(shared: Arc<Shared>, shard: ShardId, directory: PathBuf) -> Self {
        let (last_sequence, files, retired, absent, suspicions, cleared, scans) = Default::default();
        let inventory = Mutex::new(Inventory::new(&directory));
        Self {
            shared,
            shard,
            directory,
            last_sequence,
            files,
            retired,
            linking: Mutex::default(),
            absent,
            suspicions,
            cleared,
            inventory,
            scans,
        }
    }

    pub(crate) fn scan(&self) -> Result<(), StorageError> {
        let fs = &self.shared.fs;
        let mut found = Vec::new();
        let listed = fs.list(&self.directory).map_err(StorageError::at("list", &self.directory))?;
        let damaged = losses::read(&**fs, &self.directory, &listed);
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
        found.sort_by_key(|file| file.name.sequence);
        self.inventory.lock().compare(&**fs, &found);
        if let Some(damaged) = damaged {
            let is_damaged = |file: &&Arc<HistoryFile>| damaged.contains(&file.name.sequence);
            found.iter().filter(is_damaged).for_each(|file| file.is_damaged.store(true, Ordering::Relaxed));
            self.suspicions.fetch_add(1, Ordering::Relaxed);
            self.inventory.lock().has_losses = true;
        }
        *self.files.write() = Arc::new(found);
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
        let (files, retired) = (self.files(), self.retired.lock());
        ((files.len() + retired.len()) as u64, files.iter().chain(&*retired).map(|file| file.bytes).sum())
    }

    /// Including those that are retired.
    pub(crate) fn all_files(&self) -> Vec<Arc<HistoryFile>> {
        let mut files = Vec::clone(&self.files());
        files.extend(self.retired.lock().iter().cloned());
        files
    }

    /// Does not block.
    pub fn has_damaged_files(&self) -> bool {
        self.files().iter().any(|file| file.is_damaged())
    }

    /// The highest id in any file. Does not block.
    pub fn last_id(&self) -> BlobId {
        self.files().iter().map(|file| file.name.last).max().unwrap_or_default()
    }

    /// Does not block.
    pub fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        let found = self.shared.cache.get(&Key::Blob(self.shard, blob))?;
        self.shared.counters.cache_hits.fetch_add(1, Ordering::Relaxed);
        Some(found)
    }

    /// Does not block.
    pub fn cache(&self, blob: BlobRef, bytes: Bytes) {
        self.shared.cache.insert(Key::Blob(self.shard, blob), bytes);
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
        self.shared.cache.peek(&Key::Blob(self.shard, blob)).or_else(|| read().map(|(_, bytes)| bytes))
    }

    /// An intact frame that has the blob, as it lies in its file.
    pub fn frame_with(&self, blob: BlobRef) -> Option<Frame> {
        self.find_map(blob, |open, entry| open.raw.frame(&[entry])).or_else(|| self.scanned_frame_with(blob))
    }

    /// Whether a file that is not known to be damaged lists the blob.
    pub fn contains(&self, blob: BlobRef) -> bool {
        let files = self.files();
        let mut intact = files.iter().rev().filter(|file| file.name.covers(blob.id) && !file.is_damaged());
        intact
            .any(|file| self.guarded(file, || self.entry(&*self.open(file)?, file, blob)).flatten().is_some())
    }

    /// Those of the blobs, which must be sorted, of which no file has an intact copy. Only files that are known to be damaged
    /// are read for that, besides tables.
    pub fn missing_of(&self, mut blobs: Vec<BlobRef>) -> Vec<BlobRef> {
        let mut is_found = vec![false; blobs.len()];
        for file in self.files().iter().rev() {
            self.list_in(file, &blobs, &mut is_found, |open, _, entry| {
                !file.is_damaged() || self.guarded(file, || open.raw.frame(&[entry])).is_some()
            });
        }
        let mut is_found = is_found.into_iter();
        blobs.retain(|_| is_found.next() == Some(false));
        blobs
    }

    /// Counts a blob that the shard should have as damage, unless a damaged file explains its absence.
    pub fn report_absent(&self, blob: BlobRef) {
        let mut absent = self.absent.lock();
        let is_explained = self.files().iter().any(|file| file.is_damaged() && file.name.covers(blob.id));
        if !is_explained && absent.len() < ABSENT_REMEMBERED_MAX && absent.insert(blob) {
            self.suspicions.fetch_add(1, Ordering::Relaxed);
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

    pub(crate) fn save_inventory(&self) -> Result<(), StorageError> {
        let (inventory, mut files) = (self.inventory.lock(), self.all_files());
        files.retain(|file| !file.is_borrowed());
        // The next start must look for whatever this one has not found yet.
        inventory.save(&*self.shared.fs, (!self.is_suspect()).then_some(&files))
    }

    /// Removes the retired files that no pin keeps.
    ///
    /// # Errors
    /// A file cannot be removed. The next start finds it again.
    pub fn remove_retired(&self) -> Result<(), StorageError> {
        let unused: Vec<_> =
            self.retired.lock().extract_if(.., |file| Arc::strong_count(file) == 1).collect();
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

    /// Whether [`Self::remove_retired`] would remove anything. Does not block.
    pub fn has_removable_files(&self) -> bool {
        self.retired.lock().iter().any(|file| Arc::strong_count(file) == 1)
    }

    /// Retires the files whose ids are all above this one. Does not block.
    pub fn retire_above(&self, id: BlobId) {
        self.retire(|file| file.name.first > id);
    }

    pub(crate) fn retire(&self, mut is_unneeded: impl FnMut(&HistoryFile) -> bool) {
        let mut files = self.files.write();
        let (unneeded, kept): (Vec<_>, _) = files.iter().cloned().partition(|file| is_unneeded(file));
        if !unneeded.is_empty() {
            self.retired.lock().extend(unneeded);
            *files = Arc::new(kept);
        }
    }

    pub(crate) fn files(&self) -> Files {
        Arc::clone(&self.files.read())
    }

    /// Adds a file that is durable under its name.
    pub(crate) fn add(&self, name: FileName, path: PathBuf, bytes: u64) {
        let file = Arc::new(self.describe(name, path, bytes));
        Arc::make_mut(&mut self.files.write()).push(file);
        self.absent.lock().retain(|blob| !name.covers(blob.id));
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

    pub(crate) fn open(&self, file: &HistoryFile) -> Result<Arc<OpenFile>, StoreError> {
        let open = || file.with_path(|path| OpenFile::open(&*self.shared.fs, path)).map(Arc::new);
        self.shared.open_files.get_or_insert_with(&file.number, open)
    }

    /// Any failure to read a file counts as damage, because a peer's copy cures them all.
    pub(crate) fn guarded<T>(
        &self,
        file: &HistoryFile,
        read: impl FnOnce() -> Result<T, StoreError>,
    ) -> Option<T> {
        let report = |error: &StoreError| {
            if !file.is_damaged.swap(true, Ordering::Relaxed) {
                self.suspicions.fetch_add(1, Ordering::Relaxed);
                self.shared.counters.damage_found.fetch_add(1, Ordering::Relaxed);
                tracing::error!(shard = %self.shard, %error, "a history file is damaged; it will be repaired from other replicas");
            }
            // The name may lead elsewhere by now, or nowhere.
            self.shared.open_files.remove(&file.number);
        };
        read().inspect_err(report).ok()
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
        .or_else(|| self.scanned_frame_with(blob)?.unpack())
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
        let covers = |file: &&Arc<HistoryFile>| file.name.covers(blob.id);
        self.files().iter().rev().filter(covers).find_map(read_in).or_else(|| {
            let retired: Vec<_> = self.retired.lock().iter().filter(covers).cloned().collect();
            retired.iter().rev().find_map(read_in)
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

    pub(crate) fn describe(&self, name: FileName, path: PathBuf, bytes: u64) -> HistoryFile {
        let number = self.shared.last_file_number.fetch_add(1, Ordering::Relaxed);
        let (lender, is_damaged) = Default::default();
        HistoryFile { name, number, path, bytes, lender, storage: number.into(), is_damaged }
    }
}
