//! `maxdisk-clients`: the disk space for the requests and replies that connections have spooled.
//!
//! The disk limit counts this space as free, and sets its maximum from what is left for data. So spools never make a node refuse a write:
//! when data needs their space, the clients with the largest spools are disconnected.

use std::cmp::Reverse;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_fs::{File, SharedFileSystem};

#[derive(Debug)]
pub struct SpoolSpace {
    fs: SharedFileSystem,
    directory: PathBuf,
    used: AtomicU64,
    /// Zero until the disk has been measured.
    max: AtomicU64,
}

/// Bytes that count against the maximum until this is dropped.
#[derive(Debug)]
pub struct SpoolShare {
    space: Arc<SpoolSpace>,
    bytes: u64,
}

impl SpoolSpace {
    pub fn new(fs: SharedFileSystem, directory: PathBuf) -> Self {
        Self { fs, directory, used: AtomicU64::new(0), max: AtomicU64::new(0) }
    }

    pub fn used_bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub fn max_bytes(&self) -> u64 {
        self.max.load(Ordering::Relaxed)
    }

    /// `room` is how much more data the disk would take without any spool. Half of it stays free, because the disk is measured only
    /// from time to time, and other nodes may share it.
    pub fn set_max(&self, configured: u64, room: Option<u64>) {
        self.max.store(room.map_or(configured, |room| configured.min(room / 2)), Ordering::Relaxed);
    }

    /// Counts bytes that are about to be written, whether or not they fit.
    pub fn take(self: &Arc<Self>, bytes: u64) -> SpoolShare {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        SpoolShare { space: Arc::clone(self), bytes }
    }

    /// It blocks.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn create_file(&self) -> io::Result<Arc<dyn File>> {
        self.fs.create_temporary(&self.directory)
    }
}

impl SpoolShare {
    pub fn merge(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for SpoolShare {
    fn drop(&mut self) {
        self.space.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Chooses the clients to disconnect so that the others fit, the largest first. `holders` lists each with its bytes.
pub fn select_evictions<T>(mut holders: Vec<(T, u64)>, max: u64) -> Vec<(T, u64)> {
    let mut total: u64 = holders.iter().map(|(_, bytes)| bytes).sum();
    holders.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let mut evicted = Vec::new();
    for (holder, bytes) in holders {
        if total <= max {
            break;
        }
        total -= bytes;
        evicted.push((holder, bytes));
    }
    evicted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_spools_go_until_the_others_fit() {
        let holders = || vec![("small", 10), ("none", 0), ("large", 50), ("middle", 20)];
        for (max, expected) in
            [(80, &[][..]), (79, &["large"]), (10, &["large", "middle"]), (0, &["large", "middle", "small"])]
        {
            let evicted: Vec<_> =
                select_evictions(holders(), max).into_iter().map(|(name, _)| name).collect();
            assert_eq!(evicted, expected, "{max}");
        }
    }
}
