//! Remembers which log entries a replica has applied only after a later one had given up lost blobs. A replay must do the same,
//! even if somebody has put the files back by then.

use std::io::{self, ErrorKind};
use std::path::Path;

use rivermark_fs::{FileSystem, create_durably};

use crate::words;

const FILE: &str = "amendments";

/// The indexes of two log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amendment {
    pub amended: u64,
    pub by: u64,
}

/// A record that a power failure has torn was not acted on.
pub(crate) fn read(fs: &dyn FileSystem, directory: &Path, listed: &[impl AsRef<Path>]) -> Vec<Amendment> {
    let path = directory.join(FILE);
    let words =
        listed.iter().find(|listed| listed.as_ref() == path).and_then(|_| words::read(fs, &path).ok());
    let records = words.iter().flat_map(|words| words.as_chunks().0);
    let intact = records.filter(|[amended, by, check]| amended < by && *check == !(amended ^ by));
    intact.map(|&[amended, by, _]| Amendment { amended, by }).collect()
}

/// The list must have grown, or be empty.
pub(crate) fn write(fs: &dyn FileSystem, directory: &Path, amendments: &[Amendment]) -> io::Result<()> {
    let path = directory.join(FILE);
    if amendments.is_empty() {
        return fs
            .remove(&path)
            .or_else(|error| (error.kind() == ErrorKind::NotFound).then_some(()).ok_or(error));
    }
    let words: Vec<u64> =
        amendments.iter().flat_map(|it| [it.amended, it.by, !(it.amended ^ it.by)]).collect();
    create_durably(fs, directory)?;
    words::write(fs, &path, &words)?.sync_data()?;
    fs.sync_directory(directory)
}
