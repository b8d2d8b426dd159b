//! A checksum of the names and lengths of a shard's files, by which a start notices that one is gone without reading any.
//!
//! It is not synced. After a power failure it may be out of date, which only causes a check of the tables.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rivermark_fs::FileSystem;
use rivermark_store::StorageError;

use crate::file::HistoryFile;
use crate::words;

const FILE: &str = "inventory";

pub(crate) struct Inventory {
    path: PathBuf,
    /// How many files are in the directory, including those that are retired.
    files: u64,
    /// A sum, so that it is independent of their order.
    checksum: u64,
    /// Whether the files were as saved when the node started.
    pub has_matched: bool,
    /// Whether [losses](crate::losses) are recorded.
    pub has_losses: bool,
}

impl Inventory {
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join(FILE), files: 0, checksum: 0, has_matched: false, has_losses: false }
    }

    pub fn add(&mut self, file: &HistoryFile) {
        self.files += 1;
        self.checksum = self.checksum.wrapping_add(checksum(file));
    }

    pub fn remove(&mut self, file: &HistoryFile) {
        self.files -= 1;
        self.checksum = self.checksum.wrapping_sub(checksum(file));
    }

    pub fn compare(&mut self, fs: &dyn FileSystem) {
        self.has_matched = words::read(fs, &self.path).is_ok_and(|saved| saved == [self.checksum]);
    }

    /// Unless there are files and none is missing, it removes the inventory. That needs no space, so neither does collecting
    /// everything.
    pub fn save(&self, fs: &dyn FileSystem, is_complete: bool) -> Result<(), StorageError> {
        let saved = match is_complete && self.files > 0 {
            true => words::write(fs, &self.path, &[self.checksum]).map(drop),
            false => fs.remove(&self.path),
        };
        match saved {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StorageFull) => Ok(()),
            saved => saved.map_err(StorageError::at("write", &self.path)),
        }
    }
}

fn checksum(file: &HistoryFile) -> u64 {
    crc32c::crc32c(format!("{} {}", file.name, file.bytes).as_bytes()).into()
}
