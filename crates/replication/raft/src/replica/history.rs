//! A replica's history: the entries that its machine has released to files. Start here.
//!
//! * `write_out.rs` moves fresh blobs from the machine to a file, when a snapshot is taken or `budget.rs` asks for it.
//! * `reading.rs` gets cold blobs back, for log entries and for queries.
//! * `fetch.rs` gets blobs from other replicas. That fills a new replica, and repairs damage.
//! * `maintenance.rs` collects garbage and repairs in the background.
//!
//! Invariants:
//! * Every cold blob of the machine, and every blob of the latest snapshot, is in a durable file, unless that is damaged.
//! * Only the roots of a durable snapshot decide what is garbage, because a restart replays from there.
//! * A blob that a state does not need is not needed by any later one. So the files that serve a snapshot serve the machine too.

pub(crate) mod budget;
pub(crate) mod fetch;
pub(crate) mod maintenance;
pub(crate) mod reading;
pub(crate) mod write_out;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rivermark_commands::{BlobLocation, Footprint, StateMachine};
use rivermark_history::ShardHistory;
use rivermark_types::{BlobId, BlobRef, NodeId, Roots, ShardId};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::budget::NodeHistory;
use crate::error::{FatalError, ReplicaError};
use crate::replica::machine_cell::MachineCell;
use crate::replica::network::ReplicaNetwork;
use crate::replica::snapshot::move_throttle::MoveThrottle;

/// What the history of every replica needs from its node.
#[derive(Clone)]
pub(crate) struct HistoryContext {
    pub(crate) node: Arc<NodeHistory>,
    /// The nodes that host a shard.
    pub(crate) placement: Arc<dyn Fn(ShardId) -> Vec<NodeId> + Send + Sync>,
    /// Whether a shard is moving to this node. A replica that is rebuilt is not throttled, because its shard lacks it meanwhile.
    pub(crate) is_moving_here: Arc<dyn Fn(ShardId) -> bool + Send + Sync>,
    pub(crate) move_throttle: Arc<MoveThrottle>,
    /// Asks for the replica to be rebuilt, for this reason.
    pub(crate) on_lost: Arc<dyn Fn(ShardId, String) + Send + Sync>,
    pub(crate) on_fatal: Arc<dyn Fn(FatalError) + Send + Sync>,
}

pub(crate) struct ReplicaHistory {
    shard: ShardId,
    pub(crate) files: Arc<ShardHistory>,
    cell: Arc<MachineCell>,
    context: HistoryContext,
    network: ReplicaNetwork,
    stopping: CancellationToken,
    /// Locked during a write-out.
    writing: tokio::sync::Mutex<()>,
    /// Locked while a single blob is repaired, so that its readers fetch it once.
    repairing: tokio::sync::Mutex<()>,
    /// The node that has last sent a blob.
    last_source: AtomicU64,
    /// Set until the engine has started. The node does not serve its peers before that, so nothing may wait for them.
    pub(crate) is_starting: AtomicBool,
    /// The machine's fresh bytes, as included in the node's total.
    fresh_bytes: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    footprint: Footprint,
    /// The machine may rely on files for blobs up to this id.
    claimed: BlobId,
    /// No blob up to this id is fresh unless it is in a file too.
    written: BlobId,
    /// How many snapshots are being received.
    fills: usize,
    snapshot: DurableSnapshot,
    /// The roots of the latest snapshot, while they wait for a collection.
    roots: Option<Roots>,
    /// All garbage since the replica started, in bytes before compression, and how much of it has been collected.
    garbage: u64,
    garbage_collected: u64,
    /// A collection is wanted whatever the garbage.
    must_collect: bool,
    wants_snapshot: bool,
    wants_repair: bool,
    /// Describes entries that could not be repaired.
    unrepaired: Option<String>,
    lost: LostEntries,
    /// Their blobs. Only the background repair asks peers for those.
    lost_blobs: BTreeSet<BlobRef>,
    /// Describes entries for which a log entry waits.
    awaited: Option<String>,
}

/// The entries that are damaged on every replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LostEntries {
    #[default]
    None,
    /// There were some before the restart, and the replica has yet to find them again.
    Unlocated,
    /// In the order of keys.
    Located(Arc<[BlobLocation]>),
    /// The same for entries that only a replica which does not answer may still have.
    Suspected(Arc<[BlobLocation]>),
}

#[derive(Clone, Copy, Default)]
pub(crate) struct DurableSnapshot {
    pub(crate) index: u64,
    pub(crate) bytes: u64,
    last_blob: BlobId,
    /// [`State::garbage`] when it was begun.
    garbage: u64,
}

/// What the decision on a snapshot needs to know.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SnapshotPressure {
    pub(crate) footprint: Footprint,
    pub(crate) last_bytes: u64,
    /// The garbage that only a new snapshot can release.
    pub(crate) garbage: u64,
    pub(crate) is_wanted: bool,
    pub(crate) is_disk_short: bool,
}

