//! Creates directories that survive a power cut, and removes them.

use std::io;
use std::path::Path;

use crate::FileSystem;

/// Creates a directory and its missing parents durably.
///
/// # Errors
/// A directory cannot be created, or the names in its parent cannot be synced.
pub fn create_durably(fs: &dyn FileSystem, path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|ancestor| is_missing(fs, ancestor)).count();
    fs.create_directory(path)?;
    // The directory itself counts as missing even if it exists, because the process that created it may have
    // died before syncing its name.
    for created in path.ancestors().take(missing.max(1)) {
        let Some(parent) = created.parent() else { break };
        match fs.sync_directory(if parent.as_os_str().is_empty() { Path::new(".") } else { parent }) {
            // Only a readable directory can be synced. A new name is on the same file system as its parent.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => fs.sync_file_system(created)?,
            synced => synced?,
        }
    }
    Ok(())
}

/// Removes a directory and the files in it, if it exists. A power cut may bring them back.
///
/// # Errors
/// The directory cannot be listed, or something cannot be removed.
pub fn remove_with_files(fs: &dyn FileSystem, directory: &Path) -> io::Result<()> {
    let removed = fs.list(directory).and_then(|files| {
        for file in &files {
            fs.remove(file)?;
        }
        fs.remove_directory(directory)
    });
    match removed {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::Unsupported) => Ok(()),
        removed => removed,
    }
}

fn is_missing(fs: &dyn FileSystem, directory: &Path) -> bool {
    !directory.as_os_str().is_empty()
        && fs.list(directory).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::{File, OsFileSystem};

    /// The real file system. It also records which directories are synced, and cannot sync those named `unreadable`.
    #[derive(Debug, Default)]
    struct RecordingFileSystem(Mutex<Vec<PathBuf>>);

    const WHOLE_FILE_SYSTEM: &str = "*";

    impl FileSystem for RecordingFileSystem {
        fn create_directory(&self, path: &Path) -> io::Result<()> {
            OsFileSystem.create_directory(path)
        }
        fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
            OsFileSystem.list(directory)
        }
        fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
            OsFileSystem.create(path)
        }
        fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
            OsFileSystem.open(path)
        }
        fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
            OsFileSystem.rename(from, to)
        }
        fn remove(&self, path: &Path) -> io::Result<()> {
            OsFileSystem.remove(path)
        }
        fn sync_directory(&self, path: &Path) -> io::Result<()> {
            if path.ends_with("unreadable") {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            self.0.lock().unwrap().push(path.to_owned());
            OsFileSystem.sync_directory(path)
        }
        fn sync_file_system(&self, _: &Path) -> io::Result<()> {
            self.0.lock().unwrap().push(WHOLE_FILE_SYSTEM.into());
            Ok(())
        }
        fn available_bytes(&self, path: &Path) -> io::Result<u64> {
            OsFileSystem.available_bytes(path)
        }
    }

    #[test]
    fn every_directory_that_was_missing_has_its_name_synced() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let synced = |path: &Path| {
            let fs = RecordingFileSystem::default();
            create_durably(&fs, path).unwrap();
            assert!(path.is_dir());
            fs.0.into_inner().unwrap()
        };
        assert_eq!(synced(&root.join("a/b/c")), [root.join("a/b"), root.join("a"), root.to_owned()]);
        assert_eq!(synced(&root.join("a/b/c")), [root.join("a/b")]);
        assert_eq!(synced(&root.join("a/d")), [root.join("a")]);
    }

    #[test]
    fn below_an_unreadable_parent_the_file_system_is_synced() {
        let root = tempfile::tempdir().unwrap();
        let parent = root.path().join("unreadable");
        std::fs::create_dir(&parent).unwrap();
        let fs = RecordingFileSystem::default();
        create_durably(&fs, &parent.join("a/b")).unwrap();
        assert_eq!(fs.0.into_inner().unwrap(), [parent.join("a"), WHOLE_FILE_SYSTEM.into()]);
    }
}
