//! The writer: takes everything that is queued, writes it at once, syncs once, then calls all callbacks.
//!
//! The order of the queue is the order on disk and the order of callbacks. A group commit never spans
//! segments: a full segment is synced before the next one is written, so a frame in a later segment proves
//! that everything before that segment is durable. The writer has its own copy of the shards' states
//! (`WrittenState::hard`), as of the last frame encoded, and writes all of them at the start of each new segment.
//!
//! Nothing is retried after a failed write or sync: the kernel may have dropped the dirty pages, and a second
//! sync would report success (fsyncgate). Instead, the log latches the failure and fails every waiting operation.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rivermark_types::{LogIndex, ShardId};

use crate::cache::CacheLedger;
use crate::entry::EncodedPayload;
use crate::error::{LogFailed, StorageError};
use crate::hard_state::WrittenState;
use crate::index::EntryLocation;
use crate::on_durable::OnDurable;
use crate::queue::{Job, Operation, PendingWork, Wake};
use crate::record::{self, FRAME_BYTES, Frame, Record, SEGMENT_HEADER_BYTES};
use crate::segment::Segment;
use crate::shared::Shared;

/// Payload parts up to this size are copied next to their headers, which is cheaper than another slice.
const COPIED_PART_BYTES_MAX: usize = 2048;
/// A log that has been quiet for this long empties its cache. Followers that keep up have read it by then.
const CACHE_KEPT_FOR: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum Piece {
    Copied(Range<usize>),
    Shared(Bytes),
}

/// A change to apply once the group is synced.
#[derive(Debug)]
enum Effect {
    Entry { shard: ShardId, index: LogIndex, ticket: u64, place: EntryLocation, bytes: u64 },
    Record { shard: ShardId, record: Record },
}

/// Frames that are encoded but not yet written.
#[derive(Debug, Default)]
struct Group {
    start: u64,
    length: u64,
    records: u64,
    copied: Vec<u8>,
    pieces: Vec<Piece>,
    effects: Vec<Effect>,
    callbacks: Vec<OnDurable>,
}

impl Group {
    fn push_copied(&mut self, bytes: &[u8]) {
        let at = self.copied.len();
        self.copied.extend_from_slice(bytes);
        match self.pieces.last_mut() {
            Some(Piece::Copied(range)) if range.end == at => range.end += bytes.len(),
            _ => self.pieces.push(Piece::Copied(at..at + bytes.len())),
        }
        self.length += bytes.len() as u64;
    }

