//! Recovery: replays the segments after a crash, and distinguishes a torn tail from damage.
//!
//! Segments are scanned in order of their ids, frame by frame. Frames are numbered without gaps, so the scan
//! always knows which number must come next, and each frame contains the number with which its group commit
//! began. Everything before that number was synced when the frame was written. If the next expected frame
//! cannot be read, there are three cases:
//!
//! * The segment ended, and the next one starts with the expected number. Nothing is missing.
//! * No later frame belongs to a later group commit. The crash tore the last group, which was never reported
//!   as durable, and the log ends here. The remains of the group are overwritten with zeros, so that they
//!   cannot join up with frames written from now on.
//! * Some later frame, in this segment or another, belongs to a later group commit. The unreadable frames had
//!   been durable, so this is damage. It is reported, and everything readable is kept.
//!
//! Damage affects the shards whose frames were lost. If a shard lost frames, its own numbering has a gap; if
//! its next frame has the expected number, it lost none. A shard without any frame after the damage cannot be
//! cleared and counts as damaged. So does a shard of which the log has no trace, because it may have existed.
//!
//! One case is ambiguous: damage to the very last group commit looks like a torn write. Marks make this rare:
//! after a pause, and on closing, an empty frame is committed behind the last group.
//!
//! The oldest segment starts with the hard states of all shards (`hard_state.rs`), so nothing from earlier
//! segments is needed. If the oldest segment cannot be read from its first frame on, that is damage too.

mod examine;
mod shard;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use rivermark_fs::SharedFileSystem;
use rivermark_types::{LogIndex, ShardId};

use crate::entry::ShardLogState;
use crate::error::{Corruption, OpenError, StorageError};
use crate::hard_state::WrittenState;
use crate::index::ShardIndex;
use crate::purge::Retention;
use crate::record::{self, Frame, Record, SEGMENT_HEADER_BYTES};
use crate::segment::{self, FileKind, OpenOutcome, Segment};
use crate::segment_pool::SegmentPool;
use shard::{FoundFrame, ReplayedShard};

pub(crate) use examine::affected_shards;

/// The sequence number of a log's first frame.
const FIRST_SEQUENCE: u64 = 1;
const FIRST_SEGMENT: u64 = 1;

/// The state in which recovery found one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredShard {
    pub shard: ShardId,
    /// The range of entries in its log.
    pub state: ShardLogState,
    /// Set if the shard is out of service.
    pub corruption: Option<Corruption>,
}

/// The result of opening a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Every shard the log knows, in order of id.
    pub shards: Vec<RecoveredShard>,
    /// Damaged locations, followed by the corruption of each damaged shard.
    pub corruptions: Vec<Corruption>,
    /// Number of frames read.
    pub records: u64,
    /// Frames dropped with a torn last group commit. They were never reported as durable.
    pub torn_records: u64,
}

impl RecoveryReport {
    /// Damage that may affect shards of which the log has no trace.
    pub(crate) fn unattributed(&self) -> Option<&Corruption> {
        self.corruptions.iter().find(|corruption| corruption.shard.is_none())
    }
}

/// The initial state of an open log.
pub(crate) struct LogInit {
    pub(crate) recovered: RecoveryReport,
    pub(crate) shards: BTreeMap<ShardId, Arc<Mutex<ShardIndex>>>,
    pub(crate) written: BTreeMap<ShardId, WrittenState>,
    pub(crate) retention: Retention,
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    pub(crate) active: Arc<Segment>,
    pub(crate) offset: u64,
    pub(crate) next_sequence: u64,
    /// Segments with a damaged header. They may be set aside once the new session is durable.
    pub(crate) unreadable: Vec<PathBuf>,
}

/// Recovers the log from the files in its directory.
pub(crate) fn recover(
    fs: &SharedFileSystem,
    directory: &Path,
    pool: &SegmentPool,
) -> Result<LogInit, OpenError> {
    let paths = segment_paths(fs, directory, pool)?;
    let mut replay = Replay::new(paths.keys().next().copied());
    let mut segments = BTreeMap::new();
    let mut unreadable = Vec::new();
    for (id, path) in &paths {
        match segment::open(fs, path, *id)? {
            OpenOutcome::Intact(segment, bytes) => {
                replay.scan(&segment, &bytes);
                segments.insert(*id, Arc::new(segment));
            }
            OpenOutcome::Truncated(segment, bytes) => {
                replay.scan(&segment, &bytes);
                replay.record_loss_at(*id, bytes.len() as u64, "a segment is truncated");
                segments.insert(*id, Arc::new(segment));
            }
            OpenOutcome::Damaged(path) => {
                // The header was synced before the file got its name, so this cannot be a torn write.
                replay.record_loss_at(*id, 0, "a segment's header is damaged");
                unreadable.push(path);
            }
            OpenOutcome::Version(version) => {
                let path = path.clone();
                return Err(OpenError::UnsupportedVersion { path, version, supported: record::VERSION });
            }
        }
    }
    replay.end();
    let last_id = paths.keys().next_back().copied().unwrap_or(0);
    let (active, offset) = replay.resume(&mut segments, pool, last_id)?;
    Ok(LogInit { unreadable, ..replay.finish(segments, active, offset) })
}

