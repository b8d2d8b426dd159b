//! The history of all replicas of a node, and the memory that their entries may take: `history-memory`.
//!
//! Half of it is the cache. Fresh blobs are written out once they take a quarter, beginning with the shard that has most. At
//! half, applying waits for that, which holds producers back.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_history::HistoryStore;
use rivermark_tasks::spawn;
use rivermark_types::ShardId;
use rivermark_types::limits::HISTORY_FILES_OPEN_MAX;
use rivermark_types::room::Room;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clones::{Clones, HeldClone, Holder};
use crate::replica::ReplicaHistory;

/// How long to wait after a write-out has failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Only tests change the sizes; see [`rivermark_history::Options`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryOptions {
    /// `history-memory`.
    pub memory_bytes: u64,
    pub file_bytes: u64,
    pub frame_bytes: usize,
    pub window_blobs: usize,
    pub open_files: usize,
}

impl Default for HistoryOptions {
    fn default() -> Self {
        Self {
            memory_bytes: 256 << 20,
            file_bytes: 64 << 20,
            frame_bytes: 32 << 10,
            window_blobs: 256 << 10,
            open_files: HISTORY_FILES_OPEN_MAX,
        }
    }
}

/// The state of a node's history. Counters begin at zero when the node starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryStats {
    pub memory_max: u64,
    pub fresh_bytes: u64,
    pub cached_bytes: u64,
    /// The entries that are in files, before compression.
    pub cold_bytes: u64,
    pub file_bytes: u64,
    pub files: u64,
    /// What was dropped and is not collected yet, before compression.
    pub garbage_bytes: u64,
    pub cache_hits: u64,
    pub cache_misses: u64,
    /// Reads from the disk under a machine's lock. There should be none.
    pub unforeseen_reads: u64,
    /// How long log entries have waited for blobs and for write-outs.
    pub apply_wait_us: u64,
    pub written_bytes: u64,
    pub collected_bytes: u64,
    /// Received from other replicas.
    pub fetched_bytes: u64,
    pub damage_found: u64,
}

/// Pins the history files of a shard's snapshot at this index, and returns their size too. `None` if it is superseded.
pub type PinSnapshot = Arc<dyn Fn(ShardId, u64) -> Option<(HeldClone, u64)> + Send + Sync>;

pub struct NodeHistory {
    pub store: HistoryStore,
    pub clones: Clones,
    /// The sizes of the snapshots that are being written.
    pub claimed_disk_bytes: AtomicU64,
    room: Mutex<Room>,
    replicas: Mutex<BTreeMap<ShardId, Weak<ReplicaHistory>>>,
    memory_max: AtomicU64,
    fresh_bytes: AtomicU64,
    /// Fresh bytes that are tolerated beyond the budget, see [`Self::allow_backlog`].
    backlog: AtomicU64,
    is_draining: AtomicBool,
    /// Whether the last write-out failed. Nothing waits for the next then: a deletion may be what makes room for it.
    is_stuck: AtomicBool,
    drained: Notify,
    /// Set while the file system has little more than the log needs.
    is_disk_exhausted: AtomicBool,
    pub(crate) unforeseen_reads: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    apply_wait_us: AtomicU64,
}

impl NodeHistory {
    pub fn cache_bytes(memory_max: u64) -> u64 {
        memory_max / 2
    }

    pub fn new(store: HistoryStore, memory_max: u64) -> Self {
        let memory_max = AtomicU64::new(memory_max);
        Self {
            store,
            clones: Clones::default(),
            claimed_disk_bytes: AtomicU64::new(0),
            room: Mutex::new(Room::UNLIMITED),
            replicas: Default::default(),
            memory_max,
            fresh_bytes: Default::default(),
            backlog: Default::default(),
            is_draining: Default::default(),
            is_stuck: Default::default(),
            drained: Default::default(),
            is_disk_exhausted: AtomicBool::new(false),
            unforeseen_reads: Default::default(),
            fetched_bytes: Default::default(),
            apply_wait_us: Default::default(),
        }
    }

    pub fn memory_max(&self) -> u64 {
        self.memory_max.load(Relaxed)
    }

    pub fn set_memory_max(self: &Arc<Self>, bytes: u64) {
        if self.memory_max.swap(bytes, Relaxed) != bytes {
            self.store.set_cache_bytes(Self::cache_bytes(bytes));
            self.allow_backlog(self.fresh_bytes.load(Relaxed));
            self.drain_if_due();
        }
    }

    /// As last measured.
    pub fn room(&self) -> Room {
        *self.room.lock()
    }

    pub fn set_room(&self, room: Room) {
        *self.room.lock() = room;
    }

    /// If so, snapshots are taken and garbage is collected sooner, and the log is purged and keeps no spare segments.
    pub fn is_disk_short(&self) -> bool {
        self.room().is_short
    }

    /// If so, files that shards share are not rewritten, because that takes space before it frees any.
    pub(crate) fn is_disk_critical(&self) -> bool {
        let room = self.room();
        room.is_short && room.is_critical()
    }

    /// The part of the free space for the log of one stream shard.
    pub(crate) fn disk_room_per_shard(&self) -> u64 {
        let shards = self.replicas.lock().keys().filter(|shard| **shard != ShardId::METADATA).count();
        self.room().free().unwrap_or(u64::MAX) / shards.max(1) as u64
    }