    fn push_part(&mut self, part: &Bytes) {
        if part.len() <= COPIED_PART_BYTES_MAX {
            self.push_copied(part);
        } else {
            self.pieces.push(Piece::Shared(part.clone()));
            self.length += part.len() as u64;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Writer {
    shared: Arc<Shared>,
    active: Arc<Segment>,
    /// Offset of the next frame.
    offset: u64,
    next_sequence: u64,
    shards: BTreeMap<ShardId, WrittenState>,
    group: Group,
    ledger: CacheLedger,
    /// The last frame on disk is a mark.
    marked: bool,
    /// The active segment may end with frames that an earlier process wrote and never synced, because it died.
    has_inherited_frames: bool,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        active: Arc<Segment>,
        offset: u64,
        next_sequence: u64,
        shards: BTreeMap<ShardId, WrittenState>,
    ) -> Self {
        let ledger = CacheLedger::default();
        let group = Group::default();
        shared.pool.request(active.id + 1);
        let marked = false;
        let has_inherited_frames = true;
        Self { shared, active, offset, next_sequence, shards, group, ledger, marked, has_inherited_frames }
    }

    /// Rewrites every shard's hard state, so that the outcome of recovery is durable.
    pub(crate) fn begin_session(&mut self) -> Result<(), StorageError> {
        self.rewrite_hard_states()?;
        self.flush()
    }

    fn rewrite_hard_states(&mut self) -> Result<(), StorageError> {
        let shards: Vec<ShardId> = self.shards.keys().copied().collect();
        shards.into_iter().try_for_each(|shard| self.put_hard_state(shard))
    }

    /// The writer thread's loop: commits until the log closes or fails.
    pub(crate) fn run(mut self) {
        loop {
            let cache_kept_for = (!self.ledger.is_empty()).then_some(CACHE_KEPT_FOR);
            let quiet = if self.marked { cache_kept_for } else { self.shared.options.quiet_mark };
            match self.shared.queue.wait(quiet) {
                Wake::Work => {
                    self.commit();
                    self.expire_cache();
                }
                Wake::Quiet if self.marked => self.shrink_cache(0),
                Wake::Quiet => self.mark(),
                Wake::Close => return self.close(),
            }
        }
    }

    /// Commits everything that is queued.
    pub(crate) fn commit(&mut self) {
        // After a failure, even a successful write proves nothing.
        if self.shared.queue.failed().is_some() {
            return;
        }
        let PendingWork { jobs, committed } = self.shared.queue.take();
        let mut jobs = jobs.into_iter();
        let result = jobs
            .by_ref()
            .try_for_each(|job| self.put_job(job))
            .and_then(|()| {
                committed.into_iter().try_for_each(|(shard, id)| self.put(shard, Record::Committed(id), None))
            })
            .and_then(|()| self.flush());
        if let Err(error) = result {
            let callbacks = std::mem::take(&mut self.group.callbacks);
            self.shared.fail(LogFailed::Storage(Arc::new(error)));
            let failed = self.shared.queue.failed().expect("just failed");
            for callback in callbacks.into_iter().chain(jobs.map(|job| job.on_durable)) {
                callback.fire(Err(failed.clone()));
            }
        }
    }

    /// Writes a mark behind the last frame, in a group commit of its own.
    pub(crate) fn mark(&mut self) {
        self.commit();
        if self.marked || self.shared.queue.failed().is_some() {
            return;
        }
        let result = self.put(ShardId::default(), Record::Mark, None).and_then(|()| self.flush());
        match result {
            Ok(()) => self.marked = true,
            Err(error) => self.shared.fail(LogFailed::Storage(Arc::new(error))),
        }
    }

    /// Commits everything that is queued, writes a mark, and rejects all later operations.
    pub(crate) fn close(&mut self) {
        self.mark();
        self.shared.fail(LogFailed::Closed);
    }

    fn put_job(&mut self, job: Job) -> Result<(), StorageError> {
        let result = match job.operation {
            Operation::Append(entries) => entries.into_iter().try_for_each(|(id, payload, ticket)| {
                self.put(job.shard, Record::Entry(id), Some((payload, ticket)))
            }),
            Operation::Record(record) => self.put(job.shard, record, None),
            Operation::MarkCorrupt => {
                self.shards.entry(job.shard).or_default().hard.corrupt = true;
                self.put_hard_state(job.shard)
            }
            Operation::RewriteHardStates => self.rewrite_hard_states(),
            Operation::Rotate => self.leave_segment(),
        };
        self.group.callbacks.push(job.on_durable);
        result
    }

    fn leave_segment(&mut self) -> Result<(), StorageError> {
        self.flush()?;
        self.rotate()?;
        // Old segments are retired after a write, and a node without replicas has no hard state to write.
        if self.group.records == 0 {
            self.put(ShardId::default(), Record::Mark, None)?;
            self.flush()?;
        }
        Ok(())
    }

    fn put(
        &mut self,
        shard: ShardId,
        record: Record,
        payload: Option<(EncodedPayload, u64)>,
    ) -> Result<(), StorageError> {
        let length = payload.as_ref().map_or(0, |(payload, _)| payload.len());
        self.ensure_space(record::size_with_payload(length))?;
        let offset = self.offset + self.group.length;
        match payload {
            Some((payload, ticket)) => {
                let bytes = self.encode(shard, record, payload.parts());
                let Record::Entry(id) = record else { unreachable!("only entries have tickets") };
                let place = place(self.active.id, offset, length);
                let effect = Effect::Entry { shard, index: id.index, ticket, place, bytes };
                self.group.effects.push(effect);
            }
            None => {
                self.encode(shard, record, std::iter::empty());
                self.group.effects.push(Effect::Record { shard, record });
            }
        }
        Ok(())
    }

    fn put_hard_state(&mut self, shard: ShardId) -> Result<(), StorageError> {
        let payload = record::encode_hard_state(&self.shards[&shard].hard);
        self.ensure_space(record::size_with_payload(payload.len()))?;
        self.encode(shard, Record::HardState, std::iter::once(&payload));
        Ok(())
    }

    /// Adds a frame to the group. Returns its size.
    fn encode<'a>(
        &mut self,
        shard: ShardId,
        record: Record,
        parts: impl Iterator<Item = &'a Bytes> + Clone,
    ) -> u64 {
        let shard_sequence = if record == Record::Mark {
            0
        } else {
            let written = self.shards.entry(shard).or_default();
            written.hard.apply(record);
            written.sequence += 1;
            written.sequence
        };
        if self.group.records == 0 {
            self.group.start = self.next_sequence;
        }
        let frame = Frame::new(record, shard, self.next_sequence, self.group.start, shard_sequence)
            .with_payload(self.active.seed, parts.clone());
        self.next_sequence += 1;
        self.group.records += 1;
        self.group.push_copied(&frame.encode(self.active.seed));
        for part in parts {
            self.group.push_part(part);
        }
        let padding = frame.size() - FRAME_BYTES - frame.payload_length as usize;
        self.group.push_copied(&[0; 8][..padding]);
        frame.size() as u64
    }

    fn ensure_space(&mut self, size: usize) -> Result<(), StorageError> {
        let fits =
            |writer: &Self| writer.offset + writer.group.length + size as u64 <= writer.active.capacity;
        if fits(self) {
            return Ok(());
        }
        self.flush()?;
        self.rotate()?;
        if fits(self) { Ok(()) } else { Err(self.no_space()) }
    }

    fn no_space(&self) -> StorageError {
        let full = std::io::Error::other("the shards' hard states leave no free space in a segment");
        StorageError::at("write", &self.active.path)(full)
    }

    /// Moves on to the next segment and writes all hard states there. The previous segment must already be
    /// written, and is synced if it may contain an earlier process's unsynced frames.
    fn rotate(&mut self) -> Result<(), StorageError> {
        // Frames that were encoded for this segment would not pass their checksums in the next, and recovery would drop them.
        assert_eq!(self.group.records, 0, "a group commit never spans segments");
        if std::mem::take(&mut self.has_inherited_frames) {
            self.active.file.sync_data().map_err(StorageError::at("sync", &self.active.path))?;
        }
        let next = Arc::new(self.shared.pool.take_urgently(self.active.id + 1)?);
        self.shared.segments.write().insert(next.id, Arc::clone(&next));
        self.shared.pool.request(next.id + 1);
        self.active = next;
        self.offset = SEGMENT_HEADER_BYTES;
        for shard in self.shards.keys().copied().collect::<Vec<_>>() {
            let payload = record::encode_hard_state(&self.shards[&shard].hard);
            let size = record::size_with_payload(payload.len()) as u64;
            if self.offset + self.group.length + size > self.active.capacity {
                return Err(self.no_space());
            }
            self.encode(shard, Record::HardState, std::iter::once(&payload));
        }
        Ok(())
    }

    /// Writes and syncs the group, then publishes it and calls its callbacks.
    fn flush(&mut self) -> Result<(), StorageError> {
        if self.group.records == 0 {
            self.fire();
            return Ok(());
        }
        // Recovery reads no frame beyond the segment's length.
        assert!(self.offset + self.group.length <= self.active.capacity, "a group commit fits its segment");
        let path = &self.active.path;
        let mut slices: Vec<IoSlice<'_>> = self
            .group
            .pieces
            .iter()
            .map(|piece| match piece {
                Piece::Copied(range) => IoSlice::new(&self.group.copied[range.clone()]),
                Piece::Shared(bytes) => IoSlice::new(bytes),
            })
            .collect();
        self.shared.counters.lock().busy_since = Some(Instant::now());
        let written = self.active.file.write_all_vectored_at(&mut slices, self.offset);
        drop(slices);
        written.map_err(StorageError::at("write", path))?;
        let start = Instant::now();
        self.active.file.sync_data().map_err(StorageError::at("sync", path))?;
        self.has_inherited_frames = false;
        self.count(start.elapsed());
        self.offset += self.group.length;
        self.active.synced_end.store(self.offset, Ordering::Release);
        self.marked = false;
        self.publish(start);
        self.fire();
        self.group.records = 0;
        self.group.length = 0;
        self.group.pieces.clear();
        self.group.copied.clear();
        self.retire();
        Ok(())
    }

    fn count(&self, sync_time: Duration) {
        let is_entry = |effect: &&Effect| matches!(effect, Effect::Entry { .. });
        let mut counters = self.shared.counters.lock();
        counters.bytes_written += self.group.length;
        counters.syncs += 1;
        counters.records += self.group.records;
        counters.entries += self.group.effects.iter().filter(is_entry).count() as u64;
        counters.sync_times.record(sync_time);
        counters.busy_since = None;
    }

    /// Publishes the locations of the group's entries, updates the retention, and evicts from the cache.
    fn publish(&mut self, written_at: Instant) {
        let effects = std::mem::take(&mut self.group.effects);
        let mut retention = self.shared.retention.lock();
        for effect in &effects {
            match *effect {
                Effect::Entry { shard, index, place, bytes, .. } => {
                    retention.entry(shard, index, u64::from(place.segment), bytes);
                }
                Effect::Record { shard, record } => retention.apply(shard, record),
            }
        }
        drop(retention);
        for effect in effects {
            if let Effect::Entry { shard, index, ticket, place, bytes } = effect {
                self.shared.cell(shard).lock().publish(index, ticket, place);
                self.ledger.add(shard, ticket, bytes, written_at);
            }
        }
        self.shrink_cache(self.shared.options.cache_bytes);
    }

    fn shrink_cache(&mut self, bytes_max: u64) {
        let shared = &self.shared;
        self.ledger.shrink(bytes_max, |shard, ticket| shared.cell(shard).lock().evict(ticket));
    }

    /// Only the writer's own thread does this, because the other modes must not depend on the real time.
    fn expire_cache(&mut self) {
        let shared = &self.shared;
        self.ledger.expire(|shard, ticket| shared.cell(shard).lock().evict(ticket));
    }

    fn fire(&mut self) {
        debug_assert!(self.group.effects.is_empty(), "callbacks are called only after the sync");
        for callback in self.group.callbacks.drain(..) {
            callback.fire(Ok(()));
        }
    }

    /// Retires the segments that no shard needs. The active one always stays, because it holds the hard states.
    fn retire(&self) {
        let needed = self.shared.retention.lock().oldest_needed().unwrap_or(self.active.id);
        let mut segments = self.shared.segments.write();
        let kept = segments.split_off(&needed.min(self.active.id));
        let gone = std::mem::replace(&mut *segments, kept);
        drop(segments);
        if !gone.is_empty() {
            self.shared.pool.retire(gone.into_values());
        }
    }
}

fn place(segment: u64, offset: u64, length: usize) -> EntryLocation {
    let small = |value: u64| u32::try_from(value).expect("segment ids and offsets stay below 2^32");
    EntryLocation { segment: small(segment), offset: small(offset), length: small(length as u64) }
}
