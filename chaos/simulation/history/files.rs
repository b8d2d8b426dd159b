//! Finds history files and their frames on a simulated disk, by the layout in `docs/contributing/formats.md`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Buf;
use rivermark_fs::{FileSystem, SimulatedFileSystem};
use rivermark_types::ShardId;

use crate::cluster::DATA_DIRECTORY;

const TRAILER_BYTES: usize = 28;
const ENTRY_BYTES: usize = 28;
const PAGE_ENTRIES: usize = 146;
const CRC_BYTES: usize = 4;

pub fn directory() -> PathBuf {
    Path::new(DATA_DIRECTORY).join("entries")
}

/// The history files of all shards.
pub fn all_paths(disk: &SimulatedFileSystem) -> Vec<PathBuf> {
    disk.list(&directory()).unwrap_or_default().iter().flat_map(|shard| paths_in(disk, shard)).collect()
}

/// The replay copies of all shards.
pub fn replay_copies(disk: &SimulatedFileSystem) -> Vec<PathBuf> {
    let shards = disk.list(&directory()).unwrap_or_default();
    shards.iter().flat_map(|shard| with_extension(disk, shard, "replay")).collect()
}

fn paths_in(disk: &SimulatedFileSystem, directory: &Path) -> Vec<PathBuf> {
    with_extension(disk, directory, "history")
}

fn with_extension(disk: &SimulatedFileSystem, directory: &Path, wanted: &str) -> Vec<PathBuf> {
    let mut paths = disk.list(directory).unwrap_or_default();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == wanted));
    paths
}

pub struct Frame {
    pub range: Range<usize>,
    /// The ids of the blobs that the table finds in it.
    pub blobs: Vec<u64>,
}

pub struct HistoryFile {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
    pub frames: Vec<Frame>,
    /// Where the table begins.
    pub table: usize,
}

impl HistoryFile {
    /// Leaves out those whose table cannot be found. Checksums are not verified.
    pub fn of_shard(disk: &SimulatedFileSystem, shard: ShardId) -> Vec<Self> {
        let paths = paths_in(disk, &directory().join(shard.to_string()));
        paths.into_iter().filter_map(|path| Self::parse(disk.file_bytes(&path)?, path)).collect()
    }

    /// Like [`Self::of_shard`], for all shards.
    pub fn all(disk: &SimulatedFileSystem) -> Vec<Self> {
        all_paths(disk).into_iter().filter_map(|path| Self::parse(disk.file_bytes(&path)?, path)).collect()
    }

    pub fn blobs(&self) -> impl Iterator<Item = u64> {
        self.frames.iter().flat_map(|frame| frame.blobs.iter().copied())
    }

    fn parse(bytes: Vec<u8>, path: PathBuf) -> Option<Self> {
        let mut trailer = &bytes.last_chunk::<TRAILER_BYTES>()?[..];
        let table = trailer.get_u64_le() as usize;
        let _blob_bytes = trailer.get_u64_le();
        let entries = trailer.get_u32_le() as usize;
        let mut frames = BTreeMap::new();
        for position in 0..entries {
            let at = position * ENTRY_BYTES + position / PAGE_ENTRIES * CRC_BYTES;
            let mut entry = bytes.get(table..)?.get(at..at + ENTRY_BYTES)?;
            let id = entry.get_u64_le();
            let _fingerprint = entry.get_u64_le();
            let start = entry.get_u32_le() as usize;
            let length = entry.get_u32_le() as usize;
            frames
                .entry(start)
                .or_insert_with(|| Frame { range: start..start + length, blobs: Vec::new() })
                .blobs
                .push(id);
        }
        Some(Self { path, bytes, frames: frames.into_values().collect(), table })
    }
}
