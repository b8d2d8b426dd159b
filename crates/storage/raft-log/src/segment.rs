//! Segment files: their names, how they are created and opened, and reading entries from them.

use std::hash::BuildHasher;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use bytes::Bytes;
use rivermark_fs::{File, IncrementalSync, SharedFileSystem};
use rivermark_types::ShardId;

use crate::entry::LogId;
use crate::error::StorageError;
use crate::index::EntryLocation;
use crate::record::{self, FRAME_BYTES, Frame, Record, SEGMENT_HEADER_BYTES, SegmentHeader};

const SUFFIX: &str = "log";
const SPARE_SUFFIX: &str = "spare";
/// Linux may cache a file in folios as large as the writes that made it, and scans a whole folio for each later write
/// and sync.
const ZERO_CHUNK_BYTES: usize = 64 * 1024;
/// How much to read at once, unless a frame is larger.
const READ_BYTES: u64 = 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) id: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn File>,
    pub(crate) header: SegmentHeader,
    pub(crate) seed: u32,
    /// Length of the file; no frame may extend beyond it.
    pub(crate) capacity: u64,
    /// Everything before this offset is synced.
    pub(crate) synced_end: AtomicU64,
}

#[derive(Debug)]
pub(crate) enum EntryReadError {
    Io(StorageError),
    /// The checksum fails, or the frame belongs to another entry.
    Mismatch,
}

impl Segment {
    fn new(path: PathBuf, file: Arc<dyn File>, header: SegmentHeader, capacity: u64) -> Self {
        let id = header.id;
        let seed = header.seed();
        Self { id, path, file, header, seed, capacity, synced_end: AtomicU64::new(SEGMENT_HEADER_BYTES) }
    }

    /// Reads and verifies the frame of an entry.
    pub(crate) fn read_entry(
        &self,
        shard: ShardId,
        id: LogId,
        place: EntryLocation,
    ) -> Result<Bytes, EntryReadError> {
        let mut bytes = vec![0; FRAME_BYTES + place.length as usize];
        match self.file.read_exact_at(&mut bytes, u64::from(place.offset)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(EntryReadError::Mismatch);
            }
            Err(error) => return Err(EntryReadError::Io(StorageError::at("read", &self.path)(error))),
        }
        let payload = self.verify_entry(&bytes, shard, id, place).ok_or(EntryReadError::Mismatch)?;
        Ok(Bytes::from(bytes).slice(payload))
    }

    /// Like [`Self::read_entry`], with one read for several entries in ascending order. `None` if the read or any entry fails.
    pub(crate) fn read_entries(
        &self,
        shard: ShardId,
        entries: &[(LogId, EntryLocation)],
    ) -> Option<Vec<Bytes>> {
        let start = entries.first()?.1.offset;
        let mut bytes = vec![0; (entries.last()?.1.end() - u64::from(start)) as usize];
        self.file.read_exact_at(&mut bytes, u64::from(start)).ok()?;
        let payload_of = |&(id, place): &(LogId, EntryLocation)| {
            let frame = bytes.get((place.offset - start) as usize..)?;
            // A slice would keep the entries of other shards in memory too.
            Some(Bytes::copy_from_slice(&frame[self.verify_entry(frame, shard, id, place)?]))
        };
        entries.iter().map(payload_of).collect()
    }

    /// The range of the payload, if `bytes` begin with the intact frame of this entry.
    fn verify_entry(
        &self,
        bytes: &[u8],
        shard: ShardId,
        id: LogId,
        place: EntryLocation,
    ) -> Option<Range<usize>> {
        let (frame, payload) = Frame::decode(bytes, self.seed)?;
        let is_entry = frame.shard == shard && frame.record == Record::Entry(id);
        (is_entry && payload.len() == place.length as usize).then_some(payload)
    }
}

impl Segment {
    /// Returns the offsets at which a frame was written but none can be read; `None` if `pace` ended the pass.
    pub(crate) fn damaged_locations(
        &self,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<Vec<u64>>, StorageError> {
        self.file.drop_cached().map_err(StorageError::at("read", &self.path))?;
        let end = self.synced_end.load(Ordering::Acquire);
        let mut damaged = Vec::new();
        let mut at = SEGMENT_HEADER_BYTES;
        let mut length = READ_BYTES;
        while at < end {
            length = length.min(end - at);
            let mut bytes = vec![0; length as usize];
            match self.file.read_exact_at(&mut bytes, at) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    damaged.push(at);
                    break;
                }
                Err(error) => return Err(StorageError::at("read", &self.path)(error)),
            }
            if !pace(length) {
                return Ok(None);
            }
            let used = self.valid_bytes(&bytes);
            if used > 0 {
                at += used;
                length = READ_BYTES;
            } else if at + length < end {
                // The frame may just be longer than the bytes read so far.
                length *= 2;
            } else {
                damaged.push(at);
                let Some(next) = record::find_frame(&bytes, 8, self.seed) else { break };
                at += next as u64;
                length = READ_BYTES;
            }
        }
        Ok(Some(damaged))
    }

    /// Size of the whole frames at the start of `bytes`.
    fn valid_bytes(&self, bytes: &[u8]) -> u64 {
        let mut used = 0;
        while let Some((frame, _)) = bytes.get(used..).and_then(|rest| Frame::decode(rest, self.seed)) {
            used += frame.size();
        }
        used as u64
    }

    /// Reads everything up to the synced end, or as much of it as the file still has.
    pub(crate) fn read_synced(&self) -> Result<Vec<u8>, StorageError> {
        let length = self.file.length().map_err(StorageError::at("stat", &self.path))?;
        let mut bytes = vec![0; self.synced_end.load(Ordering::Acquire).min(length) as usize];
        self.file.read_exact_at(&mut bytes, 0).map_err(StorageError::at("read", &self.path))?;
        Ok(bytes)
    }
}

