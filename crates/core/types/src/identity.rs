//! What tells one stream from another, whatever their names and entries are.

use std::fmt;

/// A stream gets its uid when it is created, copied or restored, and keeps it through RENAME and resharding.
pub type StreamUid = u64;

/// Two streams with the same identity have the same entry for each id that both have. A standby's stream has the identity of its
/// original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamIdentity {
    pub uid: StreamUid,
    /// Increases when entries may appear at ids that the stream has already passed.
    pub generation: u32,
}

impl StreamIdentity {
    /// Reads `uid-generation`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (uid, generation) = str::from_utf8(text).ok()?.split_once('-')?;
        Some(Self { uid: uid.parse().ok()?, generation: generation.parse().ok()? })
    }
}

impl fmt::Display for StreamIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.uid, self.generation)
    }
}
