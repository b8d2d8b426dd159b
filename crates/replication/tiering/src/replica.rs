//! A replica's history: the entries that its machine has released to files.
//!
//! Invariants:
//! * Every cold blob of the machine, and every blob of the latest snapshot, is in a durable file, unless that is damaged.
//! * Only the roots of a durable snapshot decide what is garbage, because a restart replays from there.
//! * A blob that a state does not need is not needed by any later one. So the files that serve a snapshot serve the machine too.
//!   Only an Attach breaks this, as which a provisional stream counts too: it brings blobs with any id. So whatever is known about "all blobs up to an id" holds only for
//!   states with the same [`Tiered::last_attach`].

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::{
    ApplyError, BlobLocation, Footprint, FreshBlob, ImageLookup, SlotImage, StateMachine, Tiered, Unreadable,
};
use rivermark_history::{HistoryWriter, Pin, ShardHistory};
use rivermark_raft_log::{RaftLog, ShardLog};
use rivermark_store::{Snapshot, StoreError, VerifiedSnapshot};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::offload;
use rivermark_types::{BlobId, BlobRef, NodeId, ReplicaId, Roots, ShardId};
use rivermark_wire::raft as wire;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::budget::NodeHistory;
use crate::clones::{ClonedMachine, HeldClone, Holder};
use crate::collection::Erasures;
use crate::machine_cell::MachineCell;
use crate::move_throttle::MoveThrottle;
use crate::reading::PinnedBlobs;
use crate::replay_copies::Copies;
use crate::snapshot_size::SnapshotSize;

/// A snapshot covers a log entry that has read a blob by then, which frees its replay copy.
const COLD_READS_REPLAYED_FOR: Duration = Duration::from_secs(300);
/// How often to look for a replica of the source that has started, or has replaced the previous one.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What the history of every replica needs from its node.
#[derive(Clone)]
pub struct HistoryContext {
    pub node: Arc<NodeHistory>,
    /// The nodes that host a shard.
    pub placement: Arc<dyn Fn(ShardId) -> Vec<NodeId> + Send + Sync>,
    /// The peers that respond. One that a shard is leaving may have the last intact copy of a blob.
    pub peers_up: Arc<dyn Fn() -> BTreeSet<NodeId> + Send + Sync>,
    /// Whether a shard is moving to this node. A replica that is rebuilt is not throttled, because its shard lacks it meanwhile.
    pub is_moving_here: Arc<dyn Fn(ShardId) -> bool + Send + Sync>,
    pub move_throttle: Arc<MoveThrottle>,
    /// False while the cluster may have replicas of a release that is too old to upgrade from.
    pub may_amend: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Asks for the replica to be rebuilt, for this reason.
    pub on_lost: Arc<dyn Fn(ShardId, String) + Send + Sync>,
    /// Stops the node, for this reason.
    pub on_fatal: Arc<dyn Fn(ShardId, String) + Send + Sync>,
}

/// What a history needs from the replica that it belongs to.
pub trait Replication: Send + Sync {
    fn shard(&self) -> ShardId;
    fn node(&self) -> NodeId;
    fn log(&self) -> &RaftLog;
    /// The channel to a peer, and the header for a call about this shard. `None` if the peer has no address.
    fn channel_to(&self, node: NodeId) -> Option<(Channel, wire::Target)>;
    /// Keeps the transfer of a snapshot to a replica from timing out. Returns whether there is such a transfer.
    fn extend_transfer(&self, to: ReplicaId) -> bool;
    /// The machine's payload in a stored log entry. `None` for an entry of Raft's own.
    fn payload_of(&self, stored: rivermark_raft_log::StoredEntry) -> io::Result<Option<Bytes>>;
}

