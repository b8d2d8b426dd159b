//! The public entry point: opens a node's log, provides handles to shards, reports counters, and closes the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use parking_lot::{Mutex, RwLock};
use rivermark_fs::{SharedFileSystem, create_durably, spawn_in_background};
use rivermark_types::ShardId;

use crate::counters::Counters;
use crate::erasure::Erasure;
use crate::error::{Corruption, LogError, LogFailed, OpenError, StorageError};
use crate::handle::Handle;
use crate::on_durable::OnDurable;
use crate::options::{Options, SegmentPreparation, WriterMode};
use crate::queue::{Job, Operation, Queue};
use crate::recovery::{self, RecoveryReport};
use crate::scrub::ScrubReport;
use crate::segment::Segment;
use crate::segment_pool::SegmentPool;
use crate::shard_log::ShardLog;
use crate::shared::Shared;
use crate::writer::Writer;

/// The durable log of all shards of a node. Clones are handles to the same log. It closes when the last
/// handle is dropped, counting the shards' handles. Only one process at a time may open a directory.
#[derive(Debug, Clone)]
pub struct RaftLog {
    pub(crate) handle: Arc<Handle>,
}

impl RaftLog {
    /// Opens the log in `directory`, creating it if necessary, and recovers what a crash left behind.
    ///
    /// Damage does not prevent opening. The affected shards are listed in [`RecoveryReport`], and every call on
    /// them returns [`crate::LogError::Corrupt`] until they are forgotten.
    ///
    /// # Errors
    /// A file operation failed, a segment has a newer format, or an option is out of range.
    pub fn open(
        fs: SharedFileSystem,
        directory: impl Into<PathBuf>,
        options: Options,
    ) -> Result<(Self, RecoveryReport), OpenError> {
        options.check()?;
        let directory: PathBuf = directory.into();
        // The directory's name must survive a power cut just as its content does.
        create_durably(&*fs, &directory).map_err(StorageError::at("create", &directory))?;
        let pool = SegmentPool::new(Arc::clone(&fs), directory.clone(), &options);
        let found = recovery::recover(&fs, &directory, &pool)?;
        let shared = Arc::new(Shared {
            fs: Arc::clone(&fs),
            directory: directory.clone(),
            options,
            queue: Queue::default(),
            pool,
            segments: RwLock::new(found.segments),
            retention: Mutex::new(found.retention),
            counters: Mutex::default(),
            shards: RwLock::new(found.shards),
        });
        let mut writer =
            Writer::new(Arc::clone(&shared), found.active, found.offset, found.next_sequence, found.written);
        writer.begin_session()?;
        set_aside(&fs, &directory, &found.unreadable)?;
        let handle = Handle {
            shared,
            writer: Mutex::new(None),
            is_paused: false.into(),
            threads: Mutex::default(),
            unattributed_damage: found.recovered.unattributed().cloned(),
        };
        start(&handle, writer).map_err(StorageError::at("start a thread for", &directory))?;
        Ok((Self { handle: Arc::new(handle) }, found.recovered))
    }

    /// Returns a handle to one shard's log, which is empty if the shard is new. If recovery lost frames that
    /// it could not attribute, a shard of which the log has no trace is corrupt until it is forgotten.
    pub fn shard(&self, shard: ShardId) -> ShardLog {
        let shared = &self.handle.shared;
        let known = shared.shards.read().contains_key(&shard);
        let cell = shared.cell(shard);
        if let Some(unattributed_damage) = self.handle.unattributed_damage.as_ref().filter(|_| !known) {
            let mut index = cell.lock();
            // Store it durably; otherwise the shard would count as healthy once the damaged segment is recycled.
            let job = || Job { shard, operation: Operation::MarkCorrupt, on_durable: OnDurable::ignore() };
            index.hard.corrupt = true;
            index.corruption = Some(Corruption { shard: Some(shard), ..unattributed_damage.clone() });
            // If this fails, the log has failed, and then it rejects everything anyway.
            let _ = shared.queue.push(job);
            drop(index);
            self.handle.commit_inline();
        }
        ShardLog::new(shard, cell, Arc::clone(&self.handle))
    }

    /// All shards that the log knows.
    pub fn shards(&self) -> Vec<ShardId> {
        self.handle.shared.shards.read().keys().copied().collect()
    }

    /// Commits everything queued, on the calling thread. For [`WriterMode::Manual`].
    pub fn commit_waiting(&self) {
        self.handle.commit_waiting();
    }

    /// Pauses or resumes the commits of [`WriterMode::Inline`], which is how a simulation makes them slow. Returns whether any
    /// operations are queued.
    pub fn set_paused(&self, is_paused: bool) -> bool {
        self.handle.is_paused.store(is_paused, std::sync::atomic::Ordering::Relaxed);
        self.handle.commit_inline();
        self.handle.shared.queue.has_jobs()
    }

