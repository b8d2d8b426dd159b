//! One shard's log: a cheap handle that queues operations and reads entries.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rivermark_types::{LogIndex, ShardId};

use crate::entry::{EncodedPayload, LogEntry, LogId, Outline, ShardLogState, StoredEntry, Vote};
use crate::error::{AppendError, Corruption, LogError, LogFailed};
use crate::handle::Handle;
use crate::index::{EntryLocation, EntrySource, ShardIndex};
use crate::on_durable::OnDurable;
use crate::queue::{Job, Operation};
use crate::record::Record;
use crate::segment::{EntryReadError, Segment};

/// Entries within such an aligned part of a segment are read at once. Otherwise a follower would catch up by one entry for each read.
const READ_WINDOW_BYTES: u64 = 256 << 10;

/// A handle to one shard's log. Operations take effect in memory at once, in the order of the calls, and on
/// disk in the same order; the `OnDurable` callback reports when. If a call fails, its `OnDurable` is dropped.
///
/// Unless documented otherwise, methods fail if the log has failed or the shard is corrupt.
#[derive(Debug, Clone)]
pub struct ShardLog {
    shard: ShardId,
    cell: Arc<Mutex<ShardIndex>>,
    handle: Arc<Handle>,
}

impl ShardLog {
    pub(crate) fn new(shard: ShardId, cell: Arc<Mutex<ShardIndex>>, handle: Arc<Handle>) -> Self {
        Self { shard, cell, handle }
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Appends entries. They are readable on return.
    ///
    /// # Errors
    /// Nothing is appended if the log has failed, the shard is corrupt, an entry is too large, or an index
    /// does not follow the previous one. The first entry of a log without a purge point may have any index.
    pub fn append(&self, entries: Vec<LogEntry>, on_durable: OnDurable) -> Result<(), LogError> {
        let mut index = self.readable()?;
        self.check(&index, &entries)?;
        let shared = &self.handle.shared;
        shared.queue.push(|| {
            let entries = entries
                .into_iter()
                .map(|entry| (entry.id, entry.payload.clone(), index.append(entry.id, entry.payload)))
                .collect();
            Job { shard: self.shard, operation: Operation::Append(entries), on_durable }
        })?;
        drop(index);
        self.handle.commit_inline();
        Ok(())
    }

    fn check(&self, index: &ShardIndex, entries: &[LogEntry]) -> Result<(), AppendError> {
        let max = self.handle.shared.options.payload_bytes_max();
        let mut range = index.hard.range;
        for entry in entries {
            let bytes = entry.payload.len();
            if bytes > max {
                return Err(AppendError::TooLarge { bytes, max });
            }
            if !range.accepts(entry.id.index.get()) {
                let expected = LogIndex::new(range.next.unwrap_or(0));
                return Err(AppendError::NotConsecutive { index: entry.id.index, expected });
            }
            range.append(entry.id.index.get());
        }
        Ok(())
    }

    /// Stores the shard's vote. A node must not act on a vote before it is durable.
    pub fn save_vote(&self, vote: Vote, on_durable: OnDurable) -> Result<(), LogError> {
        self.queue(Record::Vote(vote), on_durable)
    }

    /// Records the shard's commit index as a hint, which becomes durable with the next group commit.
    pub fn save_committed(&self, committed: Option<LogId>) -> Result<(), LogError> {
        let mut index = self.readable()?;
        self.handle.shared.queue.push_committed(self.shard, committed)?;
        index.apply(Record::Committed(committed));
        Ok(())
    }

    /// Drops the entries after `last_kept`, or all of them if it is `None`.
    pub fn truncate_after(&self, last_kept: Option<LogIndex>, on_durable: OnDurable) -> Result<(), LogError> {
        self.queue(Record::Truncate(last_kept), on_durable)
    }

    /// Drops the entries up to `id`. If `id` lies beyond the last entry, the log continues after it, as it
    /// does after installing a snapshot.
    pub fn purge(&self, id: LogId, on_durable: OnDurable) -> Result<(), LogError> {
        self.queue(Record::Purge(id), on_durable)
    }

    /// Erases the shard from this node, including its vote, and clears its corruption. This is safe only if
    /// the node will not vote or lead for the shard under its old identity.
    ///
    /// # Errors
    /// Only if the log has failed.
    pub fn forget(&self, on_durable: OnDurable) -> Result<(), LogError> {
        self.queue_on(self.cell.lock(), Record::Forget, on_durable)
    }

    /// Takes the shard out of service because its durable bytes are damaged. This survives restarts and lasts
    /// until the shard is forgotten.
    ///
    /// # Errors
    /// Only if the log has failed.
    pub fn mark_corrupt(&self, corruption: Corruption, on_durable: OnDurable) -> Result<(), LogFailed> {
        let mut index = self.cell.lock();
        let job = || Job { shard: self.shard, operation: Operation::MarkCorrupt, on_durable };
        self.handle.shared.queue.push(job)?;
        index.hard.corrupt = true;
        index.corruption.get_or_insert(corruption);
        drop(index);
        self.handle.commit_inline();
        Ok(())
    }

    fn queue(&self, record: Record, on_durable: OnDurable) -> Result<(), LogError> {
        self.queue_on(self.healthy()?, record, on_durable)
    }

    fn queue_on(
        &self,
        mut index: MutexGuard<'_, ShardIndex>,
        record: Record,
        on_durable: OnDurable,
    ) -> Result<(), LogError> {
        self.handle.shared.queue.push(|| {
            index.apply(record);
            Job { shard: self.shard, operation: Operation::Record(record), on_durable }
        })?;
        drop(index);
        self.handle.commit_inline();
        Ok(())
    }

    /// Locks the index. Fails if the shard is corrupt.
    fn healthy(&self) -> Result<MutexGuard<'_, ShardIndex>, LogError> {
        let index = self.cell.lock();
        match &index.corruption {
            Some(corruption) => Err(corruption.clone().into()),
            None => Ok(index),
        }
    }