pub struct ReplicaHistory {
    pub(crate) shard: ShardId,
    pub files: Arc<ShardHistory>,
    pub(crate) cell: Arc<MachineCell>,
    pub(crate) context: HistoryContext,
    pub(crate) replication: Box<dyn Replication>,
    pub(crate) stopping: CancellationToken,
    /// Locked during a write-out.
    pub(crate) writing: tokio::sync::Mutex<()>,
    /// Shared while a snapshot gets its name.
    publishing: tokio::sync::RwLock<()>,
    /// Locked while a single blob is repaired, so that its readers fetch it once.
    pub(crate) repairing: tokio::sync::Mutex<()>,
    /// Locked during a collection.
    pub(crate) collecting: tokio::sync::Mutex<()>,
    pub awaited_image: watch::Sender<Option<AwaitedImage>>,
    /// Tells the snapshot scheduler of an Attach.
    pub attached: Notify,
    pub(crate) amendment_wanted: Notify,
    /// The node that has last sent a blob.
    pub(crate) last_source: AtomicU64,
    /// Set until the engine has started. The node does not serve its peers before that, so nothing may wait for them.
    pub is_starting: AtomicBool,
    /// The last blob of the latest snapshot that was begun.
    pub(crate) last_in_snapshot: AtomicU64,
    /// When a long log entry has last reported that it is still being applied.
    pub(crate) progress_at: Mutex<Option<Instant>>,
    /// The machine's fresh bytes, as included in the node's total.
    pub(crate) fresh_bytes: AtomicU64,
    /// Those that end by themselves, unlike those of backups.
    /// The index of the last snapshot that another replica has sent. One of this replica that covers less is of no use.
    pub received_upto: AtomicU64,
    pub(crate) state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) footprint: Footprint,
    /// The machine may rely on files for blobs up to this id.
    pub(crate) claimed: BlobId,
    /// In states with this last Attach, no blob up to this id is fresh unless it is in a file too.
    pub(crate) written: (u64, BlobId),
    /// The last Attach whose blobs the files may have. Nothing is removed for a state from before it.
    pub(crate) files_attach: u64,
    /// The last Attach that was applied from the log.
    pub(crate) applied_attach: LoggedAttach,
    /// The migration whose target has borrowed files from here, until its image is released.
    pub(crate) lent: Option<u64>,
    /// Files are shared with another shard, so the next collection leaves little of that shard's blobs in them.
    pub(crate) shares_files: bool,
    /// How many snapshots are being received.
    pub(crate) fills: usize,
    pub(crate) fills_begun: u64,
    pub(crate) snapshot: DurableSnapshot,
    pub(crate) snapshot_size: SnapshotSize,
    /// The roots of the latest snapshot, while they wait for a collection.
    pub(crate) roots: Option<Roots>,
    /// All garbage since the replica started, in bytes before compression, and how much of it has been collected.
    pub(crate) garbage: u64,
    pub(crate) garbage_collected: u64,
    /// A collection is wanted whatever the garbage.
    pub(crate) must_collect: bool,
    pub(crate) wants_snapshot: bool,
    /// When the first log entry since the last snapshot was applied that may have read a file.
    pub(crate) first_cold_read: Option<Instant>,
    pub(crate) wants_repair: bool,
    /// Describes entries that could not be repaired.
    pub(crate) unrepaired: Option<String>,
    pub(crate) lost: LostEntries,
    /// The blobs of `lost`. Only the background repair asks peers for those that are lost.
    pub(crate) unreadable: Unreadable,
    /// Describes entries for which a log entry waits.
    pub(crate) awaited: Option<String>,
    pub(crate) awaits_amendment: bool,
    /// A payload for the leader to propose.
    pub(crate) wanted_amendment: Option<Bytes>,
    /// The provisional streams whose files this process has linked.
    pub(crate) linked: BTreeSet<u64>,
    pub(crate) erasures: Erasures,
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
    /// Like `Located`, for entries that only a replica which does not answer may still have.
    Suspected(Arc<[BlobLocation]>),
}

#[derive(Clone, Copy, Default)]
pub struct DurableSnapshot {
    pub index: u64,
    pub bytes: u64,
    /// Files have its blobs up to this id.
    pub(crate) last_blob: BlobId,
    /// The last Attach that it covers.
    pub attach: LoggedAttach,
    /// [`State::garbage`] when it was begun.
    pub(crate) garbage: u64,
}

/// What the decision on a snapshot needs to know.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotPressure {
    pub footprint: Footprint,
    pub last_bytes: u64,
    /// The predicted size of a snapshot that is taken now.
    pub next_bytes: u64,
    /// How much the shard's log may grow before the node refuses writes.
    pub disk_room: u64,
    /// The garbage that only a new snapshot can release, or the replay copies if they are more.
    pub garbage: u64,
    pub is_wanted: bool,
    pub is_disk_short: bool,
    /// The index through which the log must be purged, so that it has no Attach that a snapshot covers.
    pub attach_index: Option<u64>,
    /// Whether an Attach was applied that no snapshot covers.
    pub has_new_attach: bool,
}

impl ReplicaHistory {
    pub fn start(
        cell: Arc<MachineCell>,
        context: HistoryContext,
        replication: Box<dyn Replication>,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let shard = replication.shard();
        let files = context.node.store.shard(shard);
        let is_starting = AtomicBool::new(true);
        let last = replication.log().shard(shard).state().ok().and_then(|state| state.last);
        files.keep_replay_copies_until(last.map_or(0, |id| id.index.get()));
        let lost = if files.has_losses() { LostEntries::Unlocated } else { LostEntries::None };
        let state = State { lost, ..State::default() }.into();
        let history = Arc::new(Self {
            shard,
            files,
            cell,
            context,
            replication,
            stopping,
            writing: Default::default(),
            publishing: Default::default(),
            repairing: Default::default(),
            collecting: tokio::sync::Mutex::default(),
            awaited_image: watch::Sender::default(),
            attached: Notify::new(),
            amendment_wanted: Notify::new(),
            last_source: Default::default(),
            is_starting,
            last_in_snapshot: AtomicU64::default(),
            progress_at: Mutex::default(),
            fresh_bytes: Default::default(),
            received_upto: AtomicU64::new(0),
            state,
        });
        history.context.node.register(&history);
        history
    }