impl ReplicaHistory {
    pub(crate) fn start(
        cell: Arc<MachineCell>,
        context: HistoryContext,
        network: ReplicaNetwork,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let (shard, (writing, repairing, last_source, fresh_bytes)) = (network.shard, Default::default());
        let (files, is_starting) = (context.node.store.shard(shard), AtomicBool::new(true));
        let lost = if files.has_losses() { LostEntries::Unlocated } else { LostEntries::None };
        let state = State { lost, ..State::default() }.into();
        let history = Arc::new(Self {
            shard,
            files,
            cell,
            context,
            network,
            stopping,
            writing,
            repairing,
            last_source,
            is_starting,
            fresh_bytes,
            state,
        });
        history.context.node.register(&history);
        history
    }

    /// Returns once no write-out runs. The replica's token must be cancelled.
    pub(crate) async fn stop(&self) {
        drop(self.writing.lock().await);
        self.context.node.count_fresh(self.fresh_bytes.swap(0, Ordering::Relaxed), 0);
    }

    /// Must be called after every change of the machine, under its lock.
    pub(crate) fn observe(&self, machine: &dyn StateMachine) {
        let (footprint, mut state) = (machine.footprint(), self.state.lock());
        let before = std::mem::replace(&mut state.footprint, footprint);
        state.garbage += footprint.garbage.saturating_sub(before.garbage);
        if footprint.has_history && !before.has_history {
            self.context.node.allow_backlog(footprint.fresh);
        }
        let fresh = if self.stopping.is_cancelled() { 0 } else { footprint.fresh };
        self.context.node.count_fresh(self.fresh_bytes.swap(fresh, Ordering::Relaxed), fresh);
    }

    /// Records that a snapshot of this state is durable. `garbage` is from [`Self::garbage`] at that state.
    pub(crate) fn note_snapshot(&self, index: u64, bytes: u64, roots: Roots, garbage: u64) {
        let mut state = self.state.lock();
        if index >= state.snapshot.index {
            state.snapshot = DurableSnapshot { index, bytes, last_blob: roots.last_id, garbage };
            (state.claimed, state.written) =
                (state.claimed.max(roots.last_id), state.written.max(roots.last_id));
            (state.roots, state.wants_snapshot) = (Some(roots), false);
        }
    }

    /// Like [`Self::note_snapshot`], for one that has replaced the machine. How much garbage that leaves is not known.
    pub(crate) fn note_installed(&self, index: u64, bytes: u64, roots: Roots, is_received: bool) {
        if !is_received && !roots.tails.is_empty() {
            self.files.check_inventory();
        }
        self.note_snapshot(index, bytes, roots, self.garbage());
        let ((_, file_bytes), mut state) = (self.files.usage(), self.state.lock());
        // A restart reads no file, unless it has clearly interrupted a collection.
        state.must_collect |= is_received || file_bytes > state.footprint.cold + state.footprint.cold / 4;
    }

    /// Must be called for all that arrives of a snapshot and of its history.
    pub(crate) async fn throttle(&self, bytes: usize) {
        if (self.context.is_moving_here)(self.shard) {
            sleep_until(self.context.move_throttle.admit(bytes, Instant::now())).await;
        }
    }

    pub(crate) fn garbage(&self) -> u64 {
        self.state.lock().garbage
    }

    pub(crate) fn snapshot(&self) -> DurableSnapshot {
        self.state.lock().snapshot
    }

    pub(crate) fn snapshot_pressure(&self) -> SnapshotPressure {
        let state = self.state.lock();
        SnapshotPressure {
            footprint: state.footprint,
            last_bytes: state.snapshot.bytes,
            garbage: state.garbage - state.snapshot.garbage,
            is_wanted: state.wants_snapshot,
            is_disk_short: self.context.node.is_disk_short(),
        }
    }

    /// Asks for a check that every blob has an intact copy here.
    pub(crate) fn request_repair(&self) {
        self.state.lock().wants_repair = true;
    }

    pub(crate) fn failure(&self) -> Option<ReplicaError> {
        let state = self.state.lock();
        let repairing = || {
            self.files
                .is_suspect()
                .then(|| "history files are damaged or missing, and are being repaired".to_owned())
        };
        state
            .awaited
            .clone()
            .or_else(|| state.unrepaired.clone())
            .or_else(repairing)
            .map(ReplicaError::HistoryDamaged)
    }

    pub(crate) fn lost_entries(&self) -> LostEntries {
        self.state.lock().lost.clone()
    }

    /// Stops the node, as after any other failed write. On a full disk, the caller tries again later.
    pub(crate) fn fail_unless_disk_full(&self, error: &io::Error) {
        if write_out::is_disk_full(error) {
            tracing::warn!(shard = %self.shard, %error, "not enough free disk space; retrying later");
        } else if !self.stopping.is_cancelled() {
            (self.context.on_fatal)(FatalError::Replica {
                shard: self.shard,
                source: ReplicaError::Failed(error.to_string()),
            });
        }
    }
}

impl Drop for ReplicaHistory {
    fn drop(&mut self) {
        self.context.node.count_fresh(*self.fresh_bytes.get_mut(), 0);
    }
}
