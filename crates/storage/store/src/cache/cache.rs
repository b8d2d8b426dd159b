//! The cache's public interface. Reads happen on the calling thread; changes are sent to the writer thread.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread::JoinHandle;

use bytes::Bytes;
use rivermark_fs::{FileSystem, OsFileSystem};
use rivermark_types::limits::{CACHE_KEY_BYTES_MAX, CACHE_VALUE_BYTES_MAX};

use super::error::CacheError;
use super::marker::{Marker, MarkerFile};
use super::trusted::{self, Database, is_user_key, unseal, user_key};
use super::writer::{Request, Writer};

use crate::error::StorageError;

/// How many requests can wait for the writer before callers block.
const QUEUE_LENGTH: usize = 64;

/// The cache. Its methods block on the disk. Share it in an `Arc`.
pub struct Cache {
    directory: PathBuf,
    origin: CacheOrigin,
    database: Database,
    /// `None` only while dropping.
    requests: Option<mpsc::SyncSender<Request>>,
    writer: Option<JoinHandle<()>>,
}

/// Where the cache's content came from when it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheOrigin {
    /// An earlier process left it there.
    Kept,
    /// There was no cache yet, so it starts empty.
    Created,
    /// The existing cache could not be trusted, so it starts empty.
    Wiped {
        /// Why it could not be trusted.
        reason: String,
    },
}

/// One change in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets a key's value.
    Put {
        /// At most [`CACHE_KEY_BYTES_MAX`].
        key: Bytes,
        /// At most [`CACHE_VALUE_BYTES_MAX`].
        value: Bytes,
    },
    /// Removes a key, if it exists.
    Remove { key: Bytes },
}

/// Iterates over the entries with a prefix, in order of their keys. Ends after the first error.
pub struct CacheScan<'a> {
    cache: &'a Cache,
    iterator: Option<sled::Iter>,
}