    /// Returns once no write-out runs, and no snapshot can get its name any more. The replica's token must be cancelled.
    pub async fn stop(&self) {
        debug_assert!(self.stopping.is_cancelled());
        drop(self.writing.lock().await);
        drop(self.publishing.write().await);
        self.context.node.count_fresh(self.fresh_bytes.swap(0, Ordering::Relaxed), 0);
    }

    /// Durably makes a file the replica's latest snapshot. Blocks on the disk.
    ///
    /// # Errors
    /// `Interrupted` if the replica has stopped. Its data may have been removed since, and a successor would start from this snapshot.
    pub fn publish_snapshot(&self, file: VerifiedSnapshot) -> io::Result<Snapshot> {
        let publishing = self.publishing.try_read();
        if publishing.is_err() || self.stopping.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        Ok(file.publish()?)
    }

    /// Records the machine's use of memory and blobs. Must be called after every change of the machine, under its lock.
    pub fn observe(&self, machine: &dyn StateMachine) {
        debug_assert!(self.cell.machine.is_locked());
        let footprint = machine.footprint();
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.footprint, footprint);
        state.garbage += footprint.garbage.saturating_sub(before.garbage);
        if footprint.has_history && !before.has_history {
            self.context.node.allow_backlog(footprint.fresh);
        }
        let fresh = if self.stopping.is_cancelled() { 0 } else { footprint.fresh };
        self.context.node.count_fresh(self.fresh_bytes.swap(fresh, Ordering::Relaxed), fresh);
    }

    /// Records that a snapshot of this state is durable. `garbage` is from [`Self::begin_snapshot`] at that state.
    pub fn note_snapshot(&self, index: u64, bytes: u64, roots: Roots, last_attach: u64, garbage: u64) {
        let mut state = self.state.lock();
        if index >= state.snapshot.index {
            // After a restart or a transfer, only the end of the snapshot is known to be past the Attach.
            let known =
                [state.snapshot.attach, state.applied_attach].into_iter().find(|at| at.id == last_attach);
            let attach = known.unwrap_or(LoggedAttach { id: last_attach, index });
            // The blobs of a provisional stream may be in no file here.
            let last_blob = if roots.provisional.is_empty() { roots.last_id } else { BlobId::default() };
            debug_assert!(
                last_attach >= state.snapshot.attach.id,
                "a later snapshot has every Attach of an earlier one"
            );
            state.snapshot = DurableSnapshot { index, bytes, last_blob, attach, garbage };
            state.files_attach = state.files_attach.max(last_attach);
            state.claimed = state.claimed.max(roots.last_id);
            state.written = state.written.max((last_attach, roots.last_id));
            state.roots = Some(roots);
            state.wants_snapshot = false;
        }
    }

    /// Like [`Self::note_snapshot`], for one that has replaced the machine. How much garbage that leaves is not known.
    pub fn note_installed(&self, index: u64, bytes: u64, roots: Roots, is_received: bool) {
        if !is_received && !roots.tails.is_empty() {
            self.files.check_inventory();
        }
        self.note_snapshot(index, bytes, roots, self.cell.read(Tiered::last_attach), self.garbage());
        let (_, file_bytes) = self.files.usage();
        let mut state = self.state.lock();
        state.snapshot_size = SnapshotSize::measured(state.footprint, bytes);
        // A restart reads no file, unless it has clearly interrupted a collection.
        state.must_collect |= is_received || file_bytes > state.footprint.cold + state.footprint.cold / 4;
    }

    /// Records the size of a snapshot of a machine with this footprint, whether or not it was written.
    pub fn note_snapshot_size(&self, footprint: Footprint, bytes: u64) {
        self.state.lock().snapshot_size = SnapshotSize::measured(footprint, bytes);
    }

    pub fn node(&self) -> &Arc<NodeHistory> {
        &self.context.node
    }

    /// Registers a clone that cannot be revoked. It must be released without the help of later log entries, because those may wait
    /// for it.
    pub fn note_clone(&self, holder: Holder) -> HeldClone {
        self.context.node.clones.register(holder, self.shard, None, None)
    }

    /// Like [`Self::pinned`], for a holder that keeps a clone of the machine until it is revoked.
    pub fn hold_clone<T>(
        self: &Arc<Self>,
        holder: Holder,
        clone: impl FnOnce(&(dyn StateMachine + 'static)) -> T,
    ) -> (T, PinnedBlobs, HeldClone) {
        let ((clone, fork), blobs) = self.pinned(|machine| (clone(machine), machine.fork()));
        let machine = ClonedMachine { original: Arc::downgrade(&self.cell), clone: fork };
        let files = (Arc::clone(&self.files), blobs.pin.clone());
        let held = self.context.node.clones.register(holder, self.shard, Some(machine), Some(files));
        (clone, blobs, held)
    }

    /// Frees the keys of a machine that a durable snapshot up to this index is about to replace.
    pub async fn unload(&self, covered: u64) {
        self.received_upto.fetch_max(covered, Ordering::Relaxed);
        self.stopping.run_until_cancelled(self.context.node.clones.wait_for_release(self.shard)).await;
        let keys = self.cell.unload();
        self.cell.read(|machine| self.observe(machine));
        // This fails only if the runtime is shutting down.
        let _ = offload(move || drop(keys)).await;
    }

    /// Limits the rate at which bytes are received. Must be called for all that arrives of a snapshot and of its history.
    pub async fn throttle(&self, bytes: usize) {
        if (self.context.is_moving_here)(self.shard) {
            sleep_until(self.context.move_throttle.admit(bytes, Instant::now())).await;
        }
    }

    pub(crate) fn note_cold_read(&self) {
        self.state.lock().first_cold_read.get_or_insert_with(Instant::now);
    }

    /// Returns the garbage so far.
    pub fn begin_snapshot(&self, last_blob: BlobId) -> u64 {
        self.last_in_snapshot.store(last_blob.get(), Ordering::Relaxed);
        self.files.rotate_replay_copies();
        self.state.lock().first_cold_read = None;
        self.garbage()
    }

    fn garbage(&self) -> u64 {
        self.state.lock().garbage
    }

    pub fn snapshot(&self) -> DurableSnapshot {
        self.state.lock().snapshot
    }

    pub fn snapshot_pressure(&self) -> SnapshotPressure {
        let disk_room = self.context.node.disk_room_per_shard();
        let state = self.state.lock();
        let covered = state.snapshot.attach;
        SnapshotPressure {
            attach_index: (covered.id > 0).then_some(covered.index),
            has_new_attach: state.applied_attach.id > covered.id,
            footprint: state.footprint,
            last_bytes: state.snapshot.bytes,
            next_bytes: state.snapshot_size.predict(&state.footprint),
            disk_room,
            garbage: (state.garbage - state.snapshot.garbage).max(self.files.replay_copy_bytes()),
            is_wanted: state.wants_snapshot
                || state.first_cold_read.is_some_and(|at| at.elapsed() >= COLD_READS_REPLAYED_FOR),
            is_disk_short: self.context.node.is_disk_short(),
        }
    }

    /// Asks for a check that every blob has an intact copy here.
    pub fn request_repair(&self) {
        self.state.lock().wants_repair = true;
    }

    pub fn failure(&self) -> Option<String> {
        let state = self.state.lock();
        let repairing = || {
            self.files
                .needs_repair()
                .then(|| "history files are damaged or missing, and are being repaired".to_owned())
        };
        state.awaited.clone().or_else(|| state.unrepaired.clone()).or_else(repairing)
    }

    pub fn lost_entries(&self) -> LostEntries {
        self.state.lock().lost.clone()
    }

    /// Stops the node, as after any other failed write. On a full disk, the caller tries again later.
    pub fn fail_unless_disk_full(&self, error: &io::Error) {
        if is_disk_full(error) {
            tracing::warn!(target: "rivermark_raft::replica::history", shard = %self.shard, %error, "not enough free disk space; retrying later");
        } else if !self.stopping.is_cancelled() {
            (self.context.on_fatal)(self.shard, error.to_string());
        }
    }

    /// Writes the copies of blobs that a replay of the log needs. This call must return before the log entry is answered, or a crash could
    /// leave a client with a result that no replay repeats.
    pub async fn write_copies(self: &Arc<Self>, index: u64, copies: Copies) -> io::Result<()> {
        if copies.blobs.is_empty() {
            return Ok(());
        }
        let history = Arc::clone(self);
        Ok(Box::pin(offload(move || history.write_copies_blocking(index, &copies))).await?)
    }

    /// Removes the copies of blobs that were kept for a replay. Call it once a snapshot up to `covered` is durable, and before a
    /// collection for it can report an erasure.
    pub async fn remove_copies(&self, covered: u64) {
        self.change_files(move |files| Ok(files.remove_replay_copies(covered)?)).await;
    }

    /// Writes the copies of blobs that a replay would need. A failure stops nothing, because the originals are there. Trimming must
    /// work on a full disk.
    pub(crate) fn write_copies_blocking(&self, index: u64, copies: &Copies) {
        if copies.blobs.is_empty() {
            return;
        }
        self.note_cold_read();
        if !self.context.node.is_disk_critical()
            && !mutants::is_on(Mutant::NoReplayCopies)
            && let Err(error) = self.files.copy_for_replay(index, &copies.blobs)
        {
            tracing::debug!(target: "rivermark_raft::replica::history::replay_copies", shard = %self.shard, %error, "cannot copy blobs for a replay");
        }
    }

    pub(crate) fn log(&self) -> ShardLog {
        self.replication.log().shard(self.shard)
    }

    /// Whether the applier can go on only after further log entries have arrived.
    pub fn awaits_amendment(&self) -> bool {
        self.state.lock().awaits_amendment
    }

    /// The next payload to propose; `None` once the replica stops.
    pub async fn next_amendment(&self) -> Option<Bytes> {
        loop {
            self.stopping.run_until_cancelled(self.amendment_wanted.notified()).await?;
            if let Some(payload) = self.state.lock().wanted_amendment.take() {
                return Some(payload);
            }
        }
    }

    /// Asks for a snapshot, and for a collection that leaves nothing in files that this snapshot does not need. Returns the number
    /// for [`Self::is_erased`].
    pub fn request_erasure(&self) -> u64 {
        let mut state = self.state.lock();
        state.wants_snapshot = true;
        state.must_collect = true;
        state.erasures.requested += 1;
        state.erasures.requested
    }

    /// Returns whether an erasure has succeeded. `None` until it has ended, and false if the disk had no room to rewrite the files
    /// that shards share.
    pub fn is_erased(&self, erasure: u64) -> Option<bool> {
        let Erasures { ended, refused, .. } = self.state.lock().erasures;
        (ended >= erasure).then_some(refused != Some(ended))
    }

    pub(crate) fn pending_erasure(&self) -> Option<u64> {
        let Erasures { requested, ended, .. } = self.state.lock().erasures;
        (requested > ended).then_some(requested)
    }

    /// Runs a change of the history files. `None` if it failed, which has been dealt with.
    pub(crate) async fn change_files<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Arc<ShardHistory>) -> Result<T, StoreError> + Send + 'static,
    ) -> Option<T> {
        let files = Arc::clone(&self.files);
        offload(move || change(&files))
            .await
            .ok()?
            .map_err(|error| self.fail_unless_disk_full(&error.into()))
            .ok()
    }
}

