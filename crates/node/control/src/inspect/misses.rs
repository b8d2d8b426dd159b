//! Views of streams skip or estimate what they cannot read, so their caller has to notice that itself.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::BlobRef;

/// Runs `read`, and also returns the blobs that it did not get.
pub(super) fn with_misses<T>(
    blobs: &dyn Blobs,
    read: impl FnOnce(&dyn Blobs) -> T,
) -> (T, BTreeSet<BlobRef>) {
    let recorder = MissRecorder { blobs, missed: RefCell::default() };
    (read(&recorder), recorder.missed.into_inner())
}

struct MissRecorder<'a> {
    blobs: &'a dyn Blobs,
    missed: RefCell<BTreeSet<BlobRef>>,
}

impl Blobs for MissRecorder<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.get(blob).ok()
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.blobs.get(blob).inspect_err(|_| {
            self.missed.borrow_mut().insert(blob);
        })
    }
}