/// Returns the segments by id and passes spare files to the pool.
fn segment_paths(
    fs: &SharedFileSystem,
    directory: &Path,
    pool: &SegmentPool,
) -> Result<BTreeMap<u64, PathBuf>, StorageError> {
    let mut segments = BTreeMap::new();
    for path in fs.list(directory).map_err(StorageError::at("list", directory))? {
        match FileKind::of(&path) {
            FileKind::Segment(id) => {
                segments.insert(id, path);
            }
            FileKind::Spare(number) => pool.adopt_spare(path, number)?,
            FileKind::Other => tracing::warn!(path = %path.display(), "not a raft log file; ignoring it"),
        }
    }
    Ok(segments)
}

/// The position at which the expected frame could not be read.
#[derive(Debug, Clone, Copy)]
struct Cut {
    segment: u64,
    offset: u64,
    /// The sequence number expected there. Zero if even that is unknown, which can only be due to damage.
    sequence: u64,
}

struct Replay {
    expected: Option<u64>,
    cut: Option<Cut>,
    /// Frames after the cut that may belong to the torn group.
    tentative: Vec<FoundFrame>,
    shards: BTreeMap<ShardId, ReplayedShard>,
    losses: Vec<Corruption>,
    records: u64,
    torn_records: u64,
    /// The offset at which the last frame of each segment ends.
    ends: BTreeMap<u64, u64>,
    /// The last segment read cannot be written to.
    end_is_unusable: bool,
}

impl Replay {
    fn new(oldest: Option<u64>) -> Self {
        let expected = oldest.is_none_or(|id| id == FIRST_SEGMENT).then_some(FIRST_SEQUENCE);
        Self {
            expected,
            cut: None,
            tentative: Vec::new(),
            shards: BTreeMap::new(),
            losses: Vec::new(),
            records: 0,
            torn_records: 0,
            ends: BTreeMap::new(),
            end_is_unusable: false,
        }
    }

    fn scan(&mut self, segment: &Segment, bytes: &[u8]) {
        self.end_is_unusable = false;
        let mut at = SEGMENT_HEADER_BYTES as usize;
        while at < bytes.len() {
            if let Some((frame, payload)) = Frame::decode(&bytes[at..], segment.seed) {
                let payload = &bytes[at..][payload];
                let hard_state =
                    if frame.record == Record::HardState { record::decode_hard_state(payload) } else { None };
                self.accept(FoundFrame { frame, segment: segment.id, offset: at as u64, hard_state });
                at += frame.size();
            } else {
                self.stop_at(segment.id, at as u64);
                match record::find_frame(bytes, at + 8, segment.seed) {
                    Some(next) => at = next,
                    None => return,
                }
            }
        }
        // The segment is full to its last byte.
        self.stop_at(segment.id, bytes.len() as u64);
    }

    fn stop_at(&mut self, segment: u64, offset: u64) {
        let sequence = self.expected.unwrap_or(0);
        self.cut.get_or_insert(Cut { segment, offset, sequence });
    }

    /// Records that durable frames may have been lost here, whatever follows.
    fn record_loss_at(&mut self, segment: u64, offset: u64, reason: &'static str) {
        self.stop_at(segment, offset);
        self.record_loss(reason);
        self.end_is_unusable = true;
    }

    fn accept(&mut self, found: FoundFrame) {
        let sequence = found.frame.sequence;
        let starts_segment = found.offset == SEGMENT_HEADER_BYTES;
        let expected = match self.expected {
            // The oldest segment may start with any number. After unreadable bytes, a frame is only tentative.
            None if self.cut.is_none() && starts_segment => sequence,
            None => 0,
            Some(expected) => expected,
        };
        // Remains of a torn group: an earlier recovery was interrupted while clearing it.
        if sequence < expected {
            return;
        }
        if let Some(cut) = self.cut {
            if sequence == expected && starts_segment && self.tentative.is_empty() {
                self.cut = None;
            } else if found.frame.group_start > cut.sequence {
                self.record_loss("durable records are unreadable");
            } else {
                self.tentative.push(found);
                return;
            }
        } else if sequence > expected {
            self.stop_at(found.segment, found.offset);
            if found.frame.group_start > expected {
                self.record_loss("durable records are missing");
            } else {
                self.tentative.push(found);
                return;
            }
        }
        self.replay(found);
    }

    /// Records that the frames at the cut are lost for good. The frames after them were durable too, so they
    /// are replayed.
    fn record_loss(&mut self, reason: &'static str) {
        let Some(cut) = self.cut.take() else { return };
        let corruption = Corruption { shard: None, segment: cut.segment, offset: cut.offset, reason };
        tracing::error!(%corruption, "the raft log is damaged");
        self.losses.push(corruption);
        for found in std::mem::take(&mut self.tentative) {
            self.replay(found);
        }
    }