/// Writes the fresh blobs of a fork of the machine to files and to the cache, and then releases them from the machine.
impl ReplicaHistory {
    /// Returns once more may be applied: fresh blobs and clones are within the node's limits, or the replica stops.
    pub async fn admit(&self) {
        // Memory that the metadata shard does not take must not hold it back.
        if self.context.node.is_due() && self.shard != rivermark_types::ShardId::METADATA {
            self.stopping.run_until_cancelled(self.context.node.admit()).await;
        }
        let clones = &self.context.node.clones;
        if clones.must_wait(self.shard) && self.shard != ShardId::METADATA {
            let since = Instant::now();
            self.stopping.run_until_cancelled(clones.wait_for_memory(self.shard)).await;
            self.context.node.count_wait(since);
        }
    }

    /// Writes out what is fresh now.
    ///
    /// # Errors
    /// The write-out failed. The error has been logged, or has stopped the node.
    pub(crate) async fn write_out_now(&self) -> Result<(), ()> {
        let _writing = self.writing.lock().await;
        let fork = self.cell.read(StateMachine::fork);
        let roots = mutants::is_on(Mutant::CollectBeforeSnapshot).then(|| fork.roots());
        match self.write_and_release(fork, drop).await {
            Ok(()) => {
                if roots.is_some() {
                    let mut state = self.state.lock();
                    state.roots = roots;
                    state.must_collect = true;
                }
                return Ok(());
            }
            Err(error) => {
                self.fail_unless_disk_full(&error);
                free_disk_space(self.shard, self.replication.log()).await;
            }
        }
        Err(())
    }