    pub fn is_disk_exhausted(&self) -> bool {
        self.is_disk_exhausted.load(Relaxed)
    }

    pub fn set_disk_exhausted(&self, is_exhausted: bool) {
        self.is_disk_exhausted.store(is_exhausted, Relaxed);
    }

    pub fn stats(&self) -> HistoryStats {
        let counters = self.store.counters();
        let mut stats = HistoryStats {
            memory_max: self.memory_max(),
            fresh_bytes: self.fresh_bytes.load(Relaxed),
            cached_bytes: self.store.cached_bytes(),
            cache_hits: counters.cache_hits.load(Relaxed),
            cache_misses: counters.cache_misses.load(Relaxed),
            unforeseen_reads: self.unforeseen_reads.load(Relaxed),
            apply_wait_us: self.apply_wait_us.load(Relaxed),
            written_bytes: counters.written_bytes.load(Relaxed),
            collected_bytes: counters.collected_bytes.load(Relaxed),
            fetched_bytes: self.fetched_bytes.load(Relaxed),
            damage_found: counters.damage_found.load(Relaxed),
            ..HistoryStats::default()
        };
        (stats.files, stats.file_bytes) = self.store.usage();
        for replica in self.running() {
            let state = replica.state.lock();
            stats.cold_bytes += state.footprint.cold;
            stats.garbage_bytes += state.garbage - state.garbage_collected;
        }
        stats
    }

    pub(crate) fn register(&self, replica: &Arc<ReplicaHistory>) {
        let mut replicas = self.replicas.lock();
        replicas.retain(|_, replica| replica.strong_count() > 0);
        replicas.insert(replica.shard, Arc::downgrade(replica));
    }

    /// The history of a running replica.
    pub fn replica(&self, shard: ShardId) -> Option<Arc<ReplicaHistory>> {
        self.replicas
            .lock()
            .get(&shard)
            .and_then(Weak::upgrade)
            .filter(|replica| !replica.stopping.is_cancelled())
    }

    pub fn snapshot_pinner(self: &Arc<Self>) -> PinSnapshot {
        let node = Arc::clone(self);
        Arc::new(move |shard, index| {
            let replica = node.replica(shard)?;
            // The pin comes first: a later snapshot may be collected at any time.
            let files = (Arc::clone(&replica.files), replica.files.pin());
            let held = node.clones.register(Holder::Transfer, replica.shard, None, Some(files));
            let pinned = (held, replica.files.usage().1);
            (replica.snapshot().index <= index).then_some(pinned)
        })
    }

    pub(crate) fn count_fresh(&self, before: u64, now: u64) {
        self.fresh_bytes.fetch_add(now.wrapping_sub(before), Relaxed);
    }

    /// When history begins or the budget is lowered, far more is fresh than it allows. That memory is taken already, so
    /// clients need not wait until all of it is written.
    pub(crate) fn allow_backlog(&self, bytes: u64) {
        if bytes > self.memory_max() / 2 {
            self.backlog.fetch_add(bytes + bytes / 2, Relaxed);
        }
    }

    pub(crate) fn count_wait(&self, since: Instant) {
        self.apply_wait_us.fetch_add(since.elapsed().as_micros() as u64, Relaxed);
    }

    /// Returns once more may be applied.
    pub(crate) async fn admit(self: &Arc<Self>) {
        self.drain_if_due();
        if !self.is_exhausted() {
            return;
        }
        let since = Instant::now();
        loop {
            let drained = self.drained.notified();
            if !self.is_exhausted() {
                return self.count_wait(since);
            }
            self.drain_if_due();
            drained.await;
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.fresh_bytes.load(Relaxed) > self.memory_max() / 4
    }

    fn is_exhausted(&self) -> bool {
        self.fresh_bytes.load(Relaxed) > self.memory_max() / 2 + self.backlog.load(Relaxed)
            && !self.is_stuck.load(Relaxed)
    }

    fn drain_if_due(self: &Arc<Self>) {
        if self.is_due() && !self.is_draining.swap(true, Relaxed) {
            spawn(Arc::clone(self).drain());
        }
    }

    async fn drain(self: Arc<Self>) {
        while self.is_due() {
            let largest = self.running().into_iter().max_by_key(|replica| replica.fresh_bytes.load(Relaxed));
            let Some(largest) = largest.filter(|largest| largest.fresh_bytes.load(Relaxed) > 0) else {
                break;
            };
            let is_stuck = largest.write_out_now().await.is_err();
            self.is_stuck.store(is_stuck, Relaxed);
            let fresh = self.fresh_bytes.load(Relaxed);
            self.backlog
                .fetch_min(if fresh > self.memory_max() / 2 { fresh + fresh / 2 } else { 0 }, Relaxed);
            self.drained.notify_waiters();
            if is_stuck {
                drop(largest);
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
        // A stopped replica may still be counted. Its waiters must not spin until it is not.
        if self.is_due() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.is_stuck.store(false, Relaxed);
        self.is_draining.store(false, Relaxed);
        self.drained.notify_waiters();
    }

    pub fn running(&self) -> Vec<Arc<ReplicaHistory>> {
        let replicas: Vec<_> = self.replicas.lock().values().filter_map(Weak::upgrade).collect();
        replicas.into_iter().filter(|replica| !replica.stopping.is_cancelled()).collect()
    }
}
