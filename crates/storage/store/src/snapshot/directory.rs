//! A node's snapshots. Each shard has a directory: `snapshots/<shard>/<covered>-<sequence>.snapshot`.
//!
//! The latest snapshot is the one that covers the most, not the one finished last: a snapshot built here and
//! one received from a peer may finish in either order, and the log is purged up to the one that covers more.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rivermark_fs::{SharedFileSystem, remove_with_files, room_at};
use rivermark_types::limits::SNAPSHOT_META_BYTES_MAX;
use rivermark_types::room::Room;
use rivermark_types::{LogIndex, ShardId};

use super::format::{FileIdentity, Rank};
use super::reader::Snapshot;
use super::writer::{SnapshotWriter, check_size};
use crate::error::{StorageError, StoreError};
use crate::replace::{create_directory, remove_if_present, temporary_name};

const DIRECTORY: &str = "snapshots";
const EXTENSION: &str = "snapshot";

/// All snapshots of a node. Clones share the same state. All methods may be called from any thread, and they
/// do blocking I/O.
#[derive(Clone, Debug)]
pub struct SnapshotStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    fs: SharedFileSystem,
    directory: PathBuf,
    shards: Mutex<BTreeMap<ShardId, ShardFiles>>,
    unfinished_bytes: AtomicU64,
}

/// The files in a shard's directory.
#[derive(Debug, Default)]
struct ShardFiles {
    /// Finished snapshots in ascending order. The last is the latest; the others are waiting for removal.
    finished: Vec<Rank>,
    /// The highest sequence number assigned so far. Each new writer gets the next one.
    last_sequence: u64,
}

impl SnapshotStore {
    /// Opens the `snapshots` directory inside `directory`, creating it if necessary, and removes unfinished
    /// files. It does not read the snapshots yet.
    ///
    /// # Errors
    /// A directory cannot be created or listed, or a file in it cannot be removed.
    pub fn open(fs: SharedFileSystem, directory: &Path) -> Result<Self, StorageError> {
        let directory = directory.join(DIRECTORY);
        create_directory(&*fs, &directory)?;
        let mut shards = BTreeMap::new();
        for shard_directory in list(&fs, &directory)? {
            match parse_shard(&shard_directory) {
                Some(shard) => {
                    shards.insert(shard, ShardFiles::scan(&fs, &shard_directory)?);
                }
                None => {
                    tracing::warn!(path = %shard_directory.display(), "ignoring unknown file in the snapshot directory")
                }
            }
        }
        Ok(Self(Arc::new(Inner {
            fs,
            directory,
            shards: Mutex::new(shards),
            unfinished_bytes: AtomicU64::new(0),
        })))
    }

    /// Begins a snapshot of `shard` that contains the effects of the commands up to `covered`. `meta` is
    /// stored with the chunks.
    ///
    /// # Errors
    /// `meta` is larger than [`SNAPSHOT_META_BYTES_MAX`], or the file cannot be created or written.
    pub fn writer(
        &self,
        shard: ShardId,
        covered: LogIndex,
        meta: &[u8],
    ) -> Result<SnapshotWriter, StoreError> {
        check_size("snapshot metadata", meta.len(), SNAPSHOT_META_BYTES_MAX)?;
        create_directory(&*self.0.fs, &self.shard_directory(shard))?;
        let sequence = {
            let mut shards = self.0.shards.lock();
            let files = shards.entry(shard).or_default();
            files.last_sequence += 1;
            files.last_sequence
        };
        let identity = FileIdentity { shard, rank: Rank { covered, sequence } };
        let temporary = temporary_name(&self.path(identity));
        let file = self.0.fs.create(&temporary).map_err(StorageError::at("create", &temporary))?;
        SnapshotWriter::new(self.clone(), file, temporary, identity, meta)
    }

    /// Opens the shard's snapshot that covers the most and verifies its header and footer. Returns `None` if
    /// there is none.
    ///
    /// # Errors
    /// A [`Corruption`](crate::Corruption) if that snapshot is damaged. An older one is never used instead.
    pub fn latest(&self, shard: ShardId) -> Result<Option<Snapshot>, StoreError> {
        // Held while opening, so that the file cannot be replaced after it was chosen.
        let shards = self.0.shards.lock();
        let Some(rank) = shards.get(&shard).and_then(|files| files.finished.last()) else { return Ok(None) };
        let identity = FileIdentity { shard, rank: *rank };
        Snapshot::open(&*self.0.fs, &self.path(identity), identity).map(Some)
    }

    /// Measures the room for a snapshot that is begun now.
    pub fn room(&self) -> Room {
        room_at(&*self.0.fs, &self.0.directory)
    }

    /// The size of the files whose writers still exist. It does not wait for the disk.
    pub fn unfinished_bytes(&self) -> u64 {
        self.0.unfinished_bytes.load(Ordering::Relaxed)
    }