    /// Makes all blobs of a fork durable for its snapshot, and returns it without fresh blobs, so that it does not keep them in
    /// memory.
    pub async fn write_out(&self, fork: Box<dyn StateMachine>) -> io::Result<Box<dyn StateMachine>> {
        if mutants::is_on(Mutant::PurgeBeforeWriteOut) || !fork.footprint().has_history {
            return Ok(fork);
        }
        let release = |mut fork: Box<dyn StateMachine>| {
            let upto = fork.last_blob();
            let mut from = None;
            while let Some(next) = fork.release_blobs(upto, from.as_ref()) {
                from = Some(next);
            }
            fork
        };
        let writing = self.writing.lock().await;
        let fork = self.write_and_release(fork, release).await?;
        drop(writing);
        debug_assert!(
            self.state.lock().written >= (fork.last_attach(), fork.last_blob()),
            "every blob of a snapshot is in a durable file"
        );
        self.link_borrowed().await.map(|()| fork)
    }

    /// Makes sure that a blob which the machine has up to this id, since this Attach, is in a file.
    pub(crate) async fn write_out_upto(&self, attach: u64, id: BlobId) -> Result<(), ()> {
        let is_written = id == BlobId::default() || self.state.lock().written >= (attach, id);
        if is_written { Ok(()) } else { self.write_out_now().await }
    }

