//! What a shard knows about its replay copies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use rivermark_fs::SpaceBudget;
use rivermark_types::BlobRef;

use crate::usage::Space;

/// A shard's files, by their sequence.
#[derive(Default)]
pub(crate) struct ReplayCopies(pub(super) BTreeMap<u64, CopyFile>);

pub(super) struct CopyFile {
    pub(super) path: PathBuf,
    pub(super) space: Space,
    /// The last log entry that has read one of its blobs. `None` for a file of an earlier process, until the host says.
    pub(super) last_index: Option<u64>,
    /// The snapshot that it follows, while more can be added.
    pub(super) open: Option<(u64, SpaceBudget)>,
    /// Where each blob's frame lies. It is only made once a blob is damaged.
    pub(super) offsets: Option<BTreeMap<BlobRef, u64>>,
}

/// What the applier can find out without waiting for the disk.
#[derive(Default)]
pub(crate) struct RecentCopies {
    pub(super) generation: u64,
    pub(super) blobs: BTreeSet<BlobRef>,
}
