//! The pool of segment files: zero-filled in advance, and recycled once purged.
//!
//! One segment is kept ready behind the active one, already under its final name; recovery reads it as an
//! empty end of the log. Segments are retired from the oldest on, and each removal is made durable before the
//! next, so that a crash never leaves a hole between segments.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use rivermark_fs::SharedFileSystem;

use crate::error::StorageError;
use crate::options::SegmentPreparation;
use crate::segment::{self, Segment};

#[derive(Debug, Default)]
struct State {
    spares: Vec<PathBuf>,
    next_spare_number: u64,
    ready: Option<Segment>,
    /// Id of the segment to prepare.
    wanted: Option<u64>,
    /// The background thread is preparing a segment.
    preparing: bool,
    /// The writer has filled the active segment, and waits for the next.
    is_awaited: bool,
    retiring: VecDeque<PathBuf>,
    /// While there are any, files are not recycled.
    erasures: usize,
    retired: u64,
    failures: u64,
    closing: bool,
}

#[derive(Debug)]
pub(crate) struct SegmentPool {
    fs: SharedFileSystem,
    directory: PathBuf,
    segment_bytes: u64,
    spares_max: usize,
    preparation: SegmentPreparation,
    state: Mutex<State>,
    changed: Condvar,
}

pub(crate) struct PoolCounters {
    pub(crate) spares: u64,
    pub(crate) retired: u64,
    pub(crate) failures: u64,
}

