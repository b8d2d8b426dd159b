//! Files with the log entries that a replica had to drop, so that an operator can recover the writes in them.
//!
//! The files are the only record: a loss is reported for as long as its file is in the directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use rivermark_fs::{FileSystem, SharedFileSystem};
use rivermark_types::{LogIndex, ShardId, Term};

use crate::error::{Corruption, StorageError, StoreError};
use crate::replace::{create_directory, remove_if_present, temporary_name};

const DIRECTORY: &str = "dropped";
/// Magic and version.
const HEAD: &[u8] = b"RVMKDROP\x01\0\0\0";
/// Ordinary failovers produce such files, so their number must be bounded.
const UNCONFIRMED_PER_SHARD: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropReason {
    /// The shard has lost committed entries. The file stays until an operator removes it.
    Lost,
    /// The entries were not known to be committed.
    Unconfirmed,
}

/// The fields of a file name. Saving the same entries again replaces their file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DroppedRange {
    pub shard: ShardId,
    /// The term of the last entry.
    pub term: Term,
    pub first: LogIndex,
    pub last: LogIndex,
    pub reason: DropReason,
}

impl DroppedRange {
    fn file_name(self) -> String {
        let Self { shard, term, first, last, reason } = self;
        let extension = if reason == DropReason::Lost { "lost" } else { "unconfirmed" };
        format!("shard-{shard}-term-{term}-index-{first}-{last}.{extension}")
    }

    fn parse(path: &Path) -> Option<Self> {
        let reason = match path.extension()?.to_str()? {
            "lost" => DropReason::Lost,
            "unconfirmed" => DropReason::Unconfirmed,
            _ => return None,
        };
        let words: Vec<&str> = path.file_stem()?.to_str()?.split('-').collect();
        let ["shard", shard, "term", term, "index", first, last] = words[..] else { return None };
        Some(Self {
            shard: ShardId::new(shard.parse().ok()?),
            term: Term::new(term.parse().ok()?),
            first: LogIndex::new(first.parse().ok()?),
            last: LogIndex::new(last.parse().ok()?),
            reason,
        })
    }
}

/// A file with committed entries that its shard no longer has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostFile {
    pub shard: ShardId,
    pub path: PathBuf,
}

/// The directory `dropped` of a node.
#[derive(Debug)]
pub struct DroppedStore {
    fs: SharedFileSystem,
    directory: PathBuf,
    lost: Mutex<Vec<LostFile>>,
    /// Two streams from a leader may ask for the same file at once.
    writing: Mutex<()>,
}

impl DroppedStore {
    /// # Errors
    /// The directory exists and cannot be listed.
    pub fn open(fs: &SharedFileSystem, data_dir: &Path) -> Result<Self, StorageError> {
        let fs = Arc::clone(fs);
        let directory = data_dir.join(DIRECTORY);
        let store = Self { fs, directory, lost: Mutex::default(), writing: Mutex::default() };
        for path in store.list()? {
            if path.extension().is_some_and(|extension| extension == "tmp") {
                remove_if_present(&*store.fs, &path)?;
            }
        }
        store.rescan()?;
        Ok(store)
    }

    /// The files that were there at the last scan.
    pub fn lost(&self) -> Vec<LostFile> {
        self.lost.lock().clone()
    }

    /// Notices the files that an operator has removed.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn rescan(&self) -> Result<(), StorageError> {
        let _guard = self.writing.lock();
        self.scan().map(drop)
    }

    /// The files of both kinds.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn paths(&self) -> Result<Vec<PathBuf>, StorageError> {
        Ok(self.list()?.into_iter().filter(|path| DroppedRange::parse(path).is_some()).collect())
    }

    /// Writes payloads with their log indexes durably. Returns the file, or `None` if there are no payloads.
    ///
    /// # Errors
    /// `entries` fails, or the file cannot be written.
    pub fn save(
        &self,
        range: DroppedRange,
        entries: impl Iterator<Item = io::Result<(LogIndex, Bytes)>>,
    ) -> Result<Option<PathBuf>, StorageError> {
        let mut entries = entries.peekable();
        if entries.peek().is_none() {
            return Ok(None);
        }
        let _guard = self.writing.lock();
        let fs = &*self.fs;
        let path = self.directory.join(range.file_name());
        let temporary = temporary_name(&path);
        create_directory(fs, &self.directory)?;
        if let Err(error) = write(fs, &temporary, range.shard, entries) {
            remove_if_present(fs, &temporary)?;
            return Err(StorageError::at("write", &temporary)(error));
        }
        fs.rename(&temporary, &path).map_err(StorageError::at("rename", &path))?;
        fs.sync_directory(&self.directory).map_err(StorageError::at("sync", &self.directory))?;
        let mut unconfirmed = self.scan()?;
        unconfirmed.retain(|other| other.shard == range.shard && other.reason == DropReason::Unconfirmed);
        unconfirmed.sort_unstable();
        for old in unconfirmed.into_iter().rev().skip(UNCONFIRMED_PER_SHARD) {
            remove_if_present(fs, &self.directory.join(old.file_name()))?;
        }
        Ok(Some(path))
    }

    fn scan(&self) -> Result<Vec<DroppedRange>, StorageError> {
        let ranges: Vec<_> = self.list()?.iter().filter_map(|path| DroppedRange::parse(path)).collect();
        let lost = ranges.iter().filter(|range| range.reason == DropReason::Lost);
        *self.lost.lock() = lost
            .map(|range| LostFile { shard: range.shard, path: self.directory.join(range.file_name()) })
            .collect();
        Ok(ranges)
    }

    fn list(&self) -> Result<Vec<PathBuf>, StorageError> {
        match self.fs.list(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(StorageError::at("list", &self.directory)),
        }
    }
}

