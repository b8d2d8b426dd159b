//! Removes every file that may hold what the log has been given so far. Purging is not enough for that: the active segment keeps
//! purged entries, and a recycled one keeps those of its earlier use.

use std::path::PathBuf;
use std::sync::Arc;

use rivermark_types::ShardId;

use crate::error::{LogFailed, StorageError};
use crate::handle::Handle;
use crate::on_durable::OnDurable;
use crate::queue::{Job, Operation};
use crate::segment::FileKind;

/// While this exists, the log recycles no file.
pub struct Erasure {
    handle: Arc<Handle>,
    /// The first segment whose file was created after the erasure began.
    first_new: u64,
}

impl Erasure {
    pub(crate) fn begin(handle: Arc<Handle>) -> Self {
        handle.shared.pool.count_erasure(1);
        // The segment after the active one is prepared already.
        let first_new = handle.shared.segments.read().keys().next_back().map_or(0, |active| active + 2);
        Self { handle, first_new }
    }

    /// Moves on to the next segment, unless the active one is new. Returns whether it was.
    ///
    /// # Errors
    /// The log has stopped.
    pub fn rotate_unless_new(&self, on_durable: OnDurable) -> Result<bool, LogFailed> {
        if self.handle.shared.segments.read().range(self.first_new..).next().is_some() {
            return Ok(true);
        }
        self.handle.shared.queue.push(|| Job {
            shard: ShardId::default(),
            operation: Operation::Rotate,
            on_durable,
        })?;
        self.handle.commit_inline();
        Ok(false)
    }

    /// Whether this shard has entries in an old file, and so must be purged.
    pub fn waits_for(&self, shard: ShardId) -> bool {
        self.handle
            .shared
            .retention
            .lock()
            .oldest_needed_by(shard)
            .is_some_and(|oldest| oldest < self.first_new)
    }

    /// Removes spare files, and returns whether all old files are durably gone, except [`Self::damaged_files`].
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn finish(&self) -> Result<bool, StorageError> {
        let shared = &self.handle.shared;
        shared.pool.release_spares()?;
        let is_old =
            |path: &PathBuf| matches!(FileKind::of(path), FileKind::Segment(id) if id < self.first_new);
        let is_done = !self.list()?.iter().any(is_old) && shared.pool.has_removed_all();
        shared.fs.sync_directory(&shared.directory).map_err(StorageError::at("sync", &shared.directory))?;
        Ok(is_done)
    }

    /// The segments that recovery has set aside for an operator.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn damaged_files(&self) -> Result<Vec<PathBuf>, StorageError> {
        let is_damaged = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "damaged");
        Ok(self.list()?.into_iter().filter(is_damaged).collect())
    }

    fn list(&self) -> Result<Vec<PathBuf>, StorageError> {
        let shared = &self.handle.shared;
        shared.fs.list(&shared.directory).map_err(StorageError::at("list", &shared.directory))
    }
}

impl Drop for Erasure {
    fn drop(&mut self) {
        self.handle.shared.pool.count_erasure(-1);
    }
}
