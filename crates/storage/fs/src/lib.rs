//! File access for the crates that store data durably. Start reading at [`FileSystem`].
//!
//! There are two implementations: [`OsFileSystem`], and [`SimulatedFileSystem`], a disk in memory. The
//! simulated disk can crash, which loses or tears writes that were not synced; it can also fail syncs and run
//! full. So recovery is tested against what real disks do. Nothing below this crate is mocked, and nothing
//! above it opens files itself.
//!
//! Both keep this contract:
//! * written bytes are durable only after [`File::sync_data`] has returned;
//! * a created, linked, renamed or removed name is durable only after [`FileSystem::sync_directory`] on its directory;
//! * after a failed sync, nothing is known about the bytes written since the last good one: the caller must
//!   stop.

mod background;
mod descriptors;
mod directories;
mod incremental_sync;
mod monitor;
mod os;
mod simulated;
mod space_budget;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use background::spawn_in_background;
pub use descriptors::{OpenFileCache, register_cache};
pub use directories::{create_durably, remove_with_files};
pub use incremental_sync::IncrementalSync;
pub use monitor::{DiskFault, DiskMonitor, InFlight, Operation, PendingOperation};
pub use os::OsFileSystem;
pub use simulated::{CrashOptions, SimulatedFileSystem, Unsynced};
pub use space_budget::{SpaceBudget, room_at};

pub type SharedFileSystem = Arc<dyn FileSystem>;

/// Operations on names and directories.
pub trait FileSystem: Debug + Send + Sync + 'static {
    /// Creates a directory and its missing parents; no error if it exists.
    fn create_directory(&self, path: &Path) -> io::Result<()>;
    /// The files and directories in a directory, sorted by path.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
    /// Creates a file for reading and writing; an error if it exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Creates a file without a name on the file system of a directory. Its space is free again once it is closed, or the process ends.
    fn create_temporary(&self, _directory: &Path) -> io::Result<Arc<dyn File>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file. Another file with the new name is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name (a hard link); an error if that exists. Not every file system can.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory, which must be empty.
    fn remove_directory(&self, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes the names in a directory durable.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;
    /// Makes everything durable on the file system that holds a directory (syncfs). Only file systems with permissions need it.
    fn sync_file_system(&self, _directory: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// How many bytes an unprivileged process can still write to the file system that holds `path`.
    fn available_bytes(&self, path: &Path) -> io::Result<u64>;
    /// The size of the file system that holds `path`.
    fn total_bytes(&self, _path: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// One open file. Offsets and lengths are bytes.
pub trait File: Debug + Send + Sync + 'static {
    /// Writes all of `bytes` at `offset`, growing the file if needed.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes all of `parts`, one after another, at `offset`, with as few system calls as possible.
    fn write_all_vectored_at(&self, parts: &mut [IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Fills `bytes` from `offset`. Fails with `UnexpectedEof` if the file is too short.
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;
    fn length(&self) -> io::Result<u64>;
    /// Truncates the file, or extends it with zeros.
    fn set_length(&self, length: u64) -> io::Result<()>;
    /// Extends the file with zeros, and allocates space for them without writing them (fallocate). Fails with
    /// `Unsupported` where the file system cannot do that.
    fn reserve(&self, _length: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes all written bytes durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;
    /// Makes the next reads come from the disk rather than from the page cache, as far as the bytes are
    /// synced and the system supports it. A disk without such a cache does nothing.
    fn drop_cached(&self) -> io::Result<()> {
        Ok(())
    }
}
