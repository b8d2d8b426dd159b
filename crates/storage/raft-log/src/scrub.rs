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

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::error::{Corruption, LogError, LogFailed, StorageError};
use crate::on_durable::OnDurable;
use crate::queue::{Job, Operation};
use crate::record::{self, Frame, SEGMENT_HEADER_BYTES};
use crate::recovery;
use crate::segment::Segment;
use crate::store::RaftLog;

/// How much to read at once, unless a frame is larger.
const READ_BYTES: u64 = 1024 * 1024;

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

impl RaftLog {
    /// Verifies every synced record. `pace` is called with the number of bytes just read. It may block, and
    /// it ends the pass early by returning false.
    ///
    /// # Errors
    /// The log failed, a file cannot be read, or a header cannot be written.
    pub fn scrub(&self, pace: &mut dyn FnMut(u64) -> bool) -> Result<ScrubReport, LogError> {
        let segments: Vec<Arc<Segment>> = self.handle.shared.segments.read().values().cloned().collect();
        let mut scrubbed = ScrubReport::default();
        let mut first_damaged = None;
        for segment in segments {
            if self.repair_header(&segment).map_err(read_failed)? {
                scrubbed.repaired_headers += 1;
            }
            let Some(damaged) = segment.damaged_locations(pace).map_err(read_failed)? else { break };
            if !damaged.is_empty() && self.holds(&segment) {
                tracing::error!(%segment, offsets = ?damaged, "a raft log segment is damaged");
                scrubbed.damaged_locations += damaged.len() as u64;
                first_damaged.get_or_insert(segment.id);
            }
        }
        if let Some(first) = first_damaged {
            scrubbed.corruptions = self.affected_shards(first)?;
        }
        Ok(scrubbed)
    }

    fn holds(&self, segment: &Arc<Segment>) -> bool {
        let segments = self.handle.shared.segments.read();
        segments.get(&segment.id).is_some_and(|held| Arc::ptr_eq(held, segment))
    }

    /// Rewrites the header if it differs from what it should be. Returns whether it did.
    fn repair_header(&self, segment: &Arc<Segment>) -> Result<bool, StorageError> {
        let expected = segment.header.encode();
        let mut found = vec![0; expected.len()];
        let is_short = match segment.file.read_exact_at(&mut found, 0) {
            Ok(()) => false,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => true,
            Err(error) => return Err(StorageError::at("read", &segment.path)(error)),
        };
        if is_short || found == expected {
            return Ok(false);
        }
        // Holding this lock while writing prevents the segment from being recycled.
        let segments = self.handle.shared.segments.read();
        if segments.get(&segment.id).is_none_or(|held| !Arc::ptr_eq(held, segment)) {
            return Ok(false);
        }
        tracing::warn!(%segment, "the header of a raft log segment was damaged and will be rewritten");
        segment.file.write_all_at(&expected, 0).map_err(StorageError::at("write", &segment.path))?;
        segment.file.sync_data().map_err(StorageError::at("sync", &segment.path))?;
        Ok(true)
    }

    fn affected_shards(&self, first: u64) -> Result<Vec<Corruption>, LogError> {
        let shared = &self.handle.shared;
        let (sender, receiver) = std::sync::mpsc::channel();
        let on_durable = OnDurable::call(move |result| drop(sender.send(result)));
        let shard = Default::default();
        shared.queue.push(|| Job { shard, operation: Operation::RewriteHardStates, on_durable })?;
        self.handle.commit_inline();
        receiver.recv().map_err(|_| LogFailed::Closed)??;
        let segments: Vec<Arc<Segment>> = {
            let segments = shared.segments.read();
            // The previous segment shows which frame of each shard comes next.
            let before = segments.range(..first).next_back().map_or(first, |(id, _)| *id);
            segments.range(before..).map(|(_, segment)| Arc::clone(segment)).collect()
        };
        let first = segments.first().map_or(first, |segment| segment.id);
        let read = segments.into_iter().map(|segment| segment.read_synced().map(|bytes| (segment, bytes)));
        let affected = recovery::affected_shards(first, read).map_err(read_failed)?;
        let is_new = |corruption: &Corruption| {
            corruption.shard.is_some_and(|shard| shared.cell(shard).lock().corruption.is_none())
        };
        Ok(affected.into_iter().filter(is_new).collect())
    }
}

fn read_failed(error: StorageError) -> LogError {
    LogError::Read(Arc::new(error))
}

impl Segment {
    /// Returns the offsets at which a frame was written but none can be read; `None` if `pace` ended the pass.
    fn damaged_locations(&self, pace: &mut dyn FnMut(u64) -> bool) -> Result<Option<Vec<u64>>, StorageError> {
        self.file.drop_cached().map_err(StorageError::at("read", &self.path))?;
        let end = self.synced_end.load(Ordering::Acquire);
        let mut damaged = Vec::new();
        let (mut at, mut length) = (SEGMENT_HEADER_BYTES, READ_BYTES);
        while at < end {
            length = length.min(end - at);
            let mut bytes = vec![0; length as usize];
            match self.file.read_exact_at(&mut bytes, at) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    damaged.push(at);
                    break;
                }
                Err(error) => return Err(StorageError::at("read", &self.path)(error)),
            }
            if !pace(length) {
                return Ok(None);
            }
            let used = self.valid_bytes(&bytes);
            if used > 0 {
                (at, length) = (at + used, READ_BYTES);
            } else if at + length < end {
                // The frame may just be longer than the bytes read so far.
                length *= 2;
            } else {
                damaged.push(at);
                let Some(next) = record::find_frame(&bytes, 8, self.seed) else { break };
                (at, length) = (at + next as u64, READ_BYTES);
            }
        }
        Ok(Some(damaged))
    }

    /// Size of the whole frames at the start of `bytes`.
    fn valid_bytes(&self, bytes: &[u8]) -> u64 {
        let mut used = 0;
        while let Some((frame, _)) = bytes.get(used..).and_then(|rest| Frame::decode(rest, self.seed)) {
            used += frame.size();
        }
        used as u64
    }

    /// Reads everything up to the synced end, or as much of it as the file still has.
    fn read_synced(&self) -> Result<Vec<u8>, StorageError> {
        let length = self.file.length().map_err(StorageError::at("stat", &self.path))?;
        let mut bytes = vec![0; self.synced_end.load(Ordering::Acquire).min(length) as usize];
        self.file.read_exact_at(&mut bytes, 0).map_err(StorageError::at("read", &self.path))?;
        Ok(bytes)
    }
}
