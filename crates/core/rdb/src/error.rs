//! Why a payload is refused.

/// Why a payload is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Redis' DUMP did not make it, or it was damaged since.
    #[error("the payload's version or checksum is wrong")]
    Seal,
    /// It holds something else than a stream: what, with an article.
    #[error("the payload holds {0}, not a stream")]
    OtherType(&'static str),
    /// The seal is right, but there is no stream of a known form before it.
    #[error("the payload's stream cannot be read: {0}")]
    Malformed(&'static str),
    /// The stream is larger than the caller allows.
    #[error("the payload's stream is too large")]
    TooLarge,
}
