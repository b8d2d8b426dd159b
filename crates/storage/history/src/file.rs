//! One history file, `<first>-<last>-<sequence>.history`: frames, then [their table](crate::table).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rivermark_fs::{File, FileSystem};
use rivermark_store::{Corruption, StorageError, StoreError};
use rivermark_types::BlobId;

use crate::frame::{Frame, HEADER_BYTES, blobs_in, length_of};
use crate::table::{Footer, Page, TRAILER_BYTES, TableEntry};
use crate::usage::Space;

/// A file's last id, and its number.
pub(crate) type FileKey = (BlobId, u64);

const EXTENSION: &str = ".history";
pub(crate) const TEMPORARY_EXTENSION: &str = "tmp";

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
    /// The file's name in its shard's directory. See [`Self::with_path`] for reading.
    pub path: PathBuf,
    pub bytes: u64,
    /// The other shard's file that stands in for this one until it is [linked](crate::shard).
    pub lender: RwLock<Option<Arc<HistoryFile>>>,
    pub space: Mutex<Arc<Space>>,
    /// Set once any read of it has failed. Its other frames are still read.
    pub is_damaged: AtomicBool,
}

impl HistoryFile {
    pub fn key(&self) -> FileKey {
        (self.name.last, self.number)
    }

    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Whether another shard is known to have a link to it.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.space.lock()) > 1
    }

    pub fn is_borrowed(&self) -> bool {
        self.lender.read().is_some()
    }

    /// Passes on a path that leads to the file until `access` returns.
    pub fn with_path<T>(&self, access: impl FnOnce(&Path) -> T) -> T {
        match &*self.lender.read() {
            Some(lender) => lender.with_path(access),
            None => access(&self.path),
        }
    }
}

/// The frames of a file, which can be read without its table.
#[derive(Debug)]
pub(crate) struct RawFile {
    file: Arc<dyn File>,
    path: PathBuf,
    length: u64,
}

impl RawFile {
    pub fn open(fs: &dyn FileSystem, path: &Path) -> Result<Self, StoreError> {
        let file = fs.open(path).map_err(StorageError::at("open", path))?;
        let length = file.length().map_err(StorageError::at("stat", path))?;
        Ok(Self { file, path: path.to_owned(), length })
    }

    /// The frame at an entry's place, whichever blobs it has.
    pub fn frame_at(&self, entry: &TableEntry) -> Result<Frame, StoreError> {
        let start = u64::from(entry.frame_offset);
        let frame = Frame::verify(self.read(start..start + u64::from(entry.frame_bytes))?);
        frame.ok_or_else(|| self.corruption(entry, "frame checksum mismatch"))
    }

    /// The frame that has the blobs of these entries, which must all be at one place.
    pub fn frame(&self, entries: &[TableEntry]) -> Result<Frame, StoreError> {
        let frame = self.frame_at(&entries[0])?;
        let has_all = entries.iter().all(|entry| frame.labels().any(|(blob, _)| blob == entry.blob));
        if has_all { Ok(frame) } else { Err(self.corruption(&entries[0], "another frame is in its place")) }
    }

    /// Rebuilds the table from the intact frames. It ends at the second damaged frame in a row, since the length of the
    /// first was then probably wrong.
    pub fn scan(&self) -> Vec<TableEntry> {
        let mut entries = Vec::new();
        let mut offset = 0;
        let mut follows_damage = false;
        while let Some(end) = self.end_of_frame(offset) {
            let frame = self.read(offset..end).ok().and_then(Frame::verify);
            if std::mem::replace(&mut follows_damage, frame.is_none()) && frame.is_none() {
                break;
            }
            let frame_offset = offset as u32;
            let frame_bytes = (end - offset) as u32;
            let entry = |(blob, blob_bytes)| TableEntry { blob, frame_offset, frame_bytes, blob_bytes };
            entries.extend(frame.iter().flat_map(Frame::labels).map(entry));
            offset = end;
        }
        entries.sort_unstable();
        entries
    }

    pub fn corruption(&self, entry: &TableEntry, what: &'static str) -> StoreError {
        Corruption::new(&self.path, entry.frame_offset.into(), what).into()
    }

    fn end_of_frame(&self, start: u64) -> Option<u64> {
        let header = self.read(start..self.length.min(start + HEADER_BYTES as u64)).ok()?;
        Some(start + length_of(&header)? as u64).filter(|end| *end <= self.length)
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes, StoreError> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file.read_exact_at(&mut bytes, range.start).map_err(StorageError::at("read", &self.path))?;
        Ok(bytes.into())
    }
}

/// A file whose footer is intact.
#[derive(Debug)]
pub(crate) struct OpenFile {
    pub raw: RawFile,
    pub footer: Footer,
}

impl OpenFile {
    pub fn open(fs: &dyn FileSystem, path: &Path) -> Result<Self, StoreError> {
        Self::of(RawFile::open(fs, path)?)
    }

    /// Like [`Self::open`], but everything is read from the disk rather than from the page cache.
    pub fn open_uncached(fs: &dyn FileSystem, path: &Path) -> Result<Self, StoreError> {
        let raw = RawFile::open(fs, path)?;
        raw.file.drop_cached().map_err(StorageError::at("drop the cached pages of", path))?;
        Self::of(raw)
    }

    fn of(raw: RawFile) -> Result<Self, StoreError> {
        let damaged = || Corruption::new(&raw.path, raw.length, "the footer is damaged or cut off");
        let read_end =
            |bytes: usize| raw.read(raw.length.checked_sub(bytes as u64).ok_or_else(damaged)?..raw.length);
        let footer = read_end(Footer::length(&read_end(TRAILER_BYTES)?))?;
        let footer = Footer::decode(&footer, raw.length).ok_or_else(damaged)?;
        Ok(Self { raw, footer })
    }

    pub fn page(&self, number: usize) -> Result<Page, StoreError> {
        let range = self.footer.range_of(number);
        let bytes = self.raw.read(range.clone())?;
        if !self.footer.verifies(number, &bytes) {
            return Err(Corruption::new(&self.raw.path, range.start, "table checksum mismatch").into());
        }
        Ok(Page { number, bytes })
    }

    /// Reads and verifies everything. Ends early if `progress`, which gets the size of each frame, returns false.
    pub fn verify(&self, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), StoreError> {
        for of_frame in by_frame(&mut self.entries()?) {
            if !progress(self.raw.frame(of_frame)?.bytes().len() as u64) {
                break;
            }
        }
        Ok(())
    }

    /// Whether a frame has blobs that the table does not list. A fetched frame is stored whole, even if only a part is wanted.
    pub fn has_unlisted_blobs(&self) -> Result<bool, StoreError> {
        for of_frame in by_frame(&mut self.entries()?) {
            let start = u64::from(of_frame[0].frame_offset);
            if blobs_in(&self.raw.read(start..start + HEADER_BYTES as u64)?) != of_frame.len() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The whole table.
    pub fn entries(&self) -> Result<Vec<TableEntry>, StoreError> {
        let mut entries = Vec::with_capacity(self.footer.entries);
        for number in 0..self.footer.pages() {
            entries.extend(self.page(number)?.entries().map(|(_, entry)| entry));
        }
        Ok(entries)
    }
}

/// The entries of each frame, in the order of the file.
pub(crate) fn by_frame(entries: &mut [TableEntry]) -> impl Iterator<Item = &[TableEntry]> {
    entries.sort_unstable_by_key(|entry| (entry.frame_offset, entry.blob));
    entries.chunk_by(|one, next| one.frame_offset == next.frame_offset)
}
