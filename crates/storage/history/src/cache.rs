//! The node's cache of blobs and table pages, and of open files. It has no threads, and evicts the same items in every run.

use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter, Weighter};
use rivermark_types::{BlobRef, ShardId};

use crate::file::OpenFile;

/// The memory that an item takes besides its bytes.
const ITEM_BYTES: u64 = 160;
/// Growing the table of one holds up only an eighth of the lookups.
const PARTITIONS: usize = 8;
/// Half of the cache is for what has been used only once, because blobs are cached shortly before they are read.
const HOT_SHARE: f64 = 0.5;
/// Sizes the list of recently evicted keys.
const TYPICAL_ITEM_BYTES: u64 = 4096;

type FixedHasher = BuildHasherDefault<DefaultHasher>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    Blob(ShardId, BlobRef),
    /// The number of a file on this node, and of the page in it.
    Page(u64, usize),
}

#[derive(Clone)]
pub(crate) struct ByBytes;

impl Weighter<Key, Bytes> for ByBytes {
    fn weight(&self, _: &Key, bytes: &Bytes) -> u64 {
        ITEM_BYTES + bytes.len() as u64
    }
}

pub(crate) type ByteCache = Cache<Key, Bytes, ByBytes, FixedHasher>;
pub(crate) type FileCache = Cache<u64, Arc<OpenFile>, UnitWeighter, FixedHasher>;

pub(crate) fn byte_cache(capacity: u64) -> ByteCache {
    let options = OptionsBuilder::new()
        .shards(PARTITIONS)
        .weight_capacity(capacity)
        .estimated_items_capacity((capacity / TYPICAL_ITEM_BYTES).clamp(1024, 1 << 16) as usize)
        .hot_allocation(HOT_SHARE)
        .build();
    Cache::with_options(
        options.expect("the options are valid"),
        ByBytes,
        FixedHasher::default(),
        DefaultLifecycle::default(),
    )
}

pub(crate) fn file_cache(files: usize) -> FileCache {
    let options = OptionsBuilder::new()
        .shards(1)
        .weight_capacity(files as u64)
        .estimated_items_capacity(files)
        .hot_allocation(HOT_SHARE)
        .build();
    Cache::with_options(
        options.expect("the options are valid"),
        UnitWeighter,
        FixedHasher::default(),
        DefaultLifecycle::default(),
    )
}