    /// Removes the purged segments kept for reuse, to free disk space.
    ///
    /// # Errors
    /// A file could not be removed. It is removed when the log is next opened.
    pub fn release_spares(&self) -> Result<(), StorageError> {
        self.handle.shared.pool.release_spares()
    }

    /// The disk needs space for two more segments.
    pub fn begin_erasure(&self) -> Erasure {
        Erasure::begin(Arc::clone(&self.handle))
    }

    pub fn counters(&self) -> Counters {
        let shared = &self.handle.shared;
        let pool = shared.pool.counters();
        Counters {
            segments: shared.segments.read().len() as u64,
            spare_segments: pool.spares,
            segments_retired: pool.retired,
            segment_failures: pool.failures,
            log_bytes: shared.retention.lock().bytes_by_shard(),
            ..shared.counters.lock().clone()
        }
    }

    /// How long the group commit in progress has lasted. Unlike the sync latencies, this reveals a disk that hangs.
    pub fn busy_for(&self) -> Duration {
        self.handle.shared.counters.lock().busy_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The longest sync since the last call; zero if there was none.
    pub fn take_longest_sync(&self) -> Duration {
        let mut counters = self.handle.shared.counters.lock();
        Duration::from_micros(std::mem::take(&mut counters.sync_times.recent_max_us))
    }

    /// Size of a shard's live entries, as in [`Counters::log_bytes`].
    pub fn bytes_of(&self, shard: ShardId) -> u64 {
        self.handle.shared.retention.lock().bytes_of(shard)
    }

    /// Total size of the segments that must stay because this shard still needs the oldest of them; zero if
    /// the shard has no entries. Purging the shard frees only the segments that no other shard pins.
    pub fn bytes_pinned_by(&self, shard: ShardId) -> u64 {
        let shared = &self.handle.shared;
        let Some(oldest) = shared.retention.lock().oldest_needed_by(shard) else { return 0 };
        shared.segments.read().range(oldest..).map(|(_, segment)| segment.capacity).sum()
    }

    /// The size of the log's files: its segments, the one that is kept ready, and the spares.
    pub fn disk_bytes(&self) -> u64 {
        let shared = &self.handle.shared;
        let files = shared.segments.read().len() as u64 + 1 + shared.pool.counters().spares;
        files * shared.options.segment_bytes
    }

    /// The size of the full segments that this shard keeps.
    pub fn full_bytes_pinned_by(&self, shard: ShardId) -> u64 {
        self.bytes_pinned_by(shard).saturating_sub(self.handle.shared.options.segment_bytes)
    }

    /// Set if the log has stopped.
    pub fn failure(&self) -> Option<LogFailed> {
        self.handle.shared.queue.failed()
    }

    /// Commits everything queued, writes a mark at the end of the log, and stops it. Later calls fail.
    pub fn close(&self) {
        self.handle.close();
    }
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
                tracing::error!(target: "rivermark_raft_log::scrub", %segment, offsets = ?damaged, "a raft log segment is damaged");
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
        tracing::warn!(target: "rivermark_raft_log::scrub", %segment, "the header of a raft log segment was damaged and will be rewritten");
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
        // Also during a pause, which only this thread could end.
        if shared.options.writer == WriterMode::Inline {
            self.handle.commit_waiting();
        }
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

/// Keeps damaged files for later investigation, under names that recovery ignores. This loses nothing: by now
/// it is durable which shards they affected.
fn set_aside(fs: &SharedFileSystem, directory: &Path, paths: &[PathBuf]) -> Result<(), StorageError> {
    for path in paths {
        tracing::error!(path = %path.display(), "a raft log segment is unreadable; renaming it to *.damaged");
        fs.rename(path, &path.with_extension("damaged")).map_err(StorageError::at("rename", path))?;
        fs.sync_directory(directory).map_err(StorageError::at("sync", directory))?;
    }
    Ok(())
}

fn start(handle: &Handle, writer: Writer) -> std::io::Result<()> {
    let options = &handle.shared.options;
    let mut threads = handle.threads.lock();
    if options.preparation == SegmentPreparation::Background {
        let shared = Arc::clone(&handle.shared);
        threads.push(spawn_in_background("raft-log-segments", move || shared.pool.run())?);
    }
    match options.writer {
        WriterMode::Thread => {
            threads.push(thread::Builder::new().name("raft-log-writer".into()).spawn(move || writer.run())?);
        }
        WriterMode::Inline | WriterMode::Manual => *handle.writer.lock() = Some(writer),
    }
    Ok(())
}

fn read_failed(error: StorageError) -> LogError {
    LogError::Read(Arc::new(error))
}
