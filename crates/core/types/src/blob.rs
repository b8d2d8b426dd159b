//! References to blobs. A blob is one version of a block of entries, or of a section, which lists blocks. It never changes.

use crate::BlobId;

/// The name of a blob on every replica. The fingerprint tells it from a blob that has the same id in another cluster, in a
/// history that its shard has lost, or in slots that came from another shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobRef {
    pub id: BlobId,
    pub fingerprint: u64,
}

/// A section, and bounds of the ids of the blocks that it lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SectionRef {
    pub blob: BlobRef,
    pub lowest: BlobId,
    pub highest: BlobId,
}

/// The blobs that a machine refers to directly. These and the blocks of the sections are all that it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roots {
    /// The id that the machine has issued last. Until `last_attach` changes, it will not need a blob up to this id that it does
    /// not need now.
    pub last_id: BlobId,
    /// Increases whenever the machine takes over blobs of another shard.
    pub last_attach: u64,
    /// Only a block up to this id may be in several sections, or be a tail as well.
    pub shared_upto: BlobId,
    pub tails: Vec<BlobRef>,
    pub sections: Vec<SectionRef>,
    /// The roots of streams whose files are still being linked from another shard. They must be kept, but need not be here yet.
    pub provisional: Vec<Roots>,
}
