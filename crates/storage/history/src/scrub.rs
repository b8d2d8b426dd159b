//! Looks for damage to a shard's files. The scrub rereads them from the disk. A pass over a terabyte takes longer than some nodes run, so its position is saved.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use rivermark_store::StorageError;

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
        let files = self.files();
        let damaged =
            || files.iter().filter(|file| file.is_damaged()).map(|file| file.name.sequence).collect();
        losses::write(&*self.shared.fs, &self.directory, has_losses.then(damaged))
            .map_err(StorageError::at("record damage in", &self.directory))?;
        self.inventory.lock().has_losses = has_losses;
        Ok(())
    }

    /// See [`Self::record_losses`]. Does not block.
    pub fn has_losses(&self) -> bool {
        self.inventory.lock().has_losses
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
        let mut position = words::read(fs, &position_path).unwrap_or_default().first().copied().unwrap_or(0);
        // Later files were verified when they were written.
        let end = self.files().iter().map(|file| file.name.sequence).max().unwrap_or(0);
        // The list is taken again for each file, so that the pass keeps no others from being removed.
        let next = |after: u64| {
            let files = self.files();
            files
                .iter()
                .filter(|file| after < file.name.sequence && file.name.sequence <= end)
                .min_by_key(|file| file.name.sequence)
                .cloned()
        };
        while let Some(file) = next(position) {
            let mut goes_on = true;
            let mut read = |bytes| {
                goes_on = progress(bytes);
                goes_on
            };
            self.guarded(&file, || {
                file.with_path(|path| OpenFile::open_uncached(fs, path))?.verify(&mut read)
            });
            if !goes_on {
                return;
            }
            position = file.name.sequence;
            let _ = words::write(fs, &position_path, &[position]);
        }
        let _ = fs.remove(&position_path);
    }
}
