//! The host's side of [`Blobs`]. No file is read under a machine's lock: a log entry has its blobs fetched first, and a query
//! that misses one runs on a clone, on another thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rivermark_commands::{BlobLocation, BlobResult, Blobs, MissingBlob};
use rivermark_history::{Pin, ShardHistory};
use rivermark_tasks::{is_offloading_disabled, offload};
use rivermark_types::BlobRef;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::fetch::{Fetcher, Unrepaired};
use crate::replica::ReplicaHistory;

/// How many threads read for one log entry.
const READS_AT_ONCE: usize = 16;
/// A thread reads at least this many blobs, because neighbours share a frame and waking a thread costs as much as reading one.
const BLOBS_PER_THREAD_MIN: usize = 64;
const RANGES_NAMED_MAX: usize = 10;
/// A long log entry reports its progress far more often than this.
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(1);

impl ReplicaHistory {
    /// Whether a long log entry is being applied, and advances.
    pub fn is_advancing(&self) -> bool {
        self.progress_at.lock().is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL_MAX)
    }
}

impl Blobs for ReplicaHistory {
    fn note_progress(&self) {
        *self.progress_at.lock() = Some(Instant::now());
    }

    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.files.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.files.read(blob).ok_or(MissingBlob(blob))
    }

    fn index_bytes_max(&self) -> u64 {
        self.context.node.memory_max()
    }
}

/// The blobs of one log entry. They are held until it is applied, whatever the cache evicts.
pub struct EntryBlobs<'a> {
    history: &'a ReplicaHistory,
    held: RefCell<BTreeMap<BlobRef, Bytes>>,
}

impl<'a> EntryBlobs<'a> {
    pub fn new(history: &'a ReplicaHistory) -> Self {
        Self { history, held: RefCell::default() }
    }

    /// Returns false if one cannot be read here. It may not be needed after all.
    pub async fn fetch(&mut self, blobs: Vec<BlobRef>) -> io::Result<bool> {
        let since = Instant::now();
        let each = blobs.len().div_ceil(READS_AT_ONCE).max(BLOBS_PER_THREAD_MIN);
        let shares: Vec<BTreeSet<BlobRef>> =
            blobs.chunks(each).map(|share| share.iter().copied().collect()).collect();
        let files = Arc::clone(&self.history.files);
        let read = move |share| {
            let files = Arc::clone(&files);
            offload(move || read_all(&files, share))
        };
        let mut reads = stream::iter(shares).map(read).buffer_unordered(READS_AT_ONCE);
        while let Some(found) = reads.next().await {
            let Some(found) = found? else { return Ok(false) };
            self.held.get_mut().extend(found);
        }
        self.history.context.node.count_wait(since);
        Ok(true)
    }
}

fn read_all(files: &ShardHistory, mut wanted: BTreeSet<BlobRef>) -> Option<Vec<(BlobRef, Bytes)>> {
    let mut found = Vec::with_capacity(wanted.len());
    while let Some(&blob) = wanted.first() {
        let read = files.cached(blob).map(|bytes| vec![(blob, bytes)]).or_else(|| files.read_frame(blob))?;
        for (blob, bytes) in read {
            if wanted.remove(&blob) {
                found.push((blob, bytes));
            }
        }
    }
    Some(found)
}

impl Blobs for EntryBlobs<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        let mut held = self.held.borrow_mut();
        if let Some(bytes) = held.get(&blob) {
            return Some(bytes.clone());
        }
        let bytes = self.history.cached(blob)?;
        held.insert(blob, bytes.clone());
        Some(bytes)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        if let Some(bytes) = self.cached(blob) {
            return Ok(bytes);
        }
        self.history.context.node.unforeseen_reads.fetch_add(1, Ordering::Relaxed);
        self.history.get(blob)
    }

    fn index_bytes_max(&self) -> u64 {
        self.history.index_bytes_max()
    }
}

/// Names the first of these ranges, for people.
pub(crate) fn describe(locations: &[BlobLocation]) -> Option<String> {
    let name = |BlobLocation { key, first, last }: &BlobLocation| {
        format!(
            "entries {first} to {last} of \"{}\" in database {}",
            key.name().escape_ascii(),
            key.database().get()
        )
    };
    let named: Vec<String> = locations.iter().take(RANGES_NAMED_MAX).map(name).collect();
    let others = locations.len() - named.len();
    let others = if others > 0 { format!(" and {others} more ranges") } else { String::new() };
    (!named.is_empty()).then(|| named.join(", ") + &others)
}

/// The cold blobs of a machine at one moment. Their files stay until this is dropped.
#[derive(Clone)]
pub struct PinnedBlobs {
    pub(crate) history: Arc<ReplicaHistory>,
    pub(crate) pin: Pin,
}

pub enum ReadColdError<S> {
    /// No replica has an intact copy of this blob.
    Lost(S, BlobRef),
    /// A replica that may have one does not answer, or the node is shutting down.
    Unavailable,
}

impl PinnedBlobs {
    /// Runs `work` on a blocking thread. If it misses a blob, that is repaired from another replica, and it runs again.
    ///
    /// # Errors
    /// See [`ReadColdError`].
    pub async fn read<S: Send + 'static, T: Send + 'static>(
        &self,
        mut state: S,
        mut work: impl FnMut(&mut S, &dyn Blobs) -> BlobResult<T> + Send + 'static,
    ) -> Result<(S, T), ReadColdError<S>> {
        let mut repaired = None;
        loop {
            let blobs = self.clone();
            let running = offload(move || (work(&mut state, &blobs), state, work));
            let result;
            (result, state, work) = running.await.map_err(|_| ReadColdError::Unavailable)?;
            let blob = match result {
                Ok(value) => return Ok((state, value)),
                Err(MissingBlob(blob)) if self.history.unreadable().lost.contains(&blob) => {
                    return Err(ReadColdError::Lost(state, blob));
                }
                // The repair could be neither stored nor cached.
                Err(MissingBlob(blob)) if repaired == Some(blob) => {
                    return Err(ReadColdError::Unavailable);
                }
                Err(MissingBlob(blob)) => blob,
            };
            repaired = Some(blob);
            match Fetcher::new(&self.history).repair_or_note(blob).await {
                Ok(()) => {}
                Err(Unrepaired { is_certain: true, .. }) => return Err(ReadColdError::Lost(state, blob)),
                Err(_) => return Err(ReadColdError::Unavailable),
            }
        }
    }

    /// For a thread of its own: `get` also repairs from other replicas, and blocks on the runtime for that.
    pub fn repairing(self, runtime: Handle) -> impl Blobs + Send {
        RepairingBlobs { pinned: self, runtime }
    }
}

impl Blobs for PinnedBlobs {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.history.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        let read = self.history.get(blob);
        if read.is_err() {
            self.history.request_repair();
        }
        read
    }

    fn index_bytes_max(&self) -> u64 {
        self.history.index_bytes_max()
    }

    fn note_progress(&self) {
        self.history.note_progress();
    }
}

struct RepairingBlobs {
    pinned: PinnedBlobs,
    runtime: Handle,
}

impl Blobs for RepairingBlobs {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.pinned.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.pinned.get(blob).or_else(|missing| {
            let repair = || self.runtime.block_on(Fetcher::new(&self.pinned.history).repair_blob(blob));
            if !is_offloading_disabled() && repair().is_ok() { self.pinned.get(blob) } else { Err(missing) }
        })
    }

    fn index_bytes_max(&self) -> u64 {
        self.pinned.index_bytes_max()
    }
}