    /// Writes out the fresh blobs of a fork, and releases them from the machine. `finish` gets the fork before the machine is
    /// changed. If it still shared streams with the fork, they would be copied.
    async fn write_and_release<T: Send + 'static>(
        &self,
        fork: Box<dyn StateMachine>,
        finish: impl FnOnce(Box<dyn StateMachine>) -> T + Send + 'static,
    ) -> io::Result<T> {
        let upto = fork.last_blob();
        let files = Arc::clone(&self.files);
        let stopping = self.stopping.clone();
        {
            let mut state = self.state.lock();
            state.claimed = state.claimed.max(upto);
        }
        let fresh = fork.footprint().fresh;
        let attach = fork.last_attach();
        self.outlast_collection(attach).await;
        let (written, finished) = offload(move || {
            let written = write(&*fork, &files, &|| !stopping.is_cancelled())?;
            io::Result::Ok((written, finish(fork)))
        })
        .await??;
        let mut from = None;
        let mut released = 0;
        loop {
            from = self
                .cell
                .change_placement(|machine| {
                    // A later Attach has brought fresh blobs with low ids, which the fork does not have.
                    if machine.last_attach() != attach {
                        return None;
                    }
                    let cold = machine.footprint().cold;
                    let next = machine.release_blobs(upto, from.as_ref());
                    released += machine.footprint().cold.saturating_sub(cold);
                    self.observe(machine);
                    next
                })
                .await;
            if from.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
        let mut state = self.state.lock();
        state.written = state.written.max((attach, upto));
        // These were replaced or dropped while they were being written.
        state.garbage += written.min(fresh).saturating_sub(released);
        Ok(finished)
    }
}

/// Gets the slot image for an Attach from the source's replica on this node, together with that replica's history files.
///
/// The source keeps the image until every member of the target has purged the Attach. So the image is worth waiting for, even
/// while the source's replica lags, starts or is rebuilt. `raft/src/node/repair/image_wait.rs` ends a wait that is in vain.
impl ReplicaHistory {
    /// Offers the image of a migration to the machine, however long it takes to get it.
    ///
    /// # Errors
    /// The replica stops, or is still starting and would have to wait.
    pub async fn take_image(&self, source: ShardId, migration: u64) -> io::Result<InheritedDamage> {
        let awaited = AwaitedImage { source, migration, since: Instant::now() };
        let found = self.stopping.run_until_cancelled(self.await_image(awaited)).await.flatten();
        let (image, files, damage) =
            found.ok_or_else(|| io::Error::other(ApplyError::NeedsImage { source, id: migration }))?;
        self.awaited_image.send_replace(None);
        self.expect_blobs_of(self.cell.read(|machine| machine.attach_of(migration)));
        self.files.borrow(&files);
        self.cell.change_placement(|machine| machine.offer_image(image)).await;
        Ok(damage)
    }

    async fn await_image(&self, awaited: AwaitedImage) -> Option<(SlotImage, Pin, InheritedDamage)> {
        loop {
            let source = self.context.node.replica(awaited.source);
            let progress = source.as_ref().map(|source| source.cell.applied_next());
            // Under the machine's lock, its files have all its cold blobs.
            let read = |source: Arc<Self>| {
                let found =
                    source.cell.read(|machine| (machine.slot_image(awaited.migration), source.files.pin()));
                (found, source)
            };
            match source.map(read) {
                Some(((ImageLookup::Found(image), files), source)) => {
                    return Some((image, files, source.note_lent(awaited.migration)));
                }
                Some(((ImageLookup::Released, _), _)) => self.report_image_lost(awaited),
                Some(((ImageLookup::NotYet, _), _)) | None => {}
            }
            self.awaited_image.send_if_modified(|known| known.replace(awaited).is_none());
            // The source may be started after this replica.
            if self.is_starting.load(Ordering::Relaxed) {
                return None;
            }
            match progress {
                Some(mut progress) => drop(timeout(SOURCE_POLL_INTERVAL, progress.changed()).await),
                None => sleep(SOURCE_POLL_INTERVAL).await,
            }
        }
    }

    /// Asks for the replica to be rebuilt. Its successor gets a snapshot from after the Attach.
    pub fn report_image_lost(&self, AwaitedImage { source, migration, .. }: AwaitedImage) {
        // A replica that is starting asks again once it runs.
        if !self.is_starting.load(Ordering::Relaxed) && !mutants::is_on(Mutant::WaitForReleasedImage) {
            let what = format!(
                "its log needs the keys that shard {source} handed over in migration {migration}, which this node no \
                 longer has: its data directory was probably restored from a copy"
            );
            (self.context.on_lost)(self.shard, what);
        }
    }

