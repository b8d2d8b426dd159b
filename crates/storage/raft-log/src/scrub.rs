//! Rereads the log while it is in use, to find data that was corrupted on disk after it was written (bit rot).
//!
//! Up to its synced end, a segment consists of frames without gaps, so anything unreadable there is damage. Scrubbing
//! finds it before a restart or a lagging follower needs the bytes, and while the shard's peers still have them.
//!
//! The affected shards are determined just as recovery would do it: the states of all shards are written
//! again behind the damage, then the log is replayed from the damaged segment on. A shard is affected if its
//! own numbering has a gap. Damage that affects no shard, such as to a mark or in a gap that was already
//! known, is left alone and disappears with its segment.
//!
//! A segment may be recycled while it is being read. It is removed from the list of segments before anything
//! is written to it, so a result counts only if the segment is still listed afterwards.

use crate::error::Corruption;

/// The result of scrubbing a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Locations where frames cannot be read, whether or not they were still needed.
    pub damaged_locations: u64,
    /// Segment headers that were damaged and have been rewritten.
    pub repaired_headers: u64,
    /// The shards that lost records and are not out of service yet. The caller must take them out of service,
    /// see [`crate::ShardLog::mark_corrupt`].
    pub corruptions: Vec<Corruption>,
}
