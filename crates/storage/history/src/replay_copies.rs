//! Second copies of the blobs that log entries have read since the last snapshot, like PostgreSQL's full-page writes. The replay
//! after a restart reads those blobs again, and its results must not change because a history file has decayed meanwhile.
//!
//! They are not synced. Most are removed before the kernel writes them, and a power failure only leaves the originals alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use rivermark_fs::SpaceBudget;
use rivermark_types::BlobRef;

use crate::usage::Space;

/// A shard's files, by their sequence.
#[derive(Default)]
pub(crate) struct ReplayCopies(pub(crate) BTreeMap<u64, CopyFile>);

pub(crate) struct CopyFile {
    pub(crate) path: PathBuf,
    pub(crate) space: Space,
    /// The last log entry that has read one of its blobs. `None` for a file of an earlier process, until the host says.
    pub(crate) last_index: Option<u64>,
    /// The snapshot that it follows, while more can be added.
    pub(crate) open: Option<(u64, SpaceBudget)>,
    /// Where each blob's frame lies. It is only made once a blob is damaged.
    pub(crate) offsets: Option<BTreeMap<BlobRef, u64>>,
}

/// What the applier can find out without waiting for the disk.
#[derive(Default)]
pub(crate) struct RecentCopies {
    pub(crate) generation: u64,
    pub(crate) blobs: BTreeSet<BlobRef>,
}