    fn end(&mut self) {
        if self.cut.is_some_and(|cut| cut.sequence == 0) {
            self.record_loss("the oldest segment does not start with the shards' hard states");
        }
    }

    fn replay(&mut self, found: FoundFrame) {
        let frame = found.frame;
        self.expected = Some(frame.sequence + 1);
        self.records += 1;
        self.ends.insert(found.segment, found.offset + frame.size() as u64);
        if frame.record == Record::Mark {
            return;
        }
        let losses = self.losses.len();
        let shard = self.shards.entry(frame.shard).or_default();
        let lost = shard.follow(&found);
        shard.losses_seen = losses;
        if let Some(reason) = lost {
            shard.mark_corrupt(found.frame.shard, found.segment, found.offset, reason);
        }
    }

    /// Returns where writing continues: at the cut, in the segment that contains it.
    fn resume(
        &mut self,
        segments: &mut BTreeMap<u64, Arc<Segment>>,
        pool: &SegmentPool,
        last_id: u64,
    ) -> Result<(Arc<Segment>, u64), StorageError> {
        self.clear_torn(segments)?;
        let cut = self.cut.filter(|_| !self.end_is_unusable);
        let Some(cut) = cut else {
            // The log is new or its end is unreadable: continue behind all existing segments.
            let segment = Arc::new(pool.take(last_id + 1)?);
            segments.insert(segment.id, Arc::clone(&segment));
            return Ok((segment, SEGMENT_HEADER_BYTES));
        };
        // Segments behind the cut hold no frames. One was prepared in advance; more than one is not expected.
        for segment in segments.split_off(&(cut.segment + 1)).into_values() {
            match Arc::try_unwrap(segment) {
                Ok(segment) if segment.id == cut.segment + 1 => pool.adopt_ready(segment),
                Ok(segment) => pool.retire([Arc::new(segment)]),
                Err(segment) => pool.retire([segment]),
            }
        }
        Ok((Arc::clone(&segments[&cut.segment]), cut.offset))
    }

    /// Overwrites the remains of a torn group. Its frames are valid and have the numbers that the next frames
    /// will get, so a later recovery must not find them behind those.
    fn clear_torn(&mut self, segments: &BTreeMap<u64, Arc<Segment>>) -> Result<(), StorageError> {
        let torn = std::mem::take(&mut self.tentative);
        self.torn_records = torn.len() as u64;
        let mut regions: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for found in &torn {
            let end = found.offset + found.frame.size() as u64;
            let start = match self.cut {
                Some(cut) if cut.segment == found.segment => cut.offset,
                _ => SEGMENT_HEADER_BYTES,
            };
            regions.entry(found.segment).or_insert((start, end)).1 = end;
        }
        for (id, (start, end)) in regions {
            let segment = &segments[&id];
            let zeros = vec![0; (end - start) as usize];
            segment.file.write_all_at(&zeros, start).map_err(StorageError::at("clear", &segment.path))?;
            segment.file.sync_data().map_err(StorageError::at("sync", &segment.path))?;
        }
        Ok(())
    }

    fn finish(mut self, segments: BTreeMap<u64, Arc<Segment>>, active: Arc<Segment>, offset: u64) -> LogInit {
        let losses = self.losses.len();
        for (id, end) in &self.ends {
            if let Some(segment) = segments.get(id) {
                segment.synced_end.store(*end, Ordering::Release);
            }
        }
        let mut retention = Retention::default();
        for (id, shard) in &mut self.shards {
            if shard.losses_seen < losses {
                let last = &self.losses[losses - 1];
                shard.mark_corrupt(*id, last.segment, last.offset, "this shard may have lost records");
            }
            if !shard.index.finish_recovery() {
                shard.mark_corrupt(*id, active.id, offset, "log entries are missing");
            }
            if shard.index.corruption.is_none() {
                for (index, place) in shard.index.places() {
                    let bytes = record::size_with_payload(place.length as usize) as u64;
                    retention.entry(*id, LogIndex::new(index), u64::from(place.segment), bytes);
                }
            }
        }
        let attributed = self.shards.values().filter_map(|shard| shard.index.corruption.clone());
        let corruptions = self.losses.iter().cloned().chain(attributed).collect();
        let shards = self.shards.iter().map(|(id, shard)| shard.report(*id)).collect();
        let recovered =
            RecoveryReport { shards, corruptions, records: self.records, torn_records: self.torn_records };
        let written = self
            .shards
            .iter()
            .map(|(id, shard)| (*id, WrittenState { hard: shard.index.hard, sequence: shard.sequence }))
            .collect();
        LogInit {
            recovered,
            shards: self
                .shards
                .into_iter()
                .map(|(id, shard)| (id, Arc::new(Mutex::new(shard.index))))
                .collect(),
            written,
            retention,
            segments,
            active,
            offset,
            next_sequence: self.expected.unwrap_or(FIRST_SEQUENCE),
            unreadable: Vec::new(),
        }
    }
}
