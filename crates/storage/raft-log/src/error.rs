//! Errors, divided by their consequence: a failed disk stops the node, corruption stops one shard.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rivermark_types::{LogIndex, ShardId};

use crate::entry::LogId;

/// An operation on a file failed.
#[derive(Debug, thiserror::Error)]
#[error("raft log: cannot {operation} {}: {source}", path.display())]
pub struct StorageError {
    /// Completes the sentence "cannot ...".
    pub operation: &'static str,
    /// The file or directory concerned.
    pub path: PathBuf,
    pub source: io::Error,
}

impl StorageError {
    pub(crate) fn at(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self { operation, path, source }
    }
}

/// The log has stopped: after a failed write or sync, the state of the bytes it covered is unknown. The node
/// must stop and recover from what is on the disk.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogFailed {
    /// A write or sync failed.
    #[error("raft log stopped: {0}")]
    Storage(Arc<StorageError>),
    #[error("raft log is closed")]
    Closed,
}

/// Durable bytes of a shard are damaged or missing. They are never served, and the replica must be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the Raft log{} is corrupt in segment {segment} at byte {offset}: {reason}",
    shard.map(|shard| format!(" of shard {shard}")).unwrap_or_default())]
pub struct Corruption {
    /// `None` if the damage cannot be attributed to a shard.
    pub shard: Option<ShardId>,
    /// Id of the segment in which the damage was found.
    pub segment: u64,
    /// Offset in that segment.
    pub offset: u64,
    pub reason: &'static str,
}

/// Why an append was rejected. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The entry would leave a hole or overwrite another one.
    #[error("log entry {index} does not follow the log, which expects {expected}")]
    NotConsecutive {
        index: LogIndex,
        /// The index the log expects next.
        expected: LogIndex,
    },
    /// The entry does not fit into a segment.
    #[error("log entry of {bytes} bytes exceeds the maximum of {max}")]
    TooLarge {
        /// Size of the entry's payload.
        bytes: usize,
        /// The largest payload allowed.
        max: usize,
    },
}

/// Why a call on a shard's log failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// The whole log has stopped.
    #[error(transparent)]
    Failed(#[from] LogFailed),
    /// This shard's log is damaged.
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    /// The append was rejected.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// A read failed. The bytes on the disk may still be intact.
    #[error(transparent)]
    Read(Arc<StorageError>),
    /// The leader asked to replace an entry that is committed here.
    #[error("log entry {} is committed here, but the leader has a different one at that index", .0.index)]
    Contradicted(LogId),
}

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The segment was written by a newer version.
    #[error("raft log segment {} has format version {version}, this build reads up to {supported}", path.display())]
    UnsupportedVersion {
        path: PathBuf,
        /// The segment's format version.
        version: u32,
        /// The newest format version this build reads.
        supported: u32,
    },
    /// An option is out of range.
    #[error("raft log options: {0}")]
    Options(&'static str),
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::Corrupt(_) => io::ErrorKind::InvalidData,
            LogError::Append(_) => io::ErrorKind::InvalidInput,
            LogError::Failed(_) | LogError::Read(_) | LogError::Contradicted(_) => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

impl From<LogFailed> for io::Error {
    fn from(error: LogFailed) -> Self {
        LogError::from(error).into()
    }
}
