//! Makes a second copy of each blob that a log entry reads, for its replay. See decision 0037.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{BlobId, BlobRef};

use super::ReplicaHistory;
use crate::mutants::{self, Mutant};
use crate::offload::offload;

/// On a thread of its own, a log entry that reads much holds no more than this.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// Passes reads on to `source`, and collects what they return.
pub(crate) struct CopyingBlobs<'a> {
    history: &'a ReplicaHistory,
    source: &'a dyn Blobs,
    index: u64,
    may_block: bool,
    unwritten: RefCell<Copies>,
}

/// Blobs that one log entry has read.
#[derive(Default)]
pub(crate) struct Copies {
    blobs: Vec<(BlobRef, Bytes)>,
    bytes: usize,
}

impl<'a> CopyingBlobs<'a> {
    /// For use under the machine's lock. Pass [`Self::into_copies`] to [`ReplicaHistory::write_copies`].
    pub(crate) fn new(history: &'a ReplicaHistory, source: &'a dyn Blobs, index: u64) -> Self {
        Self { history, source, index, may_block: false, unwritten: RefCell::default() }
    }

    pub(crate) fn into_copies(self) -> Copies {
        self.unwritten.into_inner()
    }

    /// Runs the log entry at `index` on a thread that may block.
    pub(crate) fn blocking<T>(
        history: &ReplicaHistory,
        index: u64,
        apply: impl FnOnce(&dyn Blobs) -> T,
    ) -> T {
        let blobs = CopyingBlobs { may_block: true, ..CopyingBlobs::new(history, history, index) };
        let applied = apply(&blobs);
        history.write_copies_blocking(index, &blobs.into_copies());
        applied
    }

    fn collect(&self, blob: BlobRef, bytes: &dyn Fn() -> Bytes) {
        if !self.history.files.claim_replay_copy(blob) {
            return;
        }
        let (mut unwritten, bytes) = (self.unwritten.borrow_mut(), bytes());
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
        self.source.get(blob).inspect(|bytes| self.collect(blob, &|| bytes.clone()))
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
}

impl ReplicaHistory {
    /// It must return before the log entry is answered, or a crash could leave a client with a result that no replay repeats.
    pub(crate) async fn write_copies(self: &Arc<Self>, index: u64, copies: Copies) -> io::Result<()> {
        if copies.blobs.is_empty() {
            return Ok(());
        }
        let history = Arc::clone(self);
        Ok(Box::pin(offload(move || history.write_copies_blocking(index, &copies))).await?)
    }

    /// Call it once a snapshot up to `covered` is durable, and before a collection for it can report an erasure.
    pub(crate) async fn remove_copies(&self, covered: u64) {
        self.change_files(move |files| Ok(files.remove_replay_copies(covered)?)).await;
    }

    /// A failure stops nothing, because the originals are there. Trimming must work on a full disk.
    fn write_copies_blocking(&self, index: u64, copies: &Copies) {
        if copies.blobs.is_empty() {
            return;
        }
        self.note_cold_read();
        if !self.context.node.is_disk_critical()
            && !mutants::is_on(Mutant::NoReplayCopies)
            && let Err(error) = self.files.copy_for_replay(index, &copies.blobs)
        {
            tracing::debug!(shard = %self.shard, %error, "cannot copy blobs for a replay");
        }
    }
}
