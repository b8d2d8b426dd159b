//! Takes over the files of another shard on this node, whose slots have moved to this one.
//!
//! Borrowing does no I/O: the files are read under the lender's names, and the lender cannot remove them. Linking then gives them
//! durable names of this shard. From there on, each shard collects its own garbage and removes its own names.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rivermark_fs::IncrementalSync;
use rivermark_store::{StorageError, StoreError};

use crate::file::{FileName, HistoryFile, OpenFile, TEMPORARY_EXTENSION};
use crate::shard::{Pin, ShardHistory};
use crate::writer::create_directory;

/// Also how much a copy loses around a sector that cannot be read.
const COPY_BYTES: usize = 64 * 1024;

impl ShardHistory {
    /// Adds the files that another shard had when it was pinned. Does not block.
    pub fn borrow(&self, lent: &Pin) {
        let borrow = |lender: &Arc<HistoryFile>| {
            let sequence = self.last_sequence.fetch_add(1, Ordering::Relaxed) + 1;
            let name = FileName { sequence, ..lender.name };
            Arc::new(HistoryFile {
                lender: Some(Arc::clone(lender)).into(),
                storage: lender.storage.load(Ordering::Relaxed).into(),
                is_damaged: lender.is_damaged().into(),
                ..self.describe(name, self.directory.join(name.to_string()), lender.bytes)
            })
        };
        let borrowed: Vec<_> = lent.0.iter().map(borrow).collect();
        Arc::make_mut(&mut self.files.write()).extend(borrowed);
    }

    /// Does not block.
    pub fn has_borrowed_files(&self) -> bool {
        self.files().iter().any(|file| file.is_borrowed())
    }

    /// Returns once the borrowed files are durable in this shard's directory: as hard links, or as copies where the file system
    /// has none. A file that is gone counts as damaged.
    ///
    /// # Errors
    /// The directory cannot be written, or `goes_on` has returned false. The files stay borrowed.
    pub fn link_borrowed(&self, goes_on: &dyn Fn() -> bool) -> io::Result<()> {
        let _linking = self.linking.lock();
        let borrowed: Vec<_> = self.files().iter().filter(|file| file.is_borrowed()).cloned().collect();
        if borrowed.is_empty() {
            return Ok(());
        }
        let (fs, failed) = (&self.shared.fs, StoreError::from);
        create_directory(self).map_err(failed)?;
        for file in &borrowed {
            goes_on().then_some(()).ok_or(ErrorKind::Interrupted)?;
            // An earlier attempt may have got this far.
            if fs.open(&file.path).is_err() && file.with_path(|path| fs.link(path, &file.path)).is_err() {
                self.copy(file)?;
            }
        }
        let synced = fs.sync_directory(&self.directory);
        synced.map_err(StorageError::at("sync directory", &self.directory)).map_err(failed)?;
        for file in &borrowed {
            *file.lender.write() = None;
            // An open file would keep the space of the original of a copy.
            self.shared.open_files.remove(&file.number);
        }
        Ok(self.save_inventory().map_err(failed)?)
    }

    fn copy(&self, file: &HistoryFile) -> Result<(), StoreError> {
        let fs = &self.shared.fs;
        let temporary = self.directory.join(format!("{}.{TEMPORARY_EXTENSION}", file.name.sequence));
        let copied = self.write_copy(file, &temporary);
        if copied.is_err() {
            // Otherwise the next start removes it.
            let _ = fs.remove(&temporary);
        }
        copied
    }

    /// Damage is copied too, because the other frames may be the last of their kind.
    fn write_copy(&self, file: &HistoryFile, temporary: &Path) -> Result<(), StoreError> {
        let fs = &*self.shared.fs;
        let open = |path: &Path| Ok(fs.open(path).map_err(StorageError::at("open", path))?);
        let Some(original) = self.guarded(file, || file.with_path(open)) else { return Ok(()) };
        let copy = fs.create(temporary).map_err(StorageError::at("create", temporary))?;
        let mut syncer = IncrementalSync::default();
        for offset in (0..file.bytes).step_by(COPY_BYTES) {
            let mut bytes = vec![0; (file.bytes - offset).min(COPY_BYTES as u64) as usize];
            self.guarded(file, || {
                Ok(original
                    .read_exact_at(&mut bytes, offset)
                    .map_err(StorageError::at("read", &file.path))?)
            });
            copy.write_all_at(&bytes, offset)
                .and_then(|()| syncer.record_write(&*copy, bytes.len() as u64))
                .map_err(StorageError::at("write", temporary))?;
        }
        copy.sync_data().map_err(StorageError::at("sync", temporary))?;
        let verify = |opened: Result<OpenFile, StoreError>| opened?.verify(&mut |_| true);
        if let Err(error) = verify(OpenFile::open_uncached(fs, temporary)) {
            self.guarded(file, || verify(file.with_path(|path| OpenFile::open_uncached(fs, path))));
            if !file.is_damaged() {
                return Err(error);
            }
        }
        fs.rename(temporary, &file.path).map_err(StorageError::at("rename", &file.path))?;
        file.storage.store(file.number, Ordering::Relaxed);
        self.shared.counters.written_bytes.fetch_add(file.bytes, Ordering::Relaxed);
        Ok(())
    }
}
