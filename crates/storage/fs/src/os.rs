//! The operating system's files.

use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::descriptors::with_descriptor;
use crate::{File, FileSystem};

#[derive(Debug, Default, Clone, Copy)]
pub struct OsFileSystem;

#[derive(Debug)]
struct OsFile(fs::File);

impl FileSystem for OsFileSystem {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        // The files in it have users' data in clear.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = with_descriptor(|| fs::read_dir(directory))?;
        let mut paths = entries.map(|entry| entry.map(|e| e.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file =
            with_descriptor(|| fs::File::options().read(true).write(true).create_new(true).open(path))?;
        Ok(Arc::new(OsFile(file)))
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile(with_descriptor(|| tempfile::tempfile_in(directory))?)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = with_descriptor(|| fs::File::options().read(true).write(true).open(path))?;
        Ok(Arc::new(OsFile(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        with_descriptor(|| fs::File::open(path))?.sync_all()
    }

    #[cfg(target_os = "linux")]
    fn sync_file_system(&self, directory: &Path) -> io::Result<()> {
        Ok(rustix::fs::syncfs(with_descriptor(|| fs::File::open(directory))?)?)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        let stat = sizes(path)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        let stat = sizes(path)?;
        Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
    }
}

/// FUSE by default, and tmpfs without a limit, report no blocks at all. That does not mean that they are full.
fn sizes(path: &Path) -> io::Result<rustix::fs::StatVfs> {
    let stat = rustix::fs::statvfs(path)?;
    if stat.f_blocks == 0 {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system reports no size"));
    }
    Ok(stat)
}

impl File for OsFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn write_all_vectored_at(&self, mut parts: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        IoSlice::advance_slices(&mut parts, 0);
        while !parts.is_empty() {
            // The kernel takes at most IOV_MAX (1024) parts per call.
            let count = parts.len().min(1024);
            let written = match rustix::io::pwritev(&self.0, &parts[..count], offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(rustix::io::Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };
            offset += written as u64;
            IoSlice::advance_slices(&mut parts, written);
        }
        Ok(())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(bytes, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), 0, length)?)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn drop_cached(&self) -> io::Result<()> {
        Ok(rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_of_a_file_system_without_blocks_is_unknown() {
        let without_blocks = Path::new("/proc");
        for result in [OsFileSystem.available_bytes(without_blocks), OsFileSystem.total_bytes(without_blocks)]
        {
            assert_eq!(result.map_err(|error| error.kind()), Err(io::ErrorKind::Unsupported));
        }
    }
}