    fn note_lent(&self, migration: u64) -> InheritedDamage {
        let mut state = self.state.lock();
        state.lent = Some(migration);
        let is_suspect = self.files.is_suspect() || state.unrepaired.is_some();
        InheritedDamage { is_suspect, has_losses: state.lost != LostEntries::None }
    }

    /// Records that the machine has applied an Attach. A provisional stream brings no `damage`, nor files until they are linked.
    pub fn note_attached(&self, attach: LoggedAttach, damage: Option<InheritedDamage>) {
        self.expect_blobs_of(attach.id);
        let mut state = self.state.lock();
        debug_assert!(attach.id >= state.snapshot.attach.id, "the machine has every Attach of its snapshot");
        state.applied_attach = attach;
        if let Some(damage) = damage {
            state.shares_files = true;
            state.must_collect = true;
            state.wants_repair |= damage.is_suspect || damage.has_losses;
            if damage.has_losses {
                state.lost = LostEntries::Unlocated;
            }
        }
        self.attached.notify_one();
    }

    /// Asks for a snapshot and a collection once the machine has released the image that it has lent.
    pub(crate) fn collect_after_release(&self) {
        let Some(migration) = self.state.lock().lent else { return };
        if matches!(self.cell.read(|machine| machine.slot_image(migration)), ImageLookup::Released) {
            let mut state = self.state.lock();
            if state.lent == Some(migration) {
                state.lent = None;
            }
            state.wants_snapshot = true;
            state.must_collect = true;
            state.shares_files = true;
        }
    }

    /// Announces the blobs of an Attach. From now on, no collection begins with roots from before this Attach, and one that runs
    /// ends early.
    pub(crate) fn expect_blobs_of(&self, attach: u64) {
        let mut state = self.state.lock();
        state.files_attach = state.files_attach.max(attach);
    }

    /// Waits until no collection from before an Attach runs. Must be called before a state with this last Attach relies on a blob
    /// that it finds in a file. A slot that returns to the shard needs blobs again that a running collection may have found dead.
    pub(crate) async fn outlast_collection(&self, attach: u64) {
        self.expect_blobs_of(attach);
        if self.snapshot().attach.id < attach {
            drop(self.collecting.lock().await);
        }
    }

    /// Links the files that are borrowed from another shard. Must be called last before a snapshot is published.
    pub(crate) async fn link_borrowed(&self) -> io::Result<()> {
        if !self.files.has_borrowed_files() {
            return Ok(());
        }
        let files = Arc::clone(&self.files);
        let stopping = self.stopping.clone();
        offload(move || files.link_borrowed(&|| !stopping.is_cancelled())).await?
    }

    /// The machine's last Attach and last blob, read together.
    pub(crate) fn last_blob(&self) -> (u64, BlobId) {
        self.cell.read(|machine| (machine.last_attach(), machine.last_blob()))
    }
}

/// Gets the blobs of a stream that moves here from another shard without being copied.
///
/// Between attaching the stream and its commit, each replica links the sender's files on its own node. A replica that was no
/// member then fetches the blobs from its peers when it comes to the commit.
impl ReplicaHistory {
    /// Links the files of a provisional stream from the sender's replica on this node. Returns whether that has succeeded.
    pub async fn link_provisional(self: &Arc<Self>, sender: ShardId, attempt: u64) -> bool {
        let is_linked =
            self.stopping.run_until_cancelled(self.link(sender, attempt)).await.flatten().is_some();
        let mut state = self.state.lock();
        if is_linked {
            state.linked.insert(attempt);
        }
        is_linked
    }

    async fn link(self: &Arc<Self>, sender: ShardId, attempt: u64) -> Option<()> {
        self.await_machine(|machine| machine.last_attach() >= attempt).await?;
        let roots = self.cell.read(|machine| machine.provisional_roots(attempt))?;
        if self.state.lock().linked.contains(&attempt) || mutants::is_on(Mutant::ConfirmBeforeLink) {
            return Some(());
        }
        let sender = self.context.node.replica(sender)?;
        let highest = roots.sections.iter().map(|section| section.blob).chain(roots.tails.iter().copied());
        let highest = highest.map(|blob| blob.id).max().unwrap_or_default();
        sender.await_machine(|machine| machine.last_blob() >= highest).await?;
        sender.write_out_now().await.ok()?;
        let own = Arc::clone(&self.files);
        let lender = Arc::clone(&sender.files);
        let blocks_of = self.cell.kind.blocks_of;
        let lent = offload(move || own.can_link().then(|| lender.pin_blobs(roots, blocks_of)).flatten())
            .await
            .ok()??;
        // Collections from before the attempt would take the files for garbage, and so would those after a restart from an
        // older snapshot.
        while self.snapshot().attach.id < attempt {
            sleep(SNAPSHOT_POLL_INTERVAL).await;
        }
        let _collecting = self.collecting.lock().await;
        self.files.borrow(&lent);
        {
            let mut state = self.state.lock();
            state.wants_snapshot = true;
            state.must_collect = true;
        }
        self.link_borrowed().await.map_err(|error| self.fail_unless_disk_full(&error)).ok()
    }

