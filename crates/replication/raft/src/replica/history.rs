//! A replica's history: the entries that its machine has released to files. Start here.
//!
//! * `write_out.rs` moves fresh blobs from the machine to a file, when a snapshot is taken or `budget.rs` asks for it.
//! * `reading.rs` gets cold blobs back, for log entries and for queries.
//! * `fetch.rs` gets blobs from other replicas. That fills a new replica, and repairs damage.
//! * `replay_copies.rs` keeps what log entries have read for their replay, and `amendment.rs` gets one past a blob that no replica has.
//! * `attach.rs` takes a slot image, and the files behind it, from another shard's replica on this node.
//! * `staged.rs` does the same for a stream that moves between shards.
//! * `maintenance.rs` repairs in the background, and runs `collection.rs`, which collects garbage.
//!
//! Invariants:
//! * Every cold blob of the machine, and every blob of the latest snapshot, is in a durable file, unless that is damaged.
//! * Only the roots of a durable snapshot decide what is garbage, because a restart replays from there.
//! * A blob that a state does not need is not needed by any later one. So the files that serve a snapshot serve the machine too.
//!   Only an Attach breaks this, as which a staged stream counts too: it brings blobs with any id. So whatever is known about "all blobs up to an id" holds only for
//!   states with the same [`StateMachine::last_attach`].

pub(crate) mod amendment;
pub(crate) mod attach;
pub(crate) mod budget;
pub(crate) mod collection;
pub(crate) mod fetch;
pub(crate) mod maintenance;
pub(crate) mod reading;
pub(crate) mod replay_copies;
pub(crate) mod staged;
pub(crate) mod write_out;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::{BlobLocation, Footprint, StateMachine, Unreadable};
use rivermark_history::ShardHistory;
use rivermark_types::{BlobId, NodeId, Roots, ShardId};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::attach::{AwaitedImage, LoggedAttach};
use self::budget::NodeHistory;
use crate::error::{FatalError, ReplicaError};
use crate::replica::machine_cell::MachineCell;
use crate::replica::network::ReplicaNetwork;
use crate::replica::snapshot::move_throttle::MoveThrottle;

/// A snapshot covers a log entry that has read a blob by then, which frees its replay copy.
const COLD_READS_REPLAYED_FOR: Duration = Duration::from_secs(300);

/// What the history of every replica needs from its node.
#[derive(Clone)]
pub(crate) struct HistoryContext {
    pub(crate) node: Arc<NodeHistory>,
    /// The nodes that host a shard.
    pub(crate) placement: Arc<dyn Fn(ShardId) -> Vec<NodeId> + Send + Sync>,
    /// The peers that respond. One that a shard is leaving may have the last intact copy of a blob.
    pub(crate) peers_up: Arc<dyn Fn() -> BTreeSet<NodeId> + Send + Sync>,
    /// Whether a shard is moving to this node. A replica that is rebuilt is not throttled, because its shard lacks it meanwhile.
    pub(crate) is_moving_here: Arc<dyn Fn(ShardId) -> bool + Send + Sync>,
    pub(crate) move_throttle: Arc<MoveThrottle>,
    /// The cluster's version.
    pub(crate) version: Arc<dyn Fn() -> u32 + Send + Sync>,
    /// Asks for the replica to be rebuilt, for this reason.
    pub(crate) on_lost: Arc<dyn Fn(ShardId, String) + Send + Sync>,
    pub(crate) on_fatal: Arc<dyn Fn(FatalError) + Send + Sync>,
}

pub(crate) struct ReplicaHistory {
    shard: ShardId,
    pub(crate) files: Arc<ShardHistory>,
    cell: Arc<MachineCell>,
    context: HistoryContext,
    pub(crate) network: ReplicaNetwork,
    stopping: CancellationToken,
    /// Locked during a write-out.
    writing: tokio::sync::Mutex<()>,
    /// Locked while a single blob is repaired, so that its readers fetch it once.
    repairing: tokio::sync::Mutex<()>,
    /// Locked during a collection.
    collecting: tokio::sync::Mutex<()>,
    pub(crate) awaited_image: watch::Sender<Option<AwaitedImage>>,
    /// Tells the snapshot scheduler of an Attach.
    pub(crate) attached: Notify,
    amendment_wanted: Notify,
    /// The node that has last sent a blob.
    last_source: AtomicU64,
    /// Set until the engine has started. The node does not serve its peers before that, so nothing may wait for them.
    pub(crate) is_starting: AtomicBool,
    /// The last blob of the latest snapshot that was begun.
    last_in_snapshot: AtomicU64,
    /// The machine's fresh bytes, as included in the node's total.
    fresh_bytes: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    footprint: Footprint,
    /// The machine may rely on files for blobs up to this id.
    claimed: BlobId,
    /// In states with this last Attach, no blob up to this id is fresh unless it is in a file too.
    written: (u64, BlobId),
    /// The last Attach whose blobs the files may have. Nothing is removed for a state from before it.
    files_attach: u64,
    /// The last Attach that was applied from the log.
    applied_attach: LoggedAttach,
    /// The migration whose target has borrowed files from here, until its image is released.
    lent: Option<u64>,
    /// Files are shared with another shard, so the next collection leaves little of that shard's blobs in them.
    shares_files: bool,
    /// How many snapshots are being received.
    fills: usize,
    fills_begun: u64,
    snapshot: DurableSnapshot,
    /// The roots of the latest snapshot, while they wait for a collection.
    roots: Option<Roots>,
    /// All garbage since the replica started, in bytes before compression, and how much of it has been collected.
    garbage: u64,
    garbage_collected: u64,
    /// A collection is wanted whatever the garbage.
    must_collect: bool,
    wants_snapshot: bool,
    /// When the first log entry since the last snapshot was applied that may have read a file.
    first_cold_read: Option<Instant>,
    wants_repair: bool,
    /// Describes entries that could not be repaired.
    unrepaired: Option<String>,
    lost: LostEntries,
    /// Their blobs. Only the background repair asks peers for those that are lost.
    unreadable: Unreadable,
    /// Describes entries for which a log entry waits.
    awaited: Option<String>,
    awaits_amendment: bool,
    /// A payload for the leader to propose.
    wanted_amendment: Option<Bytes>,
    /// The staged streams whose files this process has linked.
    linked: BTreeSet<u64>,
    erasures: collection::Erasures,
}

