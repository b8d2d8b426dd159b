//! Makes a second copy of each blob that a log entry reads, for its replay. See decision 0037.

use std::cell::RefCell;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{BlobId, BlobRef};

use crate::replica::ReplicaHistory;

/// On a thread of its own, a log entry that reads much holds no more than this.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// Passes reads on to `source`, and collects what they return.
pub struct CopyingBlobs<'a> {
    history: &'a ReplicaHistory,
    source: &'a dyn Blobs,
    index: u64,
    may_block: bool,
    unwritten: RefCell<Copies>,
}

/// Blobs that one log entry has read.
#[derive(Default)]
pub struct Copies {
    pub(crate) blobs: Vec<(BlobRef, Bytes)>,
    bytes: usize,
}

impl<'a> CopyingBlobs<'a> {
    /// For use under the machine's lock. Pass [`Self::into_copies`] to [`ReplicaHistory::write_copies`].
    pub fn new(history: &'a ReplicaHistory, source: &'a dyn Blobs, index: u64) -> Self {
        Self { history, source, index, may_block: false, unwritten: RefCell::default() }
    }

    pub fn into_copies(self) -> Copies {
        self.unwritten.into_inner()
    }

    /// Runs the log entry at `index` on a thread that may block.
    pub fn blocking<T>(history: &ReplicaHistory, index: u64, apply: impl FnOnce(&dyn Blobs) -> T) -> T {
        let blobs = CopyingBlobs { may_block: true, ..CopyingBlobs::new(history, history, index) };
        let applied = apply(&blobs);
        history.write_copies_blocking(index, &blobs.into_copies());
        applied
    }

    fn collect(&self, blob: BlobRef, bytes: &dyn Fn() -> Bytes) {
        if !self.history.files.claim_replay_copy(blob) {
            return;
        }
        let mut unwritten = self.unwritten.borrow_mut();
        let bytes = bytes();
        unwritten.bytes += bytes.len();
        unwritten.blobs.push((blob, bytes));
        if self.may_block && unwritten.bytes >= UNWRITTEN_BYTES_MAX {
            self.history.write_copies_blocking(self.index, &std::mem::take(&mut unwritten));
        }
    }
}

impl Blobs for CopyingBlobs<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.source.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        let bytes = self.source.get(blob)?;
        self.collect(blob, &|| bytes.clone());
        Ok(bytes)
    }

    fn last_in_snapshot(&self) -> BlobId {
        BlobId::new(self.history.last_in_snapshot.load(Ordering::Relaxed))
    }

    fn note_fresh_use(&self, blob: BlobRef, bytes: &dyn Fn() -> Bytes) {
        self.collect(blob, bytes);
    }

    fn index_bytes_max(&self) -> u64 {
        self.source.index_bytes_max()
    }

    fn note_progress(&self) {
        self.history.note_progress();
    }
}
