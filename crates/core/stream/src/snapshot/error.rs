//! Errors of restoring a machine or a stream from records.

use rivermark_commands::{BlobResult, DecodeError, MissingBlob, Outcome, Rejection};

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
    /// The records continue a stream that is cold.
    #[error(transparent)]
    Missing(#[from] MissingBlob),
}

impl RestoreError {
    /// The outcome of a command that brought the records. A missing blob must not decide it: other replicas have the blob.
    pub(crate) fn into_rejection(self) -> BlobResult<Outcome> {
        match self {
            Self::Missing(missing) => Err(missing),
            _ => Ok(Outcome::Rejected(Rejection::PayloadInvalid)),
        }
    }
}
