//! The log's settings.

use std::time::Duration;

use crate::error::OpenError;
use crate::record::{FRAME_BYTES, SEGMENT_HEADER_BYTES};

const MIB: u64 = 1024 * 1024;

/// Settings of a log. They affect where and how fast entries are stored, never what is stored.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of a segment file. Every entry must fit into one. Existing files keep their size.
    pub segment_bytes: u64,
    /// How many purged segments to keep for reuse; the rest are removed. Purges free many segments at once,
    /// and each one that is not kept has to be replaced later by a new file written out with zeros.
    pub spare_segments_max: usize,
    /// Size of the recent entries kept in memory, for all shards together.
    pub cache_bytes: u64,
    /// Which thread writes and syncs.
    pub writer: WriterMode,
    /// When the next segment is written out with zeros.
    pub preparation: SegmentPreparation,
    /// After this long without work, a mark is written behind the last entry, so that damage to that entry
    /// can be distinguished from a torn write. If `None`, only closing the log writes a mark.
    pub quiet_mark: Option<Duration>,
}

/// Which thread performs writes and syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriterMode {
    /// A dedicated thread. Used in production.
    Thread,
    /// The calling thread, before the call returns. Deterministic, for simulation.
    Inline,
    /// The thread that calls [`crate::RaftLog::commit_waiting`]. For tests that control what a group commit contains.
    Manual,
}

/// When the next segment is prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentPreparation {
    /// A background thread prepares it while the current segment fills.
    Background,
    /// The writer prepares it when it needs it. Deterministic, for simulation and tests.
    OnDemand,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * MIB,
            spare_segments_max: 4,
            cache_bytes: 24 * MIB,
            writer: WriterMode::Thread,
            preparation: SegmentPreparation::Background,
            quiet_mark: Some(Duration::from_millis(100)),
        }
    }
}

impl Options {
    pub(crate) fn check(&self) -> Result<(), OpenError> {
        if self.segment_bytes < SEGMENT_HEADER_BYTES + 16 * FRAME_BYTES as u64 {
            return Err(OpenError::Options("segment_bytes is too small for a header and a few records"));
        }
        if self.segment_bytes > u64::from(u32::MAX) {
            return Err(OpenError::Options("segment_bytes must be below 4 GiB"));
        }
        Ok(())
    }

    /// The largest payload of an entry. A quarter of each segment, or 4 MiB if that is less, stays free for the shards' hard states.
    pub(crate) fn payload_bytes_max(&self) -> usize {
        let body = self.segment_bytes - SEGMENT_HEADER_BYTES;
        usize::try_from((body / 4 * 3).max(body.saturating_sub(4 * MIB))).expect("segments are below 4 GiB")
            - FRAME_BYTES
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::limits::EXTENDED_BATCH_BYTES_MAX;

    use super::*;

    #[test]
    fn the_largest_batch_fits_a_segment_with_the_headers_of_its_parts() {
        assert!(Options::default().payload_bytes_max() > EXTENDED_BATCH_BYTES_MAX + MIB as usize / 2);
    }
}