fn write(
    fs: &dyn FileSystem,
    path: &Path,
    shard: ShardId,
    entries: impl Iterator<Item = io::Result<(LogIndex, Bytes)>>,
) -> io::Result<()> {
    let file = fs.create(path)?;
    let mut offset = 0;
    let mut checksum = 0;
    let mut append = |bytes: &[u8]| {
        file.write_all_at(bytes, offset)?;
        offset += bytes.len() as u64;
        checksum = crc32c::crc32c_append(checksum, bytes);
        io::Result::Ok(())
    };
    append(&[HEAD, &shard.get().to_le_bytes()].concat())?;
    for entry in entries {
        let (index, payload) = entry?;
        append(&[&index.get().to_le_bytes()[..], &(payload.len() as u64).to_le_bytes(), &payload].concat())?;
    }
    file.write_all_at(&checksum.to_le_bytes(), offset)?;
    file.sync_data()
}

/// The content of a file of a [`DroppedStore`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedEntries {
    pub shard: ShardId,
    /// Payloads with their log indexes, in log order.
    pub entries: Vec<(LogIndex, Bytes)>,
}

impl DroppedEntries {
    /// `path` is only for errors.
    ///
    /// # Errors
    /// The file is damaged or of another kind.
    pub fn decode(path: &Path, mut bytes: Bytes) -> Result<Self, StoreError> {
        if bytes.len() < HEAD.len() + 8 || !bytes.starts_with(&HEAD[..8]) {
            return Err(Corruption::new(path, 0, "not a file of dropped log entries").into());
        }
        if bytes.split_off(bytes.len() - 4).get_u32_le() != crc32c::crc32c(&bytes) {
            return Err(Corruption::new(path, 0, "checksum mismatch").into());
        }
        if bytes.split_to(HEAD.len()) != HEAD {
            return Err(StorageError::unknown_version(path).into());
        }
        let shard = ShardId::new(bytes.get_u32_le());
        let mut entries = Vec::new();
        while !bytes.is_empty() {
            entries.push(take_entry(&mut bytes).ok_or_else(|| Corruption::new(path, 0, "truncated entry"))?);
        }
        Ok(Self { shard, entries })
    }
}

fn take_entry(bytes: &mut Bytes) -> Option<(LogIndex, Bytes)> {
    let index = LogIndex::new(bytes.try_get_u64_le().ok()?);
    let length = usize::try_from(bytes.try_get_u64_le().ok()?).ok()?;
    (length <= bytes.len()).then(|| (index, bytes.split_to(length)))
}

#[cfg(test)]
mod tests {
    use rivermark_fs::{CrashOptions, SimulatedFileSystem, Unsynced};

    use super::*;

    const SHARD: ShardId = ShardId::new(2);

    fn open(fs: &SimulatedFileSystem) -> DroppedStore {
        DroppedStore::open(&(Arc::new(fs.clone()) as SharedFileSystem), Path::new("/data")).unwrap()
    }

    fn read(fs: &SimulatedFileSystem, path: &Path) -> Result<DroppedEntries, StoreError> {
        DroppedEntries::decode(path, crate::replace::read_file(fs, path, 0..=1024)?.unwrap().into())
    }

    fn entries() -> Vec<(LogIndex, Bytes)> {
        vec![
            (LogIndex::new(7), Bytes::from_static(b"first")),
            (LogIndex::new(9), Bytes::from_static(b"last")),
        ]
    }

    fn save(store: &DroppedStore, term: u64, reason: DropReason) -> Result<Option<PathBuf>, StorageError> {
        let first = LogIndex::new(7);
        let last = LogIndex::new(9);
        let range = DroppedRange { shard: SHARD, term: Term::new(term), first, last, reason };
        store.save(range, entries().into_iter().map(Ok))
    }

    #[test]
    fn a_loss_survives_a_power_failure_and_ends_when_its_file_is_removed() {
        let fs = SimulatedFileSystem::new();
        let path = save(&open(&fs), 3, DropReason::Lost).unwrap().unwrap();
        assert_eq!(path, Path::new("/data/dropped/shard-2-term-3-index-7-9.lost"));
        let fs = fs.crash(CrashOptions { seed: 1, unsynced: Unsynced::Lost });
        let store = open(&fs);
        assert_eq!(store.lost(), [LostFile { shard: SHARD, path: path.clone() }]);
        assert_eq!(read(&fs, &path).unwrap(), DroppedEntries { shard: SHARD, entries: entries() });
        fs.remove(&path).unwrap();
        store.rescan().unwrap();
        assert_eq!(store.lost(), []);
    }

    #[test]
    fn only_the_newest_unconfirmed_files_are_kept_and_none_is_a_loss() {
        let store = open(&SimulatedFileSystem::new());
        save(&store, 1, DropReason::Lost).unwrap();
        for term in 7..=12 {
            drop(save(&store, term, DropReason::Unconfirmed).unwrap());
        }
        let mut terms: Vec<u64> = store.scan().unwrap().iter().map(|range| range.term.get()).collect();
        terms.sort_unstable();
        assert_eq!((terms, store.lost().len()), (vec![1, 9, 10, 11, 12], 1));
    }

    #[test]
    fn a_failed_write_leaves_nothing_and_damage_is_detected() {
        let fs = SimulatedFileSystem::new();
        let store = open(&fs);
        let path = save(&store, 1, DropReason::Unconfirmed).unwrap().unwrap();
        fs.fail_next_writes(1);
        save(&store, 2, DropReason::Lost).unwrap_err();
        assert_eq!(store.list().unwrap(), std::slice::from_ref(&path));
        fs.open(&path).unwrap().write_all_at(b"x", 33).unwrap();
        assert!(matches!(read(&fs, &path), Err(StoreError::Corruption(_))));
    }
}