/// The entries that are damaged on every replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LostEntries {
    #[default]
    None,
    /// There may be some, and the replica has yet to find out which.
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
    /// Files have its blobs up to this id.
    last_blob: BlobId,
    /// The last Attach that it covers.
    pub(crate) attach: LoggedAttach,
    /// [`State::garbage`] when it was begun.
    garbage: u64,
}

/// What the decision on a snapshot needs to know.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SnapshotPressure {
    pub(crate) footprint: Footprint,
    pub(crate) last_bytes: u64,
    /// The garbage that only a new snapshot can release, or the replay copies if they are more.
    pub(crate) garbage: u64,
    pub(crate) is_wanted: bool,
    pub(crate) is_disk_short: bool,
    /// The index through which the log must be purged, so that it has no Attach that a snapshot covers.
    pub(crate) attach_index: Option<u64>,
    /// Whether an Attach was applied that no snapshot covers.
    pub(crate) has_new_attach: bool,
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
        let last = network.log.shard(shard).state().ok().and_then(|state| state.last);
        files.keep_replay_copies_until(last.map_or(0, |id| id.index.get()));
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
            collecting: tokio::sync::Mutex::default(),
            awaited_image: watch::Sender::default(),
            attached: Notify::new(),
            amendment_wanted: Notify::new(),
            last_source,
            is_starting,
            last_in_snapshot: AtomicU64::default(),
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

    /// Records that a snapshot of this state is durable. `garbage` is from [`Self::begin_snapshot`] at that state.
    pub(crate) fn note_snapshot(&self, index: u64, bytes: u64, roots: Roots, last_attach: u64, garbage: u64) {
        let mut state = self.state.lock();
        if index >= state.snapshot.index {
            // After a restart or a transfer, only the end of the snapshot is known to be past the Attach.
            let known =
                [state.snapshot.attach, state.applied_attach].into_iter().find(|at| at.id == last_attach);
            let attach = known.unwrap_or(LoggedAttach { id: last_attach, index });
            // The blobs of a staged stream may be in no file here.
            let last_blob = if roots.staged.is_empty() { roots.last_id } else { BlobId::default() };
            state.snapshot = DurableSnapshot { index, bytes, last_blob, attach, garbage };
            state.files_attach = state.files_attach.max(last_attach);
            (state.claimed, state.written) =
                (state.claimed.max(roots.last_id), state.written.max((last_attach, roots.last_id)));
            (state.roots, state.wants_snapshot) = (Some(roots), false);
        }
    }

    /// Like [`Self::note_snapshot`], for one that has replaced the machine. How much garbage that leaves is not known.
    pub(crate) fn note_installed(&self, index: u64, bytes: u64, roots: Roots, is_received: bool) {
        if !is_received && !roots.tails.is_empty() {
            self.files.check_inventory();
        }
        self.note_snapshot(index, bytes, roots, self.cell.read(StateMachine::last_attach), self.garbage());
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

    fn note_cold_read(&self) {
        self.state.lock().first_cold_read.get_or_insert_with(Instant::now);
    }

    /// Returns the garbage so far.
    pub(crate) fn begin_snapshot(&self, last_blob: BlobId) -> u64 {
        self.last_in_snapshot.store(last_blob.get(), Ordering::Relaxed);
        self.files.rotate_replay_copies();
        self.state.lock().first_cold_read = None;
        self.garbage()
    }

    fn garbage(&self) -> u64 {
        self.state.lock().garbage
    }

    pub(crate) fn snapshot(&self) -> DurableSnapshot {
        self.state.lock().snapshot
    }

    pub(crate) fn snapshot_pressure(&self) -> SnapshotPressure {
        let state = self.state.lock();
        let covered = state.snapshot.attach;
        SnapshotPressure {
            attach_index: (covered.id > 0).then_some(covered.index),
            has_new_attach: state.applied_attach.id > covered.id,
            footprint: state.footprint,
            last_bytes: state.snapshot.bytes,
            garbage: (state.garbage - state.snapshot.garbage).max(self.files.replay_copy_bytes()),
            is_wanted: state.wants_snapshot
                || state.first_cold_read.is_some_and(|at| at.elapsed() >= COLD_READS_REPLAYED_FOR),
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
                .needs_repair()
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