    /// Does the same as [`Self::healthy`], but also fails if the log has failed.
    fn readable(&self) -> Result<MutexGuard<'_, ShardIndex>, LogError> {
        match self.handle.shared.queue.failed() {
            Some(failed) => Err(failed.into()),
            None => self.healthy(),
        }
    }

    /// Returns the corruption that has put the shard out of service, if any.
    pub fn corruption(&self) -> Option<Corruption> {
        self.cell.lock().corruption.clone()
    }

    /// A committed entry that a leader has asked to replace since the start, if any. It means that the shard
    /// has two conflicting histories.
    pub fn contradicted(&self) -> Option<LogId> {
        self.cell.lock().contradicted
    }

    /// Drops the entries after `last_kept` at the leader's request.
    ///
    /// # Errors
    /// If one of the entries is committed, nothing is dropped, and [`Self::contradicted`] returns it from
    /// then on. Also fails if the log has failed or the shard is corrupt.
    pub(crate) fn follow_leader(&self, last_kept: Option<LogIndex>) -> Result<(), LogError> {
        self.keep_committed(|committed| last_kept < Some(committed))?;
        self.truncate_after(last_kept, OnDurable::ignore())
    }

    /// Like [`Self::append`], and fails like [`Self::follow_leader`] if the entries would replace committed ones.
    pub(crate) fn append_from_leader(
        &self,
        entries: Vec<LogEntry>,
        on_durable: OnDurable,
    ) -> Result<(), LogError> {
        let first = entries.first().map(|entry| entry.id.index);
        self.append(entries, on_durable).or_else(|error| {
            self.keep_committed(|committed| first.is_some_and(|first| first <= committed))?;
            Err(error)
        })
    }

    fn keep_committed(&self, is_replaced: impl Fn(LogIndex) -> bool) -> Result<(), LogError> {
        let Some(committed) = self.committed()?.filter(|committed| is_replaced(committed.index)) else {
            return Ok(());
        };
        self.cell.lock().contradicted = Some(committed);
        Err(LogError::Contradicted(committed))
    }

    /// The vote last saved.
    pub fn vote(&self) -> Result<Option<Vote>, LogError> {
        Ok(self.readable()?.hard.vote)
    }

    /// The commit hint last saved.
    pub fn committed(&self) -> Result<Option<LogId>, LogError> {
        Ok(self.readable()?.hard.committed)
    }

    /// The range of entries in the log.
    pub fn state(&self) -> Result<ShardLogState, LogError> {
        let index = self.readable()?;
        let range = index.hard.range;
        Ok(ShardLogState { purged: range.purged, first: index.id_at(range.first), last: index.last() })
    }

    /// The id of the entry at an index; `None` if the log does not hold it.
    pub fn id_at(&self, index: LogIndex) -> Result<Option<LogId>, LogError> {
        Ok(self.readable()?.id_at(index.get()))
    }

    /// Returns the total payload size of the entries after `last`, or of all entries if it is `None`. Returns `None` if some of them are
    /// purged.
    pub fn bytes_after(&self, last: Option<LogIndex>) -> Result<Option<u64>, LogError> {
        Ok(self.readable()?.bytes_from(last.map_or(0, |last| last.get() + 1)))
    }

    /// The last entry on disk or, if there is none, the last purged one.
    pub fn last_durable(&self) -> Result<Option<LogId>, LogError> {
        Ok(self.readable()?.last_durable())
    }

    /// The last entry of each leader, in log order.
    pub fn leader_ends(&self) -> Result<Vec<LogId>, LogError> {
        Ok(self.readable()?.leader_ends().collect())
    }

    pub fn outline(&self) -> Result<Outline, LogError> {
        let index = self.readable()?;
        let range = index.hard.range;
        let mut runs: Vec<_> = range.purged.iter().map(|id| (id.leader, id.index..=id.index)).collect();
        let mut first = range.first;
        for end in index.leader_ends() {
            runs.push((end.leader, LogIndex::new(first)..=end.index));
            first = end.index.get() + 1;
        }
        // A hint may be ahead of the log, whose tail may then still be one that is about to be replaced.
        let hint = index.hard.committed.filter(|id| index.id_at(id.index.get()) == Some(*id));
        Ok(Outline { runs, committed: hint.or(range.purged), vote: index.hard.vote })
    }

    /// The checksum of an entry's payload; `None` if the log does not hold that entry or cannot read it.
    pub fn checksum_of(&self, id: LogId) -> Option<u32> {
        let entries = self.read(id.index..LogIndex::new(id.index.get() + 1), 0).ok()?;
        entries.first().filter(|entry| entry.id == id).map(|entry| entry.payload.checksum())
    }

    /// Returns the entries of a range that the log holds, in order and without holes: about `bytes_max` of
    /// payload, but at least one entry. Entries read from disk are verified.
    ///
    /// # Errors
    /// The log has failed, a read failed, or the shard is corrupt. Damaged entries are never returned.
    pub fn read(&self, range: Range<LogIndex>, bytes_max: usize) -> Result<Vec<StoredEntry>, LogError> {
        'again: loop {
            let located = locate(&*self.readable()?, &range, bytes_max);
            self.count_reads(&located);
            let mut entries = Vec::with_capacity(located.len());
            for run in located.chunk_by(|(_, one), (_, next)| share_a_read(one, next)) {
                if let Some(together) = self.read_together(run) {
                    entries.extend(together);
                    continue;
                }
                for (id, source) in run {
                    let Some(payload) = self.read_one(*id, source)? else { continue 'again };
                    entries.push(StoredEntry { id: *id, payload });
                }
            }
            return Ok(entries);
        }
    }

    /// Reads neighbours on the disk at once. `None` for a single entry, and after any failure, whose cause single reads then find.
    fn read_together(&self, run: &[(LogId, EntrySource)]) -> Option<Vec<StoredEntry>> {
        if run.len() < 2 {
            return None;
        }
        let on_disk = |(id, source): &(LogId, EntrySource)| match source {
            EntrySource::OnDisk(place) => Some((*id, *place)),
            EntrySource::Cached(_) => None,
        };
        let places: Vec<_> = run.iter().map(on_disk).collect::<Option<_>>()?;
        let payloads = self.segment_of(places[0].1)?.read_entries(self.shard, &places)?;
        let entry = |((id, _), payload): (_, Bytes)| StoredEntry { id, payload: payload.into() };
        Some(places.into_iter().zip(payloads).map(entry).collect())
    }

    /// `None` if the entry was dropped while it was being read. Its segment may have been reused.
    fn read_one(&self, id: LogId, source: &EntrySource) -> Result<Option<EncodedPayload>, LogError> {
        let place = match source {
            EntrySource::Cached(payload) => return Ok(Some(payload.clone())),
            EntrySource::OnDisk(place) => *place,
        };
        match self.read_from_disk(id, place) {
            Ok(payload) => Ok(Some(payload)),
            Err(error) if self.is_still_at(id, place)? => {
                if let LogError::Corrupt(corruption) = &error {
                    self.mark_corrupt(corruption.clone(), OnDurable::ignore())?;
                }
                Err(error)
            }
            Err(_) => Ok(None),
        }
    }

    fn segment_of(&self, place: EntryLocation) -> Option<Arc<Segment>> {
        self.handle.shared.segments.read().get(&u64::from(place.segment)).cloned()
    }

    /// Like [`Self::read`], but returns `None` if that would need the disk.
    pub(crate) fn read_cached(
        &self,
        range: &Range<LogIndex>,
        bytes_max: usize,
    ) -> Result<Option<Vec<StoredEntry>>, LogError> {
        let cached = |(id, source)| match source {
            EntrySource::Cached(payload) => Some(StoredEntry { id, payload }),
            EntrySource::OnDisk(_) => None,
        };
        let located = locate(&*self.readable()?, range, bytes_max);
        let entries: Option<Vec<_>> = located.into_iter().map(cached).collect();
        self.handle.shared.counters.lock().cache_hits += entries.as_ref().map_or(0, Vec::len) as u64;
        Ok(entries)
    }

    fn is_still_at(&self, id: LogId, place: EntryLocation) -> Result<bool, LogError> {
        let now = self.readable()?.locate(id.index);
        Ok(matches!(now, Some((now_id, EntrySource::OnDisk(now))) if (now_id, now) == (id, place)))
    }

    fn count_reads(&self, located: &[(LogId, EntrySource)]) {
        let cached = located.iter().filter(|(_, located)| matches!(located, EntrySource::Cached(_))).count();
        let mut counters = self.handle.shared.counters.lock();
        counters.cache_hits += cached as u64;
        counters.cache_misses += (located.len() - cached) as u64;
    }

    fn read_from_disk(&self, id: LogId, place: EntryLocation) -> Result<EncodedPayload, LogError> {
        let corrupt = || Corruption {
            shard: Some(self.shard),
            segment: u64::from(place.segment),
            offset: u64::from(place.offset),
            reason: "a log entry fails its checksum",
        };
        let segment = self.segment_of(place).ok_or_else(corrupt)?;
        match segment.read_entry(self.shard, id, place) {
            Ok(payload) => Ok(payload.into()),
            Err(EntryReadError::Mismatch) => Err(corrupt().into()),
            Err(EntryReadError::Io(error)) => Err(LogError::Read(Arc::new(error))),
        }
    }
}

/// Whether two consecutive entries lie on the disk within one window.
fn share_a_read(one: &EntrySource, next: &EntrySource) -> bool {
    let (EntrySource::OnDisk(one), EntrySource::OnDisk(next)) = (one, next) else { return false };
    one.segment == next.segment
        && one.offset < next.offset
        && u64::from(one.offset) / READ_WINDOW_BYTES == next.end() / READ_WINDOW_BYTES
}

/// Locates the entries of a range, all at the same moment.
fn locate(index: &ShardIndex, range: &Range<LogIndex>, bytes_max: usize) -> Vec<(LogId, EntrySource)> {
    let first = index.hard.range.first.max(range.start.get());
    let mut bytes = 0;
    let mut entries = Vec::new();
    for at in first..range.end.get() {
        if bytes >= bytes_max && bytes > 0 {
            break;
        }
        let Some((id, located)) = index.locate(LogIndex::new(at)) else { break };
        bytes += match &located {
            EntrySource::Cached(payload) => payload.len(),
            EntrySource::OnDisk(place) => place.length as usize,
        };
        entries.push((id, located));
    }
    entries
}
