//! Running totals of the space that a node's history files take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(crate) struct Usage {
    files: AtomicU64,
    bytes: AtomicU64,
}

/// The space of one file on the disk. All its hard links share it, and it is counted until the last of them is dropped.
#[derive(Debug)]
pub(crate) struct Space {
    usage: Arc<Usage>,
    files: u64,
    bytes: u64,
}

impl Usage {
    pub fn add(self: &Arc<Self>, bytes: u64) -> Arc<Space> {
        self.files.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        Arc::new(Space { usage: Arc::clone(self), files: 1, bytes })
    }

    /// For a file that takes space, but is no history file.
    pub fn add_auxiliary(self: &Arc<Self>) -> Space {
        Space { usage: Arc::clone(self), files: 0, bytes: 0 }
    }

    /// The number of files, and their size.
    pub fn get(&self) -> (u64, u64) {
        (self.files.load(Relaxed), self.bytes.load(Relaxed))
    }
}

impl Space {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn grow(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.usage.bytes.fetch_add(bytes, Relaxed);
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        self.usage.files.fetch_sub(self.files, Relaxed);
        self.usage.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
