//! Small files that are always replaced as a whole.
//!
//! The order makes this safe: first the bytes are made durable under a temporary name, then the file is
//! renamed, then the directory is synced. If the file were renamed first, a power cut could leave an empty file
//! under the final name.

use std::ffi::OsString;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use rivermark_fs::FileSystem;

use crate::error::{Corruption, StorageError, StoreError};

/// Makes `bytes` the durable content of `path`, whose directory must exist. A crash leaves either the old
/// content or the new one.
pub(crate) fn replace_file(fs: &dyn FileSystem, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    let temporary = temporary_name(path);
    remove_if_present(fs, &temporary)?;
    let file = fs.create(&temporary).map_err(StorageError::at("create", &temporary))?;
    file.write_all_at(bytes, 0).map_err(StorageError::at("write", &temporary))?;
    file.sync_data().map_err(StorageError::at("sync", &temporary))?;
    fs.rename(&temporary, path).map_err(StorageError::at("rename", path))?;
    let directory = path.parent().unwrap_or(Path::new("."));
    fs.sync_directory(directory).map_err(StorageError::at("sync directory", directory))
}

/// Reads a whole file, which is corrupt unless its length is in `lengths`. Returns `None` if there is no such file.
pub(crate) fn read_file(
    fs: &dyn FileSystem,
    path: &Path,
    lengths: RangeInclusive<usize>,
) -> Result<Option<Vec<u8>>, StoreError> {
    let file = match fs.open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::at("open", path)(error).into()),
    };
    let found = file.length().map_err(StorageError::at("stat", path))?;
    let length = usize::try_from(found).ok().filter(|length| lengths.contains(length));
    let length = length.ok_or_else(|| Corruption::new(path, found, "unexpected length"))?;
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, 0).map_err(StorageError::at("read", path))?;
    Ok(Some(bytes))
}

/// Rewrites the copies of a file that don't contain `wanted`. Returns whether there were any.
pub(crate) fn repair_copies<T: PartialEq>(
    fs: &dyn FileSystem,
    copies: impl Iterator<Item = PathBuf>,
    wanted: (&T, &[u8]),
    read: impl Fn(&Path) -> Result<Option<T>, StoreError>,
) -> Result<bool, StoreError> {
    let (value, encoded) = wanted;
    let mut is_repaired = false;
    for path in copies {
        match read(&path) {
            Ok(Some(found)) if found == *value => continue,
            Err(StoreError::Corruption(damage)) => {
                tracing::warn!(%damage, "rewriting a damaged copy of a file")
            }
            Ok(_) => {}
            Err(error) => return Err(error),
        }
        replace_file(fs, &path, encoded)?;
        is_repaired = true;
    }
    Ok(is_repaired)
}

/// Creates a directory and its missing parents durably.
pub(crate) fn create_directory(fs: &dyn FileSystem, path: &Path) -> Result<(), StorageError> {
    rivermark_fs::create_durably(fs, path).map_err(StorageError::at("create directory", path))
}

/// Removes a file. It is not an error if there is none.
pub(crate) fn remove_if_present(fs: &dyn FileSystem, path: &Path) -> Result<(), StorageError> {
    match fs.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StorageError::at("remove", path)(error)),
        _ => Ok(()),
    }
}

/// The name of a file until it is complete.
pub(crate) fn temporary_name(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".tmp");
    PathBuf::from(name)
}
