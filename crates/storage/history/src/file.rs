//! One history file, `<first>-<last>-<sequence>.history`: frames, then [their table](crate::table).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rivermark_fs::{File, FileSystem};
use rivermark_store::{Corruption, StorageError, StoreError};
use rivermark_types::BlobId;

use crate::frame::Frame;
use crate::table::{Footer, Page, TRAILER_BYTES, TableEntry};

const EXTENSION: &str = ".history";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileName {
    /// The lowest and the highest id in the file.
    pub first: BlobId,
    pub last: BlobId,
    /// Orders the files of a shard by age.
    pub sequence: u64,
}

impl FileName {
    pub fn parse(path: &Path) -> Option<Self> {
        let numbers = path.file_name()?.to_str()?.strip_suffix(EXTENSION)?.split('-');
        let [first, last, sequence] =
            numbers.map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()?[..]
        else {
            return None;
        };
        (sequence < u64::MAX / 2).then_some(Self {
            first: BlobId::new(first),
            last: BlobId::new(last),
            sequence,
        })
    }

    pub fn covers(self, id: BlobId) -> bool {
        (self.first..=self.last).contains(&id)
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}-{}{EXTENSION}", self.first, self.last, self.sequence)
    }
}

/// What is known about a file without reading it.
#[derive(Debug)]
pub(crate) struct HistoryFile {
    pub name: FileName,
    /// Unique on this node while it runs; the key in caches.
    pub number: u64,
    pub path: PathBuf,
    pub bytes: u64,
    /// Set once any read of it has failed. Its other frames are still read.
    pub is_damaged: AtomicBool,
}

impl HistoryFile {
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(crate) struct OpenFile {
    file: Arc<dyn File>,
    path: PathBuf,
    pub footer: Footer,
}

impl OpenFile {
    pub fn open(fs: &dyn FileSystem, path: &Path) -> Result<Self, StoreError> {
        Self::of(fs.open(path).map_err(StorageError::at("open", path))?, path)
    }

    /// Like [`Self::open`], but everything is read from the disk rather than from the page cache.
    pub fn open_uncached(fs: &dyn FileSystem, path: &Path) -> Result<Self, StoreError> {
        let file = fs.open(path).map_err(StorageError::at("open", path))?;
        file.drop_cached().map_err(StorageError::at("drop the cached pages of", path))?;
        Self::of(file, path)
    }

    fn of(file: Arc<dyn File>, path: &Path) -> Result<Self, StoreError> {
        let length = file.length().map_err(StorageError::at("stat", path))?;
        let damaged = || Corruption::new(path, length, "the footer is damaged or cut off");
        let read_end =
            |bytes: usize| read(&*file, path, length.checked_sub(bytes as u64).ok_or_else(damaged)?..length);
        let footer = read_end(Footer::length(&read_end(TRAILER_BYTES)?))?;
        let footer = Footer::decode(&footer, length).ok_or_else(damaged)?;
        Ok(Self { file, path: path.to_owned(), footer })
    }

    pub fn page(&self, number: usize) -> Result<Page, StoreError> {
        let range = self.footer.range_of(number);
        let bytes = read(&*self.file, &self.path, range.clone())?;
        if !self.footer.verifies(number, &bytes) {
            return Err(Corruption::new(&self.path, range.start, "table checksum mismatch").into());
        }
        Ok(Page { number, bytes })
    }

    /// The frame at an entry's place, whichever blobs it has.
    pub fn frame_at(&self, entry: &TableEntry) -> Result<Frame, StoreError> {
        let start = u64::from(entry.frame_offset);
        let frame =
            Frame::verify(read(&*self.file, &self.path, start..start + u64::from(entry.frame_bytes))?);
        frame.ok_or_else(|| self.corruption(entry, "frame checksum mismatch"))
    }

    /// The frame that has the blobs of these entries, which must all be at one place.
    pub fn frame(&self, entries: &[TableEntry]) -> Result<Frame, StoreError> {
        let frame = self.frame_at(&entries[0])?;
        let has_all = entries.iter().all(|entry| frame.labels().any(|(blob, _)| blob == entry.blob));
        if has_all { Ok(frame) } else { Err(self.corruption(&entries[0], "another frame is in its place")) }
    }

    /// Reads and verifies everything. Ends early if `progress`, which gets the size of each frame, returns false.
    pub fn verify(&self, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), StoreError> {
        let mut entries = Vec::with_capacity(self.footer.entries);
        for number in 0..self.footer.pages() {
            entries.extend(self.page(number)?.entries().map(|(_, entry)| entry));
        }
        for of_frame in by_frame(&mut entries) {
            if !progress(self.frame(of_frame)?.bytes().len() as u64) {
                break;
            }
        }
        Ok(())
    }

    pub fn corruption(&self, entry: &TableEntry, what: &'static str) -> StoreError {
        Corruption::new(&self.path, entry.frame_offset.into(), what).into()
    }
}

/// The entries of each frame, in the order of the file.
pub(crate) fn by_frame(entries: &mut [TableEntry]) -> impl Iterator<Item = &[TableEntry]> {
    entries.sort_unstable_by_key(|entry| (entry.frame_offset, entry.blob));
    entries.chunk_by(|one, next| one.frame_offset == next.frame_offset)
}

fn read(file: &dyn File, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start).map_err(StorageError::at("read", path))?;
    Ok(bytes.into())
}
