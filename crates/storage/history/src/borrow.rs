//! Takes over the files of another shard on this node, from which slots or a stream move to this one.
//!
//! Borrowing does no I/O: the files are read under the lender's names, and the lender cannot remove them. Linking then gives them
//! durable names of this shard. From there on, each shard collects its own garbage and removes its own names.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rivermark_fs::{IncrementalSync, SpaceBudget};
use rivermark_store::{StorageError, StoreError};
use rivermark_types::{BlobId, Roots};

use crate::file::{FileName, HistoryFile, OpenFile, TEMPORARY_EXTENSION};
use crate::file_set::FileSet;
use crate::lookup::covering;
use crate::mark::{BlocksOf, Marker};
use crate::shard::{Pin, ShardHistory};
use crate::writer::{create_directory, create_temporary};

/// Also how much a copy loses around a sector that cannot be read.
const COPY_BYTES: usize = 64 * 1024;

impl ShardHistory {
    /// Pins only the files that have these blobs. `None` unless each is in a file that is not known to be damaged.
    pub fn pin_blobs(&self, roots: Roots, blocks_of: BlocksOf) -> Option<Pin> {
        let (files, mut needed) = (self.files(), FileSet::default());
        let mut marker = Marker::new(roots, BlobId::default(), blocks_of);
        while let Some(blobs) = marker.next_window(self) {
            let mut is_found = vec![false; blobs.len()];
            for file in covering(&files, &blobs).into_iter().filter(|file| !file.is_damaged()) {
                self.list_in(file, &blobs, &mut is_found, |_, _, _| {
                    if needed.get(&file.key()).is_none() {
                        needed.insert(Arc::clone(file));
                    }
                    true
                });
            }
            is_found.iter().all(|is_found| *is_found).then_some(())?;
        }
        marker.unreadable_sections().next().is_none().then(|| Pin(Arc::new(needed)))
    }

    /// Whether the file system can give a file a second name. Otherwise borrowed files are copied.
    pub fn can_link(&self) -> bool {
        let Ok((_, path, _)) = create_temporary(self) else { return false };
        let (fs, link) = (&self.shared.fs, path.with_extension(format!("link.{TEMPORARY_EXTENSION}")));
        let is_linked = fs.link(&path, &link).is_ok();
        // Otherwise the next start removes them.
        let _ = (fs.remove(&link), fs.remove(&path));
        is_linked
    }

    /// Adds the files that another shard had when it was pinned. Does not block.
    pub fn borrow(&self, lent: &Pin) {
        let borrow = |lender: &Arc<HistoryFile>| {
            let sequence = self.last_sequence.fetch_add(1, Ordering::Relaxed) + 1;
            let name = FileName { sequence, ..lender.name };
            Arc::new(HistoryFile {
                lender: Some(Arc::clone(lender)).into(),
                space: Arc::clone(&lender.space.lock()).into(),
                is_damaged: lender.is_damaged().into(),
                ..self.describe(name, self.directory.join(name.to_string()), lender.bytes)
            })
        };
        let mut lent: Vec<_> = lent.0.iter().collect();
        lent.sort_unstable_by_key(|file| file.name.sequence);
        self.insert(lent.into_iter().map(borrow));
    }

    /// Does not block.
    pub fn has_borrowed_files(&self) -> bool {
        !self.borrowed_files().is_empty()
    }

    fn borrowed_files(&self) -> Vec<Arc<HistoryFile>> {
        let (files, mut borrowed) = (self.files.read(), self.borrowed.lock());
        borrowed.retain(|key| files.get(key).is_some_and(|file| file.is_borrowed()));
        borrowed.iter().filter_map(|key| files.get(key).cloned()).collect()
    }

    /// Returns once the borrowed files are durable in this shard's directory: as hard links, or as copies where the file system
    /// has none. A file that is gone counts as damaged.
    ///
    /// # Errors
    /// The directory cannot be written, or `goes_on` has returned false. The files stay borrowed.
    pub fn link_borrowed(&self, goes_on: &dyn Fn() -> bool) -> io::Result<()> {
        let _linking = self.linking.lock();
        let borrowed = self.borrowed_files();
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
            self.inventory.lock().add(file);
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
        SpaceBudget::measure(fs, temporary)
            .spend(file.bytes)
            .map_err(StorageError::at("write", temporary))?;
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
        *file.space.lock() = self.shared.usage.add(file.bytes);
        self.shared.counters.written_bytes.fetch_add(file.bytes, Ordering::Relaxed);
        Ok(())
    }
}