    /// Waits until the machine meets a condition. `None` if the replica stops first.
    async fn await_machine(&self, is_met: impl Fn(&dyn StateMachine) -> bool) -> Option<()> {
        let mut applied = self.cell.applied_next();
        while !self.cell.read(|machine| is_met(machine)) {
            self.stopping.run_until_cancelled(applied.changed()).await?.ok()?;
        }
        Some(())
    }
}

impl ReplicaHistory {
    pub fn unreadable(&self) -> Unreadable {
        self.state.lock().unreadable.clone()
    }

    pub fn note_unreadable(&self, blob: BlobRef, is_lost: bool) {
        let mut state = self.state.lock();
        let Unreadable { lost, suspected } = &mut state.unreadable;
        Arc::make_mut(if is_lost { lost } else { suspected }).insert(blob);
        if is_lost && state.lost == LostEntries::None {
            state.lost = LostEntries::Unlocated;
        }
        state.wants_repair = true;
    }

    /// Whether a log entry waits for a blob or a slot image.
    pub fn is_awaiting(&self) -> bool {
        self.state.lock().awaited.is_some() || self.awaited_image.borrow().is_some()
    }

    /// The entries of those blobs that the machine needs, in the order of keys.
    pub(crate) async fn locate(self: &Arc<Self>, wanted: BTreeSet<BlobRef>) -> Vec<BlobLocation> {
        let (fork, blobs) = self.pinned(StateMachine::fork);
        let mut found = offload(move || fork.locate_all(&wanted, &blobs)).await.unwrap_or_default();
        found.sort_by(|one, other| (&one.key, one.first).cmp(&(&other.key, other.first)));
        // A copy that is leaving the shard has the entries of its source.
        found.dedup();
        found
    }

    /// Reads the machine, and pins its cold blobs.
    pub fn pinned<T>(
        self: &Arc<Self>,
        read: impl FnOnce(&(dyn StateMachine + 'static)) -> T,
    ) -> (T, PinnedBlobs) {
        self.cell
            .read(|machine| (read(machine), PinnedBlobs { history: Arc::clone(self), pin: self.files.pin() }))
    }
}

impl Drop for ReplicaHistory {
    fn drop(&mut self) {
        self.context.node.count_fresh(*self.fresh_bytes.get_mut(), 0);
    }
}

/// Returns the size of the blobs that it wrote. Some may be in files already: from before a restart, or from a later fork.
fn write(
    machine: &dyn StateMachine,
    files: &Arc<ShardHistory>,
    goes_on: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let mut writer = HistoryWriter::new(Arc::clone(files));
    let mut seen = BTreeSet::new();
    let stored_upto = files.last_id();
    let mut written = 0;
    let mut has_previous = false;
    machine.fresh_blobs(&mut |FreshBlob { blob, bytes, follows }| {
        if !goes_on() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let is_new = seen.insert(blob) && !(blob.id <= stored_upto && files.contains(blob));
        if is_new {
            writer.push(blob, &bytes, follows && has_previous)?;
            written += bytes.len() as u64;
        }
        has_previous = is_new;
        files.cache(blob, bytes);
        Ok(())
    })?;
    writer.finish()?;
    Ok(written)
}

pub fn is_disk_full(error: &io::Error) -> bool {
    error.get_ref().and_then(|error| error.downcast_ref()).is_some_and(StoreError::is_disk_full)
}

/// Releases the log's spare files when there is no disk space for a history file or a snapshot. Without those, the log could not be
/// purged.
pub async fn free_disk_space(shard: ShardId, log: &RaftLog) {
    let log = log.clone();
    if let Ok(Err(error)) = offload(move || log.release_spares()).await {
        tracing::warn!(target: "rivermark_raft::replica::history::write_out", %shard, %error, "cannot release the Raft log's spare segments");
    }
}

/// The slot image that a log entry waits for.
#[derive(Clone, Copy, Debug)]
pub struct AwaitedImage {
    pub source: ShardId,
    pub migration: u64,
    pub since: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct LoggedAttach {
    /// See [`rivermark_commands::Tiered::last_attach`]; zero if there is no Attach.
    pub id: u64,
    /// The index of the Attach's log entry, or a later one.
    pub index: u64,
}

/// What a target inherits of the doubts about its source's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct InheritedDamage {
    is_suspect: bool,
    has_losses: bool,
}
