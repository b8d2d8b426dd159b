//! Errors for DUMP payloads.

/// Why a payload is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The payload was not created by Redis's DUMP, or is corrupt.
    #[error("the payload's version or checksum is wrong")]
    InvalidFooter,
    /// The payload holds another type than a stream. Contains the type's name, with an article.
    #[error("the payload holds {0}, not a stream")]
    OtherType(&'static str),
    /// The footer is valid, but what precedes it is in no known encoding.
    #[error("the payload is malformed: {0}")]
    Malformed(&'static str),
    /// The stream or the value is larger than the caller allows.
    #[error("the payload is too large")]
    TooLarge,
}
