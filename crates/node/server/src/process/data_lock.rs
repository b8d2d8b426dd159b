//! Allows one process per data directory, because two that append to the same log would destroy it.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, bail};
use rivermark_fs::{OsFileSystem, create_durably};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

pub const FILE: &str = "lock";

/// Holds the directory until this is dropped. The kernel releases it when the process ends, for whatever reason.
#[derive(Debug)]
pub struct DataLock {
    _file: File,
}

impl DataLock {
    /// Locks a directory, and creates it if it is missing.
    ///
    /// # Errors
    /// Another process holds the directory, or it cannot be written.
    pub fn take(directory: &Path) -> anyhow::Result<Self> {
        // Later code cannot tell which parent directories are new, so their entries are synced here.
        if !directory.is_dir() {
            create_durably(&OsFileSystem, directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        let path = directory.join(FILE);
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .with_context(|| format!("cannot open {}", path.display()))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { _file: file }),
            Err(Errno::WOULDBLOCK) => bail!("{} is in use by another process", directory.display()),
            Err(error) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_and_released_on_drop() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let data = directory.path().join("data");
        let held = DataLock::take(&data).expect("nobody holds it");
        let refused = DataLock::take(&data).expect_err("it is held");
        assert!(refused.to_string().ends_with("is in use by another process"), "{refused}");
        drop(held);
        DataLock::take(&data).expect("it was let go");
    }
}
