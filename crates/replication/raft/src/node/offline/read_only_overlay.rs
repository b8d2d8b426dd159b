//! A file system that reads real files and discards all writes.
//!
//! Opening a log repairs it and begins a session. A directory that is read for a backup may be the last copy of its
//! data, or on a read-only disk, so those writes must not reach it. Written data cannot be read back.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rivermark_fs::{File, FileSystem, OsFileSystem};

#[derive(Debug, Default)]
pub(crate) struct ReadOnlyOverlay {
    /// Files that were created or renamed, and exist under that name only in the overlay.
    virtual_files: Mutex<BTreeMap<PathBuf, Arc<dyn File>>>,
}

#[derive(Debug, Default)]
struct OverlayFile {
    real: Option<std::fs::File>,
    length: AtomicU64,
}

impl FileSystem for ReadOnlyOverlay {
    fn create_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        match OsFileSystem.list(directory) {
            // Some programs leave out empty directories when they copy.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed,
        }
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file: Arc<dyn File> = Arc::new(OverlayFile::default());
        self.virtual_files.lock().insert(path.to_owned(), Arc::clone(&file));
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        if let Some(file) = self.virtual_files.lock().get(path) {
            return Ok(Arc::clone(file));
        }
        let real = std::fs::File::open(path)?;
        Ok(Arc::new(OverlayFile { length: real.metadata()?.len().into(), real: Some(real) }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.open(from)?;
        self.virtual_files.lock().insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn available_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl File for OverlayFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.length.fetch_max(offset + bytes.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn write_all_vectored_at(&self, parts: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write_all_at(&[], offset + parts.iter().map(|part| part.len() as u64).sum::<u64>())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.real.as_ref().ok_or(io::ErrorKind::UnexpectedEof)?.read_exact_at(bytes, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.length.load(Ordering::Relaxed))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.length.store(length, Ordering::Relaxed);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}
