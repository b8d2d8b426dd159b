//! The history files of one shard. `lookup.rs` finds blobs in them.

use std::collections::{BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use rivermark_store::{StorageError, StoreError};
use rivermark_types::{BlobId, BlobRef, ShardId};

use crate::amendments::{self, Amendment};
use crate::file::{FileKey, FileName, HistoryFile, OpenFile, TEMPORARY_EXTENSION};
use crate::file_set::FileSet;
use crate::inventory::Inventory;
use crate::losses;
use crate::replay_copies::state::{RecentCopies, ReplayCopies};
use crate::shared::Shared;
use crate::table::TableEntry;

/// How many blobs that are in no file are remembered, so that each counts as damage only once.
const ABSENT_REMEMBERED_MAX: usize = 1024;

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
    /// Those that may be in a run of small files.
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
        let (last_sequence, files, retired, absent, suspicions, cleared, scans) = Default::default();
        let inventory = Mutex::new(Inventory::new(&directory));
        Self {
            shared,
            shard,
            directory,
            last_sequence,
            files,
            retired,
            damaged: Mutex::default(),
            borrowed: Mutex::default(),
            mergeable: Mutex::default(),
            amendments: Mutex::default(),
            replay_copies: Mutex::default(),
            recent_copies: Mutex::default(),
            replay_copy_bytes: AtomicU64::default(),
            linking: Mutex::default(),
            absent,
            suspicions,
            cleared,
            last_damage: AtomicU64::default(),
            inventory,
            scans,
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
        found.iter().for_each(|file| self.inventory.lock().add(file));
        self.inventory.lock().compare(&**fs);
        if let Some(damaged) = damaged {
            let is_damaged = |file: &&Arc<HistoryFile>| damaged.contains(&file.name.sequence);
            found.iter().filter(is_damaged).for_each(|file| file.is_damaged.store(true, Ordering::Relaxed));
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
        let (files, retired) = (self.files(), self.retired.lock());
        ((files.len() + retired.len()) as u64, files.bytes() + retired.bytes())
    }

    /// Does not block.
    pub fn has_damaged_files(&self) -> bool {
        !self.damaged_files().is_empty()
    }

    pub(crate) fn damaged_files(&self) -> Vec<Arc<HistoryFile>> {
        let (files, mut damaged) = (self.files.read(), self.damaged.lock());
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
        unused.iter().filter(|file| !file.is_borrowed()).for_each(|file| self.inventory.lock().remove(file));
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
            Arc::make_mut(&mut files)
                .remove(&key)
                .into_iter()
                .for_each(|file| self.retired.lock().insert(file));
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
            self.damaged.lock().extend(file.is_damaged().then(|| file.key()));
            self.borrowed.lock().extend(file.is_borrowed().then(|| file.key()));
            self.mergeable.lock().extend(self.is_small(&file).then(|| file.key()));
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
        let ((lender, is_damaged), space) = (Default::default(), self.shared.usage.add(bytes).into());
        HistoryFile { name, number, path, bytes, lender, space, is_damaged }
    }
}
