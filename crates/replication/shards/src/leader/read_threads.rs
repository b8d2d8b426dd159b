//! Decides when a read may run on a thread of its own, because it is heavy or needs the disk.
//!
//! A heavy read needs a thread and a turn on the CPU. It gives up the turn when it first waits for the disk, so that it holds up no other.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::BlobRef;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Reads that have got nothing from the disk for this long are stuck, and no reason to go on waiting.
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// A small read that needs the disk.
    Cold,
    Heavy,
    /// XRANGEBYSCORE, which may read a whole stream for a few entries. `maxmemory-clients` does not limit how many there are.
    Scan,
}

/// The limits for one [`ReadKind`].
struct Pool {
    threads: Arc<Semaphore>,
    turns: Arc<Semaphore>,
}

pub(crate) struct ReadThreads {
    pools: [Pool; 3],
    /// How many reads have a thread.
    running: AtomicUsize,
    progress_at: Mutex<Option<Instant>>,
}

/// Lets one read run, until it is dropped.
pub(crate) struct ReadPermit {
    owner: Arc<ReadThreads>,
    _thread: OwnedSemaphorePermit,
    turn: Cell<Option<OwnedSemaphorePermit>>,
}

impl ReadThreads {
    /// The heavy reads leave half of the `cores` to everything else, if there are more than two.
    pub(crate) fn new(cores: usize) -> Self {
        let pool = |threads, turns| Pool {
            threads: Arc::new(Semaphore::new(threads)),
            turns: Arc::new(Semaphore::new(turns)),
        };
        let turns = (cores / 2).max(2);
        Self {
            pools: [pool(32, 32), pool(64, turns), pool(8, turns / 2)],
            running: AtomicUsize::new(0),
            progress_at: Mutex::default(),
        }
    }

    pub(crate) async fn admit(self: &Arc<Self>, kind: ReadKind) -> ReadPermit {
        let Pool { threads, turns } = &self.pools[kind as usize];
        let thread = Arc::clone(threads).acquire_owned().await.expect("it is never closed");
        let turn = Arc::clone(turns).acquire_owned().await.expect("it is never closed");
        self.running.fetch_add(1, Ordering::Relaxed);
        self.note_progress();
        ReadPermit { owner: Arc::clone(self), _thread: thread, turn: Cell::new(Some(turn)) }
    }

    /// Whether reads are running and advance, so that those that wait will have their turn.
    pub(crate) fn is_busy(&self) -> bool {
        self.running.load(Ordering::Relaxed) > 0
            && self.progress_at.lock().is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL_MAX)
    }

    fn note_progress(&self) {
        *self.progress_at.lock() = Some(Instant::now());
    }
}

impl ReadPermit {
    /// Wraps the blobs of the read.
    pub(crate) fn watch<'a>(&'a self, blobs: &'a dyn Blobs) -> impl Blobs + 'a {
        WatchedBlobs { permit: self, blobs }
    }
}

impl Drop for ReadPermit {
    fn drop(&mut self) {
        self.owner.running.fetch_sub(1, Ordering::Relaxed);
    }
}

struct WatchedBlobs<'a> {
    permit: &'a ReadPermit,
    blobs: &'a dyn Blobs,
}

impl Blobs for WatchedBlobs<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.blobs.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        if let Some(bytes) = self.blobs.cached(blob) {
            return Ok(bytes);
        }
        drop(self.permit.turn.take());
        let bytes = self.blobs.get(blob)?;
        self.permit.owner.note_progress();
        Ok(bytes)
    }

    fn index_bytes_max(&self) -> u64 {
        self.blobs.index_bytes_max()
    }

    fn note_progress(&self) {
        self.blobs.note_progress();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rivermark_commands::NoBlobs;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_read_that_waits_for_the_disk_holds_up_no_other() {
        let threads = Arc::new(ReadThreads::new(4));
        let admit = |kind| threads.admit(kind).now_or_never();
        let running =
            [admit(ReadKind::Heavy), admit(ReadKind::Heavy)].map(|it| it.expect("they run side by side"));
        assert!(admit(ReadKind::Heavy).is_none(), "half of the cores are left");
        assert!(admit(ReadKind::Cold).is_some() && admit(ReadKind::Scan).is_some());
        assert!(running[0].watch(&NoBlobs).get(BlobRef::default()).is_err());
        assert!(admit(ReadKind::Heavy).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn only_reads_that_advance_make_a_node_busy() {
        let threads = Arc::new(ReadThreads::new(2));
        drop(threads.admit(ReadKind::Heavy).await);
        assert!(!threads.is_busy());
        let _stuck = threads.admit(ReadKind::Heavy).await;
        assert!(threads.is_busy());
        tokio::time::advance(PROGRESS_INTERVAL_MAX).await;
        assert!(!threads.is_busy());
    }
}
