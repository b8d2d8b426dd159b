//! Errors of the cache. None of them may stop a node, which can continue without the cached data.

use std::path::Path;
use std::sync::Arc;

use crate::error::{Corruption, StorageError};

/// Why a cache operation failed.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Corruption(#[from] Corruption),
    /// sled returned an error or panicked.
    #[error("cannot {operation} the cache: {what}")]
    Database {
        /// A verb, such as "open".
        operation: &'static str,
        /// The message from sled.
        what: String,
    },
    /// A key or value exceeds its limit.
    #[error("{what} of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Either "a cache key" or "a cache value".
        what: &'static str,
        bytes: usize,
        /// The maximum size.
        bytes_max: usize,
    },
    /// An earlier write failed, so the cache accepts no more writes.
    #[error("the cache is read-only after a failed write: {0}")]
    Stopped(Arc<CacheError>),
    /// The writer thread has ended without replying.
    #[error("the cache's writer thread has stopped")]
    WriterGone,
}

impl CacheError {
    pub(super) fn damaged(directory: &Path, what: &'static str) -> Self {
        Corruption::new(directory, 0, what).into()
    }
}
