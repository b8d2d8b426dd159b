//! Keeps the latest topology on disk, so that a node finds its peers when it starts.
//!
//! It is a value in the cache. Many users make it too large for that, and it then has a file of its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_fs::SharedFileSystem;
use rivermark_store::{Cache, load_topology, save_topology};
use rivermark_types::limits::CACHE_VALUE_BYTES_MAX;

const KEY: &[u8] = b"topology";

pub(crate) struct TopologyCache {
    cache: Arc<Cache>,
    fs: SharedFileSystem,
    directory: PathBuf,
    is_in_file: AtomicBool,
}

impl TopologyCache {
    /// Also returns the topology, if there is one. What cannot be read counts as empty.
    pub(crate) fn open(
        cache: Arc<Cache>,
        fs: &SharedFileSystem,
        directory: &Path,
    ) -> (Arc<Self>, Option<Topology>) {
        let warn = |error: &dyn std::error::Error| tracing::warn!(%error, "cannot read the cached topology");
        let small = cache.get(KEY).inspect_err(|error| warn(error)).ok().flatten();
        let large = load_topology(&**fs, directory).inspect_err(|error| warn(error)).ok();
        let is_in_file = large.as_ref().is_none_or(|bytes| !bytes.is_empty()).into();
        let decoded = small.into_iter().chain(large).filter_map(|bytes| Topology::decode(&bytes).ok());
        let topology = decoded.max_by_key(Topology::epoch);
        (Arc::new(Self { cache, fs: Arc::clone(fs), directory: directory.to_owned(), is_in_file }), topology)
    }

    /// Blocks. Without a cached topology, the node asks its peers when it starts, so an old one is removed if the new one cannot
    /// be saved.
    pub(crate) fn save(&self, encoded: Bytes) {
        let warn = |error: &dyn std::error::Error| tracing::warn!(%error, "cannot cache the topology");
        let is_large = encoded.len() > CACHE_VALUE_BYTES_MAX;
        if self.is_in_file.swap(is_large, Ordering::Relaxed) || is_large {
            let content = if is_large { &encoded[..] } else { &[] };
            let _ = save_topology(&*self.fs, &self.directory, content).inspect_err(|error| warn(error));
        }
        if is_large || self.cache.put(KEY, encoded).inspect_err(|error| warn(error)).is_err() {
            let _ = self.cache.remove(KEY).inspect_err(|error| warn(error));
        }
    }
}
