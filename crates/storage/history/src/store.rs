//! The history of all shards of a node, in `entries/<shard>/`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_fs::{SharedFileSystem, register_cache, remove_with_files};
use rivermark_store::StorageError;
use rivermark_types::ShardId;

use crate::cache::{byte_cache, file_cache};
use crate::shard::ShardHistory;
use crate::shared::{Counters, Options, Shared};

/// `history` is the name of an older file, about the leaders of the logs.
const DIRECTORY: &str = "entries";

pub struct HistoryStore {
    shared: Arc<Shared>,
    directory: PathBuf,
    shards: Mutex<BTreeMap<ShardId, Arc<ShardHistory>>>,
}

impl HistoryStore {
    /// Lists the files in `entries` inside `directory`, and removes unfinished ones. It reads none. Directories are created
    /// with the first file, so that a node without history leaves no trace of it.
    ///
    /// # Errors
    /// A directory cannot be listed, or a file cannot be removed.
    pub fn open(
        fs: SharedFileSystem,
        directory: &Path,
        options: Options,
        cache_bytes: u64,
    ) -> Result<Self, StorageError> {
        let directory = directory.join(DIRECTORY);
        let listed = match fs.list(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(StorageError::at("list", &directory))?,
        };
        let cache = byte_cache(cache_bytes);
        let open_files = file_cache(options.open_files);
        let shared = Arc::new(Shared {
            fs,
            options,
            cache,
            open_files,
            counters: Default::default(),
            usage: Default::default(),
            last_file_number: Default::default(),
        });
        register_cache(&shared);
        let store = Self { shared, directory, shards: Mutex::default() };
        for path in listed {
            match path.file_name().and_then(|name| name.to_str()?.parse().ok()) {
                Some(shard) => store.shard(ShardId::new(shard)).scan()?,
                None => {
                    tracing::warn!(path = %path.display(), "ignoring unknown file in the history directory")
                }
            }
        }
        Ok(store)
    }

    /// Does not block.
    pub fn shard(&self, shard: ShardId) -> Arc<ShardHistory> {
        let new = || {
            Arc::new(ShardHistory::new(
                Arc::clone(&self.shared),
                shard,
                self.directory.join(shard.to_string()),
            ))
        };
        Arc::clone(self.shards.lock().entry(shard).or_insert_with(new))
    }

    /// Does not block.
    pub fn shards(&self) -> Vec<Arc<ShardHistory>> {
        self.shards.lock().values().cloned().collect()
    }

    /// The number of files of all shards, and their size. A file that two shards have shared since the node started counts once.
    /// Does not block.
    pub fn usage(&self) -> (u64, u64) {
        self.shared.usage.get()
    }

    /// Removes the directory of a shard that no longer exists, unless some of its files are still there.
    ///
    /// # Errors
    /// The directory cannot be removed.
    pub fn remove_if_empty(&self, shard: &ShardHistory) -> Result<(), StorageError> {
        if shard.usage().0 == 0 {
            let removed = remove_with_files(&*self.shared.fs, &shard.directory);
            removed.map_err(StorageError::at("remove", &shard.directory))?;
            self.shards.lock().remove(&shard.shard());
        }
        Ok(())
    }

    pub fn options(&self) -> Options {
        self.shared.options
    }

    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    pub fn cached_bytes(&self) -> u64 {
        self.shared.cache.weight()
    }

    /// Evicts what no longer fits.
    pub fn set_cache_bytes(&self, bytes: u64) {
        self.shared.cache.set_capacity(bytes);
    }
}
