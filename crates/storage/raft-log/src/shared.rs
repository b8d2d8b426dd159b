//! The state that all parts of an open log share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rivermark_fs::SharedFileSystem;
use rivermark_types::ShardId;

use crate::counters::Counters;
use crate::error::LogFailed;
use crate::index::ShardIndex;
use crate::options::Options;
use crate::purge::Retention;
use crate::queue::Queue;
use crate::segment::Segment;
use crate::segment_pool::SegmentPool;

/// Shared by the handles, the writer and the background thread.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) fs: SharedFileSystem,
    pub(crate) directory: PathBuf,
    pub(crate) options: Options,
    pub(crate) queue: Queue,
    pub(crate) pool: SegmentPool,
    pub(crate) segments: RwLock<BTreeMap<u64, Arc<Segment>>>,
    pub(crate) retention: Mutex<Retention>,
    pub(crate) counters: Mutex<Counters>,
    pub(crate) shards: RwLock<BTreeMap<ShardId, Arc<Mutex<ShardIndex>>>>,
}

impl Shared {
    /// Returns the shard's index, creating it if necessary.
    pub(crate) fn cell(&self, shard: ShardId) -> Arc<Mutex<ShardIndex>> {
        if let Some(cell) = self.shards.read().get(&shard) {
            return Arc::clone(cell);
        }
        Arc::clone(self.shards.write().entry(shard).or_default())
    }

    /// Latches the failure and fails all queued operations.
    pub(crate) fn fail(&self, failure: LogFailed) {
        if let LogFailed::Storage(error) = &failure {
            tracing::error!(%error, "the raft log stopped");
        }
        self.queue.fail(failure);
    }
}
