//! Errors, divided by who must react: a [`StorageError`] means that the disk or its setup needs attention, a
//! [`Corruption`] costs this node its copy of one shard, and an exceeded limit is the caller's mistake.

use std::io;
use std::path::{Path, PathBuf};

/// An operation on a file failed. After a failed sync, the state of the file's new bytes is unknown.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {source}", path.display())]
pub struct StorageError {
    /// A verb, such as "open".
    pub operation: &'static str,
    /// The file or directory concerned.
    pub path: PathBuf,
    pub source: io::Error,
}

/// A file does not contain the bytes that were written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} is corrupt at byte {offset}: {what}", path.display())]
pub struct Corruption {
    pub path: PathBuf,
    /// Offset at which the damage was found.
    pub offset: u64,
    /// The check that failed.
    pub what: &'static str,
}

/// Why an operation on this crate's immutable files failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Corruption(#[from] Corruption),
    /// The data is larger than the format allows.
    #[error("{what} of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// A name for the data, such as "a snapshot chunk".
        what: &'static str,
        bytes: usize,
        /// The maximum size.
        bytes_max: usize,
    },
}

impl StoreError {
    /// Whether the disk or the quota is full.
    pub fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Storage(error) if matches!(error.source.kind(), StorageFull | QuotaExceeded))
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        let kind = match &error {
            StoreError::Corruption(_) => io::ErrorKind::InvalidData,
            StoreError::Storage(_) | StoreError::TooLarge { .. } => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

impl StorageError {
    /// For `map_err`: adds the operation and the path to an I/O error.
    pub fn at(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { operation, path: path.to_owned(), source }
    }

    /// The file is intact but has a format this build does not know. That is not damage: an older build runs
    /// on a newer directory.
    pub(crate) fn unknown_version(path: &Path) -> Self {
        let source = io::Error::new(
            io::ErrorKind::Unsupported,
            "written in a newer format, which this version of Rivermark does not support",
        );
        Self { operation: "read", path: path.to_owned(), source }
    }
}

impl Corruption {
    pub fn new(path: &Path, offset: u64, what: &'static str) -> Self {
        Self { path: path.to_owned(), offset, what }
    }
}