impl Cache {
    /// Opens the cache in `directory`, creating the directory if necessary. If the existing cache cannot be
    /// trusted, it is replaced by an empty one.
    ///
    /// # Errors
    /// Another process has the cache open, or not even an empty cache can be created.
    pub fn open(directory: &Path) -> Result<Self, CacheError> {
        // sled frees a thread's garbage only when that thread uses it again, or ends. Opening leaves a write buffer of 8 MiB there.
        std::thread::scope(|scope| {
            let opening = std::thread::Builder::new()
                .name("cache-open".to_owned())
                .spawn_scoped(scope, || Self::open_on_this_thread(directory))
                .map_err(StorageError::at("start the thread that opens", directory))?;
            opening.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn open_on_this_thread(directory: &Path) -> Result<Self, CacheError> {
        OsFileSystem.create_directory(directory).map_err(StorageError::at("create directory", directory))?;
        let mut marker = MarkerFile::open(directory)?;
        let found = marker.read()?;
        // If sled crashes the process while opening or verifying, the next start finds this marker and wipes the cache.
        marker.write(Marker::Unverified)?;
        let wiped = |reason: &str| CacheOrigin::Wiped { reason: reason.to_owned() };
        let kept = match found {
            Some(Marker::Valid { batch }) => {
                Database::open_verified(directory, batch).map_err(|reason| wiped(&reason))
            }
            Some(Marker::Unverified) => Err(wiped("an earlier process stopped before verifying it")),
            None if trusted::exists(directory) => Err(wiped("its marker file is missing or damaged")),
            None => Err(CacheOrigin::Created),
        };
        let (database, origin) = match kept {
            Ok(database) => (database, CacheOrigin::Kept),
            Err(origin) => (Database::create_empty(directory)?, origin),
        };
        if let CacheOrigin::Wiped { reason } = &origin {
            tracing::warn!(directory = %directory.display(), reason, "discarded the on-disk cache; it will be rebuilt");
        }
        marker.write(Marker::Valid { batch: database.batch() })?;

        let (requests, received) = mpsc::sync_channel(QUEUE_LENGTH);
        let writer = Writer::new(database.clone(), marker, received);
        let writer = std::thread::Builder::new()
            .name("cache-writer".to_owned())
            .spawn(move || writer.run())
            .map_err(StorageError::at("start the writer thread for", directory))?;
        let directory = directory.to_owned();
        Ok(Self { directory, origin, database, requests: Some(requests), writer: Some(writer) })
    }

    pub fn origin(&self) -> &CacheOrigin {
        &self.origin
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// The cache is damaged. If the next open finds the damage too, it wipes the cache.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, CacheError> {
        let key = user_key(key);
        let stored = self.database.guarded("read", |db| db.get(&key));
        stored?.map(|stored| self.unseal(&key, &stored)).transpose()
    }

    /// Returns the entries whose keys start with `prefix`, ordered by key. Concurrent changes may or may not
    /// be included.
    pub fn scan(&self, prefix: &[u8]) -> CacheScan<'_> {
        CacheScan { cache: self, iterator: Some(self.database.scan(&user_key(prefix))) }
    }

    /// Sets a key's value, durably.
    ///
    /// # Errors
    /// Same as [`Cache::write`].
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), CacheError> {
        self.write(vec![Change::Put { key: key.into(), value: value.into() }])
    }

    /// Removes a key, durably, if it exists.
    ///
    /// # Errors
    /// Same as [`Cache::write`].
    pub fn remove(&self, key: impl Into<Bytes>) -> Result<(), CacheError> {
        self.write(vec![Change::Remove { key: key.into() }])
    }

    /// Applies the changes atomically, in order and durably. Calls from several threads share a flush.
    ///
    /// # Errors
    /// If a key or value exceeds its limit, nothing is changed. After a failed write, the cache accepts no
    /// more writes and is wiped when it is next opened.
    pub fn write(&self, changes: Vec<Change>) -> Result<(), CacheError> {
        changes.iter().try_for_each(check_sizes)?;
        let (reply, outcome) = mpsc::sync_channel(1);
        let requests = self.requests.as_ref().expect("present until dropped");
        let sent = requests.send(Request { changes, reply });
        sent.ok().and_then(|()| outcome.recv().ok()).unwrap_or(Err(CacheError::WriterGone))
    }

    fn unseal(&self, key: &[u8], stored: &[u8]) -> Result<Bytes, CacheError> {
        let value = unseal(key, stored).map(Bytes::copy_from_slice);
        value.ok_or_else(|| CacheError::damaged(&self.directory, "value checksum mismatch"))
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        drop(self.requests.take());
        if let Some(writer) = self.writer.take()
            && writer.join().is_err()
        {
            tracing::warn!("the cache's writer panicked");
        }
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Iterator for CacheScan<'_> {
    type Item = Result<(Bytes, Bytes), CacheError>;

    fn next(&mut self) -> Option<Self::Item> {
        let iterator = self.iterator.as_mut()?;
        let item = self.cache.database.guarded("scan", |_| iterator.next().transpose());
        let item = item.and_then(|item| {
            let Some((key, stored)) = item.filter(|(key, _)| is_user_key(key)) else { return Ok(None) };
            let value = self.cache.unseal(&key, &stored)?;
            Ok(Some((Bytes::copy_from_slice(&key[1..]), value)))
        });
        let item = item.transpose();
        if !matches!(item, Some(Ok(_))) {
            self.iterator = None;
        }
        item
    }
}

impl fmt::Debug for CacheScan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheScan").finish_non_exhaustive()
    }
}

impl Change {
    fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. } | Self::Remove { key } => key,
        }
    }
}

fn check_sizes(change: &Change) -> Result<(), CacheError> {
    let check = |what, bytes, bytes_max| {
        if bytes > bytes_max { Err(CacheError::TooLarge { what, bytes, bytes_max }) } else { Ok(()) }
    };
    check("a cache key", change.key().len(), CACHE_KEY_BYTES_MAX)?;
    match change {
        Change::Put { value, .. } => check("a cache value", value.len(), CACHE_VALUE_BYTES_MAX),
        Change::Remove { .. } => Ok(()),
    }
}