impl SegmentPool {
    pub(crate) fn new(fs: SharedFileSystem, directory: PathBuf, options: &crate::Options) -> Self {
        Self {
            fs,
            directory,
            segment_bytes: options.segment_bytes,
            spares_max: options.spare_segments_max,
            preparation: options.preparation,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Takes over a spare file that an earlier run left behind. `number` is the one in its name.
    pub(crate) fn adopt_spare(&self, path: PathBuf, number: u64) -> Result<(), StorageError> {
        let length = self.fs.open(&path).and_then(|file| file.length());
        let length = length.map_err(StorageError::at("stat", &path))?;
        let mut state = self.state.lock();
        state.next_spare_number = state.next_spare_number.max(number + 1);
        // A crash may have interrupted writing the file, leaving it too short.
        if length == self.segment_bytes && state.spares.len() < self.spares_max {
            state.spares.push(path);
            return Ok(());
        }
        self.fs.remove(&path).map_err(StorageError::at("remove", &path))
    }

    /// Takes over a segment that an earlier run prepared.
    pub(crate) fn adopt_ready(&self, segment: Segment) {
        self.state.lock().ready = Some(segment);
    }

    /// Asks the background thread to prepare segment `id`.
    pub(crate) fn request(&self, id: u64) {
        if self.preparation == SegmentPreparation::Background {
            let mut state = self.state.lock();
            if state.ready.as_ref().is_none_or(|ready| ready.id != id) {
                state.wanted = Some(id);
                // Notify after unlocking, for the same reason as in `Queue::push`.
                drop(state);
                self.changed.notify_all();
            }
        }
    }

    /// Returns segment `id`, ready for writing. Waits until it is prepared, or prepares it here.
    pub(crate) fn take(&self, id: u64) -> Result<Segment, StorageError> {
        let mut state = self.state.lock();
        while state.preparing {
            self.changed.wait(&mut state);
        }
        state.wanted = None;
        if let Some(ready) = state.ready.take_if(|ready| ready.id == id) {
            return Ok(ready);
        }
        drop(state);
        self.prepare(id)
    }

    /// Like [`Self::take`], for a writer that has entries waiting. If it is faster than the background thread, the rest
    /// of the segment is only allocated, not zero-filled.
    pub(crate) fn take_urgently(&self, id: u64) -> Result<Segment, StorageError> {
        self.state.lock().is_awaited = self.preparation == SegmentPreparation::Background;
        let taken = self.take(id);
        self.state.lock().is_awaited = false;
        taken
    }

    fn prepare(&self, id: u64) -> Result<Segment, StorageError> {
        let (spare, number) = {
            let mut state = self.state.lock();
            let number = state.next_spare_number;
            state.next_spare_number += 1;
            (if state.erasures == 0 { state.spares.pop() } else { None }, number)
        };
        let path = match spare {
            Some(path) => path,
            None => {
                let path = segment::spare_path(&self.directory, number);
                let is_awaited = || self.state.lock().is_awaited;
                if let Err(error) = segment::create_zeroed(&self.fs, &path, self.segment_bytes, is_awaited) {
                    // Free the space used so far if the disk is full. If this fails, the next start removes the file.
                    let _ = self.fs.remove(&path);
                    return Err(error);
                }
                path
            }
        };
        segment::activate(&self.fs, &self.directory, &path, id)
    }

    /// Recycles or removes segments, which must be ordered from the oldest on.
    pub(crate) fn retire(&self, segments: impl IntoIterator<Item = Arc<Segment>>) {
        let mut state = self.state.lock();
        state.retiring.extend(segments.into_iter().map(|segment| segment.path.clone()));
        debug_assert!(state.retiring.iter().is_sorted(), "segments are retired from the oldest on");
        if state.retiring.is_empty() {
            return;
        }
        match self.preparation {
            SegmentPreparation::Background => {
                drop(state);
                self.changed.notify_all();
            }
            SegmentPreparation::OnDemand => {
                drop(state);
                self.retire_waiting();
            }
        }
    }

    /// Removes the spare files.
    pub(crate) fn release_spares(&self) -> Result<(), StorageError> {
        loop {
            let Some(path) = self.state.lock().spares.pop() else { return Ok(()) };
            self.fs.remove(&path).map_err(StorageError::at("remove", &path))?;
        }
    }

    pub(crate) fn count_erasure(&self, change: isize) {
        let mut state = self.state.lock();
        state.erasures = state.erasures.saturating_add_signed(change);
    }

    /// Whether no file is left of any retired segment.
    pub(crate) fn has_removed_all(&self) -> bool {
        let state = self.state.lock();
        state.retiring.is_empty() && state.spares.is_empty()
    }

    /// Retires queued segments until none is left or one fails. The failed one is tried again next time.
    fn retire_waiting(&self) {
        loop {
            let mut state = self.state.lock();
            let Some(path) = state.retiring.front().cloned() else { return };
            let spare = if state.spares.len() < self.spares_max && state.erasures == 0 {
                let number = state.next_spare_number;
                state.next_spare_number += 1;
                Some(segment::spare_path(&self.directory, number))
            } else {
                None
            };
            drop(state);
            let result = self.retire_one(&path, spare);
            let mut state = self.state.lock();
            match result {
                Ok(spare) => {
                    state.retiring.pop_front();
                    state.retired += 1;
                    state.spares.extend(spare);
                }
                Err(error) => {
                    state.failures += 1;
                    tracing::warn!(%error, "could not recycle or remove a purged raft log segment; will retry");
                    return;
                }
            }
        }
    }

    fn retire_one(&self, path: &PathBuf, spare: Option<PathBuf>) -> Result<Option<PathBuf>, StorageError> {
        let usable = match self.fs.open(path) {
            Ok(file) => file.length().map_err(StorageError::at("stat", path))? == self.segment_bytes,
            // An earlier attempt got this far; only the directory still has to be synced.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.fs.sync_directory(&self.directory).map_err(StorageError::at("sync", &self.directory))?;
                return Ok(None);
            }
            Err(error) => return Err(StorageError::at("open", path)(error)),
        };
        let spare = spare.filter(|_| usable);
        match &spare {
            Some(spare) => self.fs.rename(path, spare).map_err(StorageError::at("rename", path))?,
            None => self.fs.remove(path).map_err(StorageError::at("remove", path))?,
        }
        self.fs.sync_directory(&self.directory).map_err(StorageError::at("sync", &self.directory))?;
        Ok(spare)
    }

    /// The background thread's loop. Runs until [`Self::close`].
    pub(crate) fn run(&self) {
        let mut state = self.state.lock();
        while !state.closing {
            if !state.retiring.is_empty() {
                drop(state);
                self.retire_waiting();
                state = self.state.lock();
            }
            if let Some(id) = state.wanted.take() {
                state.preparing = true;
                drop(state);
                let result = self.prepare(id);
                state = self.state.lock();
                state.preparing = false;
                match result {
                    Ok(segment) => state.ready = Some(segment),
                    // The writer tries again when it needs the segment. If that fails too, the log stops for good.
                    Err(error) => {
                        state.failures += 1;
                        tracing::warn!(%error, "could not preallocate the next raft log segment");
                    }
                }
                self.changed.notify_all();
            } else if !state.closing {
                self.changed.wait(&mut state);
            }
        }
    }

    pub(crate) fn close(&self) {
        self.state.lock().closing = true;
        self.changed.notify_all();
    }

    pub(crate) fn counters(&self) -> PoolCounters {
        let state = self.state.lock();
        PoolCounters { spares: state.spares.len() as u64, retired: state.retired, failures: state.failures }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use rivermark_fs::{FileSystem, OsFileSystem, SimulatedFileSystem};

    use super::*;
    use crate::Options;

    const SEGMENT_BYTES: u64 = 4 << 20;

    fn pool(fs: SharedFileSystem, directory: PathBuf) -> SegmentPool {
        fs.create_directory(&directory).unwrap();
        SegmentPool::new(fs, directory, &Options { segment_bytes: SEGMENT_BYTES, ..Options::default() })
    }

    #[test]
    fn only_an_awaited_segment_skips_zero_filling() {
        let fs = SimulatedFileSystem::new();
        let pool = pool(Arc::new(fs.clone()), "/log".into());
        let operations = |take: &dyn Fn() -> Result<Segment, StorageError>| {
            let before = fs.operations();
            assert_eq!(take().unwrap().capacity, SEGMENT_BYTES);
            fs.operations() - before
        };
        assert!(operations(&|| pool.take_urgently(1)) < 10);
        assert!(operations(&|| pool.take(2)) > 64);

        fs.set_capacity_bytes(Some(fs.used_bytes() + SEGMENT_BYTES / 2));
        assert!(pool.take_urgently(3).is_err(), "nothing may be accepted that has no room");
        assert_eq!(fs.list("/log".as_ref()).unwrap().len(), 2);
    }

    #[test]
    fn an_awaited_segment_is_fully_allocated_on_a_real_disk() {
        let directory = tempfile::tempdir().unwrap();
        let segment = pool(Arc::new(OsFileSystem), directory.path().to_owned()).take_urgently(1).unwrap();
        assert!(std::fs::metadata(&segment.path).unwrap().blocks() * 512 >= SEGMENT_BYTES);
    }
}
