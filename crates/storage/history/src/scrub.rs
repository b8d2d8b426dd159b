//! Looks for damage to a shard's files. The scrub rereads them from the disk. A pass over a terabyte takes longer than some nodes run, so its position is saved.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rivermark_store::StorageError;

use crate::amendments::{self, Amendment};
use crate::file::OpenFile;
use crate::shard::ShardHistory;
use crate::{losses, words};

/// Holds the sequence of the file that was verified last. It is not synced: losing it only repeats some reads.
const POSITION_FILE: &str = "scrubbed";

impl ShardHistory {
    /// Records that every blob has an intact copy, by a check that began at this count of [`Self::suspicions`].
    ///
    /// # Errors
    /// The inventory cannot be written.
    pub fn clear_suspicions(&self, upto: u64) -> Result<(), StorageError> {
        if self.cleared.fetch_max(upto, Ordering::Relaxed) < upto { self.save_inventory() } else { Ok(()) }
    }

    /// Records whether blobs are damaged on every replica. If so, the next start knows which files are damaged.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn record_losses(&self, has_losses: bool) -> Result<(), StorageError> {
        let damaged = || self.damaged_files().iter().map(|file| file.name.sequence).collect();
        losses::write(&*self.shared.fs, &self.directory, has_losses.then(damaged))
            .map_err(StorageError::at("record damage in", &self.directory))?;
        self.inventory.lock().has_losses = has_losses;
        Ok(())
    }

    /// See [`Self::record_losses`]. Does not block.
    pub fn has_losses(&self) -> bool {
        self.inventory.lock().has_losses
    }

    /// Does not block.
    pub fn amendments(&self) -> Vec<Amendment> {
        self.amendments.lock().clone()
    }

    /// Returns once it is durable. No other change of the amendments may run at the same time.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn record_amendment(&self, amendment: Amendment) -> Result<(), StorageError> {
        self.replace_amendments([self.amendments(), vec![amendment]].concat())
    }

    /// For a replica whose snapshot covers them all.
    ///
    /// # Errors
    /// The record cannot be removed.
    pub fn forget_amendments(&self) -> Result<(), StorageError> {
        self.replace_amendments(Vec::new())
    }

    fn replace_amendments(&self, all: Vec<Amendment>) -> Result<(), StorageError> {
        amendments::write(&*self.shared.fs, &self.directory, &all)
            .map_err(StorageError::at("record an amendment in", &self.directory))?;
        *self.amendments.lock() = all;
        Ok(())
    }

    /// For a replica that starts with cold blobs: raises a suspicion unless the files were those that it had left. Does not block.
    pub fn check_inventory(&self) {
        if !self.inventory.lock().has_matched {
            tracing::warn!(shard = %self.shard(), "the history files are not those that the node had left; checking for missing entries");
            self.suspicions.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Marks the files that are no longer in the directory as damaged.
    pub fn check_names(&self) {
        let files: Vec<_> = self.files().iter().filter(|file| !file.is_borrowed()).cloned().collect();
        let listed = match self.shared.fs.list(&self.directory) {
            Err(error) if error.kind() != ErrorKind::NotFound => return,
            listed => listed.unwrap_or_default(),
        };
        for file in files.iter().filter(|file| listed.binary_search(&file.path).is_err()) {
            self.guarded(file, || {
                Err::<(), _>(StorageError::at("find", &file.path)(ErrorKind::NotFound.into()).into())
            });
        }
    }

    /// Verifies the files that the current pass has not reached, and marks those that are damaged. `progress` gets the size of
    /// each read, and returns false to interrupt the pass.
    pub fn scrub(&self, progress: &mut dyn FnMut(u64) -> bool) {
        let (fs, position_path) = (&*self.shared.fs, self.directory.join(POSITION_FILE));
        let position = words::read(fs, &position_path).unwrap_or_default().first().copied().unwrap_or(0);
        let save_position = |sequence| drop(words::write(fs, &position_path, &[sequence]));
        if self.verify_after(position, progress, save_position) {
            let _ = fs.remove(&position_path);
        }
    }

    /// Like [`Self::scrub`], for every file, however far the current pass is.
    pub fn verify_all(&self, progress: &mut dyn FnMut(u64) -> bool) {
        self.verify_after(0, progress, drop);
    }

    /// Returns false if it was interrupted.
    fn verify_after(
        &self,
        position: u64,
        progress: &mut dyn FnMut(u64) -> bool,
        on_verified: impl Fn(u64),
    ) -> bool {
        let fs = &*self.shared.fs;
        // Later files are verified when they are written. The pass holds only keys, so that it keeps no file from being removed.
        let mut unverified: Vec<_> =
            self.files().iter().map(|file| (file.name.sequence, file.key())).collect();
        unverified.retain(|(sequence, _)| *sequence > position);
        unverified.sort_unstable();
        for file in unverified.iter().filter_map(|(_, key)| self.files().get(key).map(Arc::clone)) {
            let mut goes_on = true;
            let mut read = |bytes| {
                goes_on = progress(bytes);
                goes_on
            };
            self.guarded(&file, || {
                file.with_path(|path| OpenFile::open_uncached(fs, path))?.verify(&mut read)
            });
            if !goes_on {
                return false;
            }
            on_verified(file.name.sequence);
        }
        true
    }
}