    /// Replaces the size of one such file.
    pub(super) fn count_unfinished(&self, before: u64, now: u64) {
        self.0.unfinished_bytes.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    /// The shards that have a snapshot.
    pub fn shards(&self) -> Vec<ShardId> {
        let shards = self.0.shards.lock();
        shards.iter().filter(|(_, files)| !files.finished.is_empty()).map(|(shard, _)| *shard).collect()
    }

    /// The shards that have a directory, even an empty one. It does not wait for the disk, and so returns none while another
    /// thread is changing the files.
    pub fn directories(&self) -> Vec<ShardId> {
        self.0.shards.try_lock().map_or_else(Vec::new, |shards| shards.keys().copied().collect())
    }

    /// Removes the directory of a shard that no longer exists.
    ///
    /// # Errors
    /// The directory cannot be removed.
    pub fn remove_directory(&self, shard: ShardId) -> Result<(), StorageError> {
        let mut shards = self.0.shards.lock();
        let directory = self.shard_directory(shard);
        remove_with_files(&*self.0.fs, &directory).map_err(StorageError::at("remove", &directory))?;
        shards.remove(&shard);
        Ok(())
    }

    /// Durably removes all finished snapshots of a shard, either because the shard has left this node or
    /// because its copy is damaged and is being rebuilt from its peers. Open handles remain valid.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove(&self, shard: ShardId) -> Result<(), StorageError> {
        let mut shards = self.0.shards.lock();
        let Some(files) = shards.get_mut(&shard) else { return Ok(()) };
        let shard_directory = self.shard_directory(shard);
        while let Some(rank) = files.finished.first() {
            if files.finished.len() == 1 {
                // The removal of the replaced ones must be durable first. Otherwise a crash could make one of
                // them the latest.
                self.0
                    .fs
                    .sync_directory(&shard_directory)
                    .map_err(StorageError::at("sync directory", &shard_directory))?;
            }
            remove_if_present(&*self.0.fs, &self.path(FileIdentity { shard, rank: *rank }))?;
            files.finished.remove(0);
        }
        match self.0.fs.sync_directory(&shard_directory) {
            // A writer that outlived the directory has listed the shard again.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            synced => synced.map_err(StorageError::at("sync directory", &shard_directory)),
        }
    }

    /// Gives a complete, durable and verified file its final name, and removes the files it replaces. Returns
    /// the new path, or `None` if a finished snapshot already covers more.
    pub(super) fn publish(
        &self,
        identity: FileIdentity,
        temporary: &Path,
        on_rename: impl FnOnce(),
    ) -> Result<Option<PathBuf>, StoreError> {
        let fs = &self.0.fs;
        let mut shards = self.0.shards.lock();
        let files = shards.entry(identity.shard).or_default();
        if files.finished.last().is_some_and(|latest| *latest > identity.rank) {
            return Ok(None);
        }
        let path = self.path(identity);
        fs.rename(temporary, &path).map_err(StorageError::at("rename", &path))?;
        on_rename();
        // Add it before the sync: even if the sync fails, the directory now contains this name.
        files.finished.push(identity.rank);
        let shard_directory = self.shard_directory(identity.shard);
        fs.sync_directory(&shard_directory).map_err(StorageError::at("sync directory", &shard_directory))?;
        // Remove the replaced files only now: before the sync, a crash could lose both the new name and the old file.
        let latest = files.finished.len() - 1;
        let mut position = 0;
        files.finished.retain(|rank| {
            let is_latest = position == latest;
            position += 1;
            is_latest || !self.remove_replaced(FileIdentity { rank: *rank, ..identity })
        });
        Ok(Some(path))
    }

    /// Returns whether the file is gone. If it isn't, it only takes up space, and the next snapshot tries again.
    fn remove_replaced(&self, identity: FileIdentity) -> bool {
        match remove_if_present(&*self.0.fs, &self.path(identity)) {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(%error, "could not remove a superseded snapshot");
                false
            }
        }
    }

    pub(super) fn fs(&self) -> &SharedFileSystem {
        &self.0.fs
    }

    fn shard_directory(&self, shard: ShardId) -> PathBuf {
        self.0.directory.join(shard.to_string())
    }

    fn path(&self, identity: FileIdentity) -> PathBuf {
        self.shard_directory(identity.shard).join(format!("{}.{EXTENSION}", identity.rank))
    }
}

impl ShardFiles {
    fn scan(fs: &SharedFileSystem, shard_directory: &Path) -> Result<Self, StorageError> {
        let mut files = Self::default();
        for path in list(fs, shard_directory)? {
            if path.extension() == Some(OsStr::new("tmp")) {
                remove_if_present(&**fs, &path)?;
            } else if let Some(rank) = parse_rank(&path) {
                files.finished.push(rank);
                files.last_sequence = files.last_sequence.max(rank.sequence);
            } else {
                tracing::warn!(path = %path.display(), "ignoring unknown file in the snapshot directory");
            }
        }
        files.finished.sort();
        Ok(files)
    }
}

fn list(fs: &SharedFileSystem, shard_directory: &Path) -> Result<Vec<PathBuf>, StorageError> {
    fs.list(shard_directory).map_err(StorageError::at("list", shard_directory))
}

fn parse_shard(shard_directory: &Path) -> Option<ShardId> {
    let name = shard_directory.file_name()?.to_str()?;
    let shard = ShardId::new(name.parse().ok()?);
    // Accept only the canonical name: `07` and `+7` are not shard 7.
    (shard.to_string() == name).then_some(shard)
}

fn parse_rank(path: &Path) -> Option<Rank> {
    if path.extension() != Some(OsStr::new(EXTENSION)) {
        return None;
    }
    Rank::parse(path.file_stem()?.to_str()?)
}