/// The kind of a file in the log's directory, determined by its name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Segment(u64),
    Spare(u64),
    Other,
}

impl FileKind {
    pub(crate) fn of(path: &Path) -> Self {
        let number = path.file_stem().and_then(|stem| u64::from_str_radix(stem.to_str()?, 16).ok());
        match (number, path.extension().and_then(|extension| extension.to_str())) {
            (Some(id), Some(SUFFIX)) => Self::Segment(id),
            (Some(number), Some(SPARE_SUFFIX)) => Self::Spare(number),
            _ => Self::Other,
        }
    }
}

pub(crate) fn segment_path(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("{id:016x}.{SUFFIX}"))
}

pub(crate) fn spare_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:016x}.{SPARE_SUFFIX}"))
}

/// Creates a file and actually writes zeros to it, so that later syncs don't have to commit file metadata.
///
/// Once the file `is_awaited`, the rest of it is only reserved. Syncs of that part are slower, but until the file is ready, no
/// shard of the node can write at all.
pub(crate) fn create_zeroed(
    fs: &SharedFileSystem,
    path: &Path,
    length: u64,
    is_awaited: impl Fn() -> bool,
) -> Result<(), StorageError> {
    let file = fs.create(path).map_err(StorageError::at("create", path))?;
    let zeros = vec![0; ZERO_CHUNK_BYTES.min(length as usize)];
    let mut offset = 0;
    let mut syncer = IncrementalSync::default();
    while offset < length {
        // If that fails, writing the zeros either works or reports the cause.
        if is_awaited() && file.reserve(length).is_ok() {
            break;
        }
        let chunk = zeros.len().min((length - offset) as usize);
        file.write_all_at(&zeros[..chunk], offset).map_err(StorageError::at("write zeros to", path))?;
        syncer.record_write(&*file, chunk as u64).map_err(StorageError::at("sync", path))?;
        offset += chunk as u64;
    }
    file.sync_data().map_err(StorageError::at("sync", path))
}

/// Converts a spare file into the segment `id`. It writes the header, syncs it and renames the file, in this order, so
/// that a file named as a segment always has a valid header.
pub(crate) fn activate(
    fs: &SharedFileSystem,
    directory: &Path,
    spare: &Path,
    id: u64,
) -> Result<Segment, StorageError> {
    // The salt differs between uses of a file even if ids were to repeat, and clients can't guess it.
    let salt = std::hash::RandomState::new().hash_one(id);
    let file = fs.open(spare).map_err(StorageError::at("open", spare))?;
    let capacity = file.length().map_err(StorageError::at("stat", spare))?;
    let header = SegmentHeader { id, salt, length: capacity };
    file.write_all_at(&header.encode(), 0).map_err(StorageError::at("write", spare))?;
    file.sync_data().map_err(StorageError::at("sync", spare))?;
    let path = segment_path(directory, id);
    fs.rename(spare, &path).map_err(StorageError::at("rename", spare))?;
    fs.sync_directory(directory).map_err(StorageError::at("sync", directory))?;
    Ok(Segment::new(path, file, header, capacity))
}

/// The result of opening a segment file.
pub(crate) enum OpenOutcome {
    Intact(Segment, Vec<u8>),
    /// The file is shorter than when it was created.
    Truncated(Segment, Vec<u8>),
    /// The header cannot be read, so nothing in the file can be trusted.
    Damaged(PathBuf),
    Version(u32),
}

/// Opens a segment and reads all of it.
pub(crate) fn open(fs: &SharedFileSystem, path: &Path, id: u64) -> Result<OpenOutcome, StorageError> {
    let file = fs.open(path).map_err(StorageError::at("open", path))?;
    // After a failed sync, the page cache may count pages as clean that never reached the disk.
    file.drop_cached().map_err(StorageError::at("read", path))?;
    let capacity = file.length().map_err(StorageError::at("stat", path))?.min(u64::from(u32::MAX));
    let mut bytes = vec![0; capacity as usize];
    file.read_exact_at(&mut bytes, 0).map_err(StorageError::at("read", path))?;
    Ok(match SegmentHeader::decode(&bytes) {
        Ok(header) if header.id == id => {
            let segment = Segment::new(path.to_path_buf(), file, header, capacity);
            if capacity < header.length {
                OpenOutcome::Truncated(segment, bytes)
            } else {
                OpenOutcome::Intact(segment, bytes)
            }
        }
        Ok(_) | Err(record::HeaderError::Damaged) => OpenOutcome::Damaged(path.to_path_buf()),
        Err(record::HeaderError::Version(version)) => OpenOutcome::Version(version),
    })
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())
    }
}
