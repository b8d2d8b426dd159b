//! The files that hold a node's ack watermarks (how much other replicas have acknowledged), which leaders wrote its
//! own logs, and a topology that is too large for the cache.
//!
//! The first two are the only way to detect a data directory that was restored from a copy, so they must survive a power cut at
//! any moment. The cache does not: it is wiped if one interrupts a write.

use std::path::Path;

use bytes::Bytes;
use rivermark_fs::FileSystem;

use crate::error::{Corruption, StorageError, StoreError};
use crate::replace::{read_file, replace_file};

const FILE_NAME: &str = "acknowledged";
/// Magic and version.
const HEAD: &[u8] = b"RVMKACKD\x01\0\0\0";
const HISTORY_FILE_NAME: &str = "history";
const HISTORY_HEAD: &[u8] = b"RVMKHIST\x01\0\0\0";
const TOPOLOGY_FILE_NAME: &str = "topology";
const TOPOLOGY_HEAD: &[u8] = b"RVMKTOPO\x01\0\0\0";
const CHECKSUM_BYTES: usize = 4;
/// Far above the size needed for the maximum number of shards.
const LENGTH_MAX: usize = 16 << 20;

/// Replaces the file's content durably.
///
/// # Errors
/// The file cannot be written. It then has the old content or the new one.
pub fn save_ack_watermarks(
    fs: &dyn FileSystem,
    directory: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    save(fs, &directory.join(FILE_NAME), HEAD, content)
}

/// Like [`save_ack_watermarks`], for the history of the logs.
///
/// # Errors
/// The file cannot be written.
pub fn save_history(fs: &dyn FileSystem, directory: &Path, content: &[u8]) -> Result<(), StorageError> {
    save(fs, &directory.join(HISTORY_FILE_NAME), HISTORY_HEAD, content)
}

fn save(fs: &dyn FileSystem, path: &Path, head: &[u8], content: &[u8]) -> Result<(), StorageError> {
    let mut bytes = [head, content].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    replace_file(fs, path, &bytes)
}

/// Returns the content saved last, or empty bytes if there is no file.
///
/// # Errors
/// The file is damaged or cannot be read.
pub fn load_ack_watermarks(fs: &dyn FileSystem, directory: &Path) -> Result<Bytes, StoreError> {
    load(fs, &directory.join(FILE_NAME), HEAD)
}

/// Like [`load_ack_watermarks`], for the history of the logs.
///
/// # Errors
/// The file is damaged or cannot be read.
pub fn load_history(fs: &dyn FileSystem, directory: &Path) -> Result<Bytes, StoreError> {
    load(fs, &directory.join(HISTORY_FILE_NAME), HISTORY_HEAD)
}

/// Like [`save_ack_watermarks`], for a topology.
///
/// # Errors
/// The file cannot be written.
pub fn save_topology(fs: &dyn FileSystem, directory: &Path, content: &[u8]) -> Result<(), StorageError> {
    save(fs, &directory.join(TOPOLOGY_FILE_NAME), TOPOLOGY_HEAD, content)
}

/// Like [`load_ack_watermarks`], for a topology.
///
/// # Errors
/// The file is damaged or cannot be read.
pub fn load_topology(fs: &dyn FileSystem, directory: &Path) -> Result<Bytes, StoreError> {
    load(fs, &directory.join(TOPOLOGY_FILE_NAME), TOPOLOGY_HEAD)
}

fn load(fs: &dyn FileSystem, path: &Path, head: &[u8]) -> Result<Bytes, StoreError> {
    let Some(bytes) = read_file(fs, path, CHECKSUM_BYTES..=LENGTH_MAX)? else { return Ok(Bytes::new()) };
    let (checked, checksum) = bytes.split_at(bytes.len() - CHECKSUM_BYTES);
    if crc32c::crc32c(checked).to_le_bytes() != checksum {
        return Err(Corruption::new(path, 0, "checksum mismatch").into());
    }
    let content = checked.strip_prefix(head).ok_or_else(|| StorageError::unknown_version(path))?;
    Ok(Bytes::copy_from_slice(content))
}

#[cfg(test)]
mod tests {
    use rivermark_fs::{CrashOptions, SimulatedFileSystem, Unsynced};

    use super::*;
    use crate::replace::create_directory;

    #[test]
    fn the_file_survives_an_interrupted_write_and_damage_is_detected() {
        let fs = SimulatedFileSystem::new();
        let directory = Path::new("/data");
        create_directory(&fs, directory).unwrap();
        assert_eq!(load_ack_watermarks(&fs, directory).unwrap(), "");
        save_ack_watermarks(&fs, directory, b"old").unwrap();
        fs.fail_next_syncs(1);
        save_ack_watermarks(&fs, directory, b"new").unwrap_err();
        let fs = fs.crash(CrashOptions { seed: 1, unsynced: Unsynced::Random });
        assert_eq!(load_ack_watermarks(&fs, directory).unwrap(), "old");
        fs.open(&directory.join(FILE_NAME)).unwrap().write_all_at(b"x", HEAD.len() as u64).unwrap();
        assert!(matches!(load_ack_watermarks(&fs, directory), Err(StoreError::Corruption(_))));
    }
}
