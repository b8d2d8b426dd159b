//! What the shards of a node share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use rivermark_fs::{OpenFileCache, SharedFileSystem};

use crate::cache::{ByteCache, FileCache};
use crate::usage::Usage;

/// Only tests change the sizes. Replicas need not agree on them.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A file takes no more frames once it has this size.
    pub file_bytes: u64,
    /// A frame takes no block that would make it larger than this, before compression.
    pub frame_bytes: usize,
    /// How many blobs a [`crate::Marker`] lists at a time.
    pub window_blobs: usize,
    /// How many files are kept open.
    pub open_files: usize,
    /// A deliberate defect for the simulation: a frame is trusted to have the blob that the table says.
    pub skips_names: bool,
}

/// Since the node started.
#[derive(Debug, Default)]
pub struct Counters {
    /// Lookups of blobs that the cache answered.
    pub cache_hits: AtomicU64,
    /// Frames that were read for a blob.
    pub cache_misses: AtomicU64,
    pub written_bytes: AtomicU64,
    /// The size of removed files.
    pub collected_bytes: AtomicU64,
    /// Files that were found damaged, and blobs that were found in no file.
    pub damage_found: AtomicU64,
}

pub(crate) struct Shared {
    pub fs: SharedFileSystem,
    pub options: Options,
    pub cache: ByteCache,
    pub open_files: FileCache,
    pub counters: Counters,
    pub usage: Arc<Usage>,
    pub last_file_number: AtomicU64,
}

impl OpenFileCache for Shared {
    fn close_all(&self) {
        self.open_files.clear();
    }
}
