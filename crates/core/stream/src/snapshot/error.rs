//! Errors of restoring a machine or a stream from records.

use rivermark_commands::DecodeError;

/// The bytes are not a complete, undamaged snapshot. The restore cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("corrupt snapshot record: {0}")]
    Record(#[from] DecodeError),
    /// A record is out of place, or contradicts an earlier one.
    #[error("inconsistent snapshot: {0}")]
    Contradiction(&'static str),
    #[error("snapshot checksum mismatch")]
    DigestMismatch,
    #[error("snapshot is truncated")]
    Incomplete,
}
