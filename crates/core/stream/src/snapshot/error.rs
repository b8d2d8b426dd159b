//! Why records do not describe a machine or a stream.

use rivermark_commands::DecodeError;

/// The bytes are not a complete, undamaged snapshot. The restore cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("a snapshot record is damaged: {0}")]
    Record(#[from] DecodeError),
    /// A record is out of place, or contradicts an earlier one.
    #[error("the snapshot contradicts itself: {0}")]
    Contradiction(&'static str),
    #[error("the snapshot's hash does not match its records")]
    DigestMismatch,
    #[error("the snapshot ends early")]
    Incomplete,
}
