//! How a machine reaches the blobs that it does not hold itself.
//!
//! A blob is *fresh* while the machine holds it. Once the host has written it to a history file, the machine releases it, and
//! it is *cold*. Whether a blob is fresh or cold changes no outcome and no digest.

use bytes::Bytes;
use rivermark_types::{BlobId, BlobRef, EntryId, StreamKey};

/// The host's cold blobs.
pub trait Blobs {
    /// The blob, if the host has it in memory. Never blocks.
    fn cached(&self, blob: BlobRef) -> Option<Bytes>;

    /// The blob. May block to read it.
    ///
    /// # Errors
    /// The host has no intact copy.
    fn get(&self, blob: BlobRef) -> BlobResult<Bytes>;

    /// Fresh blobs up to this id are in a snapshot that is being written, so a replay would find them cold.
    fn last_in_snapshot(&self) -> BlobId {
        BlobId::default()
    }

    /// Reports a use of such a blob. `bytes` is only called if the host wants them.
    fn note_fresh_use(&self, _blob: BlobRef, _bytes: &dyn Fn() -> Bytes) {}

    /// How much memory an index that is derived from entries may take.
    fn index_bytes_max(&self) -> u64 {
        u64::MAX
    }

    /// Reports that a long log entry is still being applied, so that the host does not take it for a stall.
    fn note_progress(&self) {}
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("blob {} is damaged or missing", .0.id)]
pub struct MissingBlob(pub BlobRef);

pub type BlobResult<T> = Result<T, MissingBlob>;

/// For streams that have no cold blobs, and for estimates.
pub struct NoBlobs;

impl Blobs for NoBlobs {
    fn cached(&self, _: BlobRef) -> Option<Bytes> {
        None
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        Err(MissingBlob(blob))
    }
}

/// Fails where the inner one would block.
pub struct CachedOnly<'a>(pub &'a dyn Blobs);

impl Blobs for CachedOnly<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.0.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.0.cached(blob).ok_or(MissingBlob(blob))
    }

    fn index_bytes_max(&self) -> u64 {
        self.0.index_bytes_max()
    }
}

/// A blob for the host to write out.
pub struct FreshBlob {
    pub blob: BlobRef,
    pub bytes: Bytes,
    /// Whether it is the block after the previous one, and so likely to be read and to die with it.
    pub follows: bool,
}

/// Where a machine's entries lie, in bytes. Unlike its state, this differs between replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The size of all user data, wherever it lies.
    pub stored: u64,
    /// The blobs that the host may write out.
    pub fresh: u64,
    pub cold: u64,
    /// The cold blobs that were dropped or replaced. Only differences are meaningful.
    pub garbage: u64,
    /// About what the values take in a snapshot.
    pub value_records: u64,
    /// What the streams take in memory besides their blobs. In a snapshot that is usually far less.
    pub stream_state: u64,
    /// False until the shard's log has recorded `versions::HISTORY`. Until then snapshots contain the entries.
    pub has_history: bool,
}

/// The entries that a blob holds or lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobLocation {
    pub key: StreamKey,
    pub first: EntryId,
    pub last: EntryId,
}
