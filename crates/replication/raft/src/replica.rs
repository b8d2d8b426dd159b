//! One shard's replica on this node: the consensus engine, the machine, and the tasks between them.
//!
//! A replica starts from the state on its node's disk, and never starts over where data is present. Its tasks stop with
//! it.

pub(crate) mod apply;
pub(crate) mod commit_coalescer;
pub(crate) mod confirm;
pub(crate) mod convert;
pub(crate) mod data;
pub(crate) mod divergence;
pub(crate) mod election_backoff;
pub(crate) mod election_clock;
pub(crate) mod engine;
pub(crate) mod leadership;
pub(crate) mod leadership_task;
pub(crate) mod legacy_promise;
pub(crate) mod membership;
pub(crate) mod mutant_faults;
pub(crate) mod network;
pub(crate) mod peer_client;
pub(crate) mod propose;
pub(crate) mod read;
pub(crate) mod snapshot;
pub(crate) mod stamps;
pub(crate) mod status;
pub(crate) mod watermarks;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::impls::EmptyNode;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, Instant as _, ServerState};
use parking_lot::Mutex;
use rivermark_commands::script::KillSwitch;
use rivermark_commands::{Blobs, PartOutcome, StateMachine};
use rivermark_raft_log::{EncodedPayload, EntryCodec, LeaderId, RaftLog, ShardLog, SyncTimes};
use rivermark_store::DropReason;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{offload, spawn};
use rivermark_tiering::{
    HeldClone, Holder, LostEntries, MachineCell, Maintenance, PinnedBlobs, ReplicaHistory,
};
use rivermark_types::{LogIndex, NodeId, ReplicaId, ShardId, Stamp, Term, UnixMillis};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::apply::Raft;
use self::confirm::{confirm, followers, own_leadership};
use self::convert::leader_to_log;
use self::data::check_history;
use self::divergence::lineage::{Divergence, Lineage};
use self::divergence::{Verdict, compare_logs, save_entries};
use self::election_clock::{ElectionClock, Suspension};
use self::engine::{Engine, ReplicaContext};
use self::leadership::Leadership;
use self::leadership_task::LeadershipTask;
use self::membership::lag_tracker::LagTracker;
use self::membership::members::{Members, Step, can_remove, next_step};
use self::network::ReplicaNetwork;
use self::propose::pause::{AppliedCount, WritePause};
use self::propose::plan::Plan;
use self::propose::preflight::Preflight;
use self::propose::queue::{EncodedPart, ProposeQueue};
use self::propose::run::Proposer;
use self::read::Reads;
use self::read::votes::FollowerVote;
use self::snapshot::receiving::RefusedSnapshot;
use self::snapshot::scheduler::SnapshotScheduler;
use self::stamps::{SETTLE_POLL_INTERVAL, Stamps};
use self::status::stall::{Stalls, Work};
use self::status::{FollowerStatus, RaftRole, ReplicaStatus};
use crate::codec::Codec;
use crate::error::{MembershipError, ProposeError, ReadError, ReplicaError};
use crate::type_config::{AppendRequest, Entry, LogId, TypeConfig};

/// How often to check whether the snapshot is finished.
const SAVE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A follower that lacks a committed log entry for this long is not following, although its node may be up.
const LAG_MAX: Duration = Duration::from_secs(1);
/// Polled, so that the write path needs no signal for it.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A membership change that takes longer is waiting for unreachable replicas.
const CHANGE_STUCK_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;

/// A long backlog of log entries must not hold up a shutdown.
const APPLIER_STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// If a leader has not heard from a majority for longer than this, another leader may have been elected.
const QUORUM_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// No script begins after the first half of this time in its batch, so SCRIPT KILL never meets an ordinary one.
pub const KILLABLE_AFTER: Duration = Duration::from_millis(200);

/// A shard's replica on this node.
pub struct Replica {
    pub(crate) shard: ShardId,
    pub(crate) id: ReplicaId,
    pub(crate) raft: Raft,
    pub(crate) network: ReplicaNetwork,
    pub(crate) log: RaftLog,
    /// Locked during a membership change.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Describes the loss if a majority of the replicas is permanently lost. Cleared once there is a leader again.
    pub(crate) lost_majority: Mutex<Option<String>>,
    follower_lags: Mutex<Lags>,
    /// When the current joint configuration began; `None` if there is a single set of voters.
    pub(crate) changing_since: Mutex<Option<Instant>>,
    /// The last leader whose log was found to lack entries that are committed here.
    divergence: Mutex<Option<Divergence>>,
    pub(crate) proposals: Arc<ProposeQueue>,
    pub(crate) cell: Arc<MachineCell>,
    pub(crate) history: Arc<ReplicaHistory>,
    pub(crate) stamps: Arc<Stamps>,
    heartbeat_interval: Duration,
    leadership: watch::Receiver<Leadership>,
    reads: Arc<Reads>,
    pub(crate) stopping: CancellationToken,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    pub(crate) election_clock: ElectionClock,
    pub(crate) lag_tracker: Mutex<LagTracker>,
    pub(crate) stalls: Mutex<Stalls>,
    /// Set while a follower takes no more log entries, because it has too many left to apply.
    pub(crate) is_backlogged: AtomicBool,
    /// The last snapshot for which the disk had no room, and when it was refused.
    pub(crate) refused_snapshot: Mutex<Option<(RefusedSnapshot, Instant)>>,
    /// The last commit index that a leader has reported.
    leader_committed: AtomicU64,
    /// Before this time, the replica votes only for the targets of leadership transfers.
    votes_from: Instant,
}

/// No task outlives its owner, even if that was never shut down.
impl Drop for Replica {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
}

impl Replica {
    pub(crate) async fn start(
        shard: ShardId,
        id: ReplicaId,
        context: ReplicaContext,
    ) -> Result<Arc<Self>, ReplicaError> {
        let started = Instant::now();
        let shard_log = context.log.shard(shard);
        if mutants::is_on(Mutant::ForgetVote) {
            mutant_faults::forget_vote(&shard_log);
        }
        let log = shard_log.clone();
        let snapshots = context.snapshots.clone();
        let checked = offload(move || check_history(&log, &snapshots)).await;
        checked.map_err(|error| ReplicaError::Failed(error.to_string()))??;
        if id.number() == 0 {
            legacy_promise::check(&context.log, shard)?;
        }
        let network = context.network.for_replica(shard, id)?;
        let Engine { raft, cell, history, stopping } = Engine::start(&context, &network).await?;
        let stamps = Stamps::new(id.node(), raft.clone(), Arc::clone(&context.clocks), Arc::clone(&cell));
        let reads = Reads::new(raft.clone(), Arc::clone(&cell), network.clone(), context.timing);
        let (leadership, leadership_receiver) = watch::channel(Leadership::default());
        let replica = Arc::new(Self {
            shard,
            id,
            raft,
            network,
            log: context.log.clone(),
            changing: tokio::sync::Mutex::default(),
            lost_majority: Mutex::default(),
            follower_lags: Mutex::default(),
            changing_since: Mutex::default(),
            divergence: Mutex::default(),
            proposals: Arc::new(ProposeQueue::new(Arc::clone(&context.load))),
            cell,
            history,
            stamps: Arc::new(stamps),
            heartbeat_interval: Duration::from_millis(context.timing.heartbeat_ms),
            leadership: leadership_receiver,
            reads: Arc::new(reads),
            stopping,
            tasks: Mutex::default(),
            election_clock: ElectionClock::default(),
            lag_tracker: Mutex::default(),
            stalls: Mutex::default(),
            is_backlogged: AtomicBool::new(false),
            refused_snapshot: Mutex::default(),
            leader_committed: AtomicU64::new(0),
            votes_from: started + context.timing.vote_pause().unwrap_or_default(),
        });
        replica.start_tasks(context, shard_log, leadership);
        Ok(replica)
    }

    fn start_tasks(
        self: &Arc<Self>,
        context: ReplicaContext,
        shard_log: ShardLog,
        leadership: watch::Sender<Leadership>,
    ) {
        let shard = self.shard;
        let raft = &self.raft;
        let stopping = || self.stopping.clone();
        let scripts = context.observers.effects.script_runner();
        let leadership = LeadershipTask {
            shard,
            raft: raft.clone(),
            cell: Arc::clone(&self.cell),
            observers: context.observers,
            leadership,
            on_fatal: context.on_fatal,
            stopping: stopping(),
        };
        let proposer = Proposer {
            shard,
            raft: raft.clone(),
            queue: Arc::clone(&self.proposals),
            stamps: Arc::clone(&self.stamps),
            leadership: self.leadership.clone(),
            heartbeats: context.ticker.heartbeats(),
            preflight: Preflight::new(
                Arc::clone(&self.history),
                Arc::clone(&self.cell),
                Arc::clone(&self.proposals),
                scripts,
            ),
            plan: Plan::new(context.timing.election_max() * 2),
            stopping: stopping(),
        };
        let scheduler = SnapshotScheduler {
            shard,
            raft: raft.clone(),
            log: context.log,
            shard_log,
            history: Arc::clone(&self.history),
            transfers: Arc::clone(&self.network.snapshot_transfers),
            log_bytes: context.snapshot_log_bytes,
            node: context.node,
            stopping: stopping(),
        };
        let replica = Arc::downgrade(self);
        let has_caught_up = move || replica.upgrade().is_some_and(|replica| !replica.is_behind());
        self.tasks.lock().extend([
            spawn(Maintenance::new(Arc::clone(&self.history), Box::new(has_caught_up)).run(context.ticker)),
            spawn(leadership.run()),
            spawn(proposer.run()),
            spawn(propose::amendments(raft.clone(), Arc::clone(&self.history))),
            spawn(Arc::clone(&self.reads).run(stopping())),
            spawn(scheduler.run(context.ticker)),
        ]);
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    pub fn id(&self) -> ReplicaId {
        self.id
    }

    /// Queues a part for the next batch. Never waits. The order of calls is the order in the log.
    ///
    /// The answer arrives once a quorum has the part on disk and the machine has applied it, or once it is certain or likely that
    /// this will not happen, see [`ProposeError`].
    pub fn submit(&self, part: EncodedPart) -> oneshot::Receiver<Result<PartOutcome, ProposeError>> {
        let mut leadership = *self.leadership.borrow();
        // It would hold the part until its quorum returns, when the client may long have left.
        if self.election_clock.is_cut_off() && !self.has_quorum_contact() {
            leadership = Leadership { leader: None, is_local_leader: false, ..leadership };
        }
        self.proposals.submit(part, leadership)
    }

    /// The parts that were submitted and have no outcome yet, or none if they have more commands or bytes than this.
    pub fn unanswered_parts(&self, commands_max: u32, bytes_max: usize) -> Vec<EncodedPart> {
        self.proposals.unanswered(commands_max, bytes_max)
    }

    /// Whether it runs scripts, or applies the writes of a long one. Both end by themselves.
    pub fn is_busy_with_scripts(&self) -> bool {
        self.proposals.running_scripts.lock().is_some() || self.history.is_advancing()
    }

    /// The switch of the scripts that run now, if they have run for long enough to be killed.
    pub fn killable_script(&self) -> Option<Arc<KillSwitch>> {
        let running = self.proposals.running_scripts.lock();
        let long = running.as_ref().filter(|run| run.since.elapsed() >= KILLABLE_AFTER);
        long.map(|run| Arc::clone(&run.kill_switch))
    }

    /// Announces that so many commands are about to be submitted, and should share a log entry with the parts that wait.
    pub fn announce_commands(&self, commands: usize) {
        self.proposals.announce(commands);
    }

    /// Reads the machine as it is now. For a linearizable read, call [`Self::read_barrier`] first.
    ///
    /// # Panics
    /// Panics unless the shard's machine is of this type.
    pub fn with_machine<M: StateMachine, T>(&self, read: impl FnOnce(&M) -> T) -> T {
        self.cell.read(|machine| read(downcast(machine)))
    }

    /// Returns [`MachineCell::load_epoch`].
    pub fn load_epoch(&self) -> Option<u64> {
        self.cell.load_epoch()
    }

    /// The shard's time, for queries after a [`Self::read_barrier`].
    pub fn stamp(&self) -> Stamp {
        self.stamps.next()
    }

    /// The shard's time, for reports and timers.
    pub fn now(&self) -> UnixMillis {
        self.stamps.approximate()
    }

    /// How far the shard's time is ahead of its replicas' clocks.
    pub fn time_ahead_ms(&self) -> u64 {
        self.stamps.read().ahead_ms
    }

    /// Returns the longest time that a batch took from its proposal to its outcome since the last call, or zero if there was
    /// none.
    pub fn take_longest_commit(&self) -> Duration {
        self.proposals.take_longest_commit()
    }

    /// Returns the time spent on applying log entries and running scripts since the last call.
    pub fn take_busy_time(&self) -> Duration {
        let applying = Duration::from_micros(self.cell.busy_us.swap(0, Ordering::Relaxed));
        applying + std::mem::take(&mut *self.proposals.script_time.lock())
    }

    /// How often keys were changed or removed since the last snapshot was begun.
    pub fn changes_since_snapshot(&self) -> u64 {
        self.cell.changes_since_snapshot()
    }

    /// Whether a majority has responded to this leader recently.
    pub(crate) fn has_quorum_contact(&self) -> bool {
        self.had_quorum_within(QUORUM_CONTACT_TIMEOUT)
    }

    /// Whether a majority has answered the last heartbeat that it has had the time for.
    pub fn has_answered_heartbeat(&self) -> bool {
        self.had_quorum_within(self.heartbeat_interval * 3 / 2)
    }

    fn had_quorum_within(&self, period: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().all(|voter| voter == self.id);
        let answered = metrics.last_quorum_acked.map(|answered| answered.elapsed());
        is_alone || answered.is_some_and(|ago| ago < period)
    }

    /// Subscribes to the shard's leadership.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Records the last committed log entry that a leader has reported.
    pub(crate) fn observe_committed(&self, committed: Option<LogId>) {
        self.leader_committed.fetch_max(committed.map_or(0, |id| id.index), Ordering::Relaxed);
    }

    /// The last log index that this replica knows of: the end of its own log if it leads, otherwise what is committed.
    fn known_end(&self) -> u64 {
        if self.is_leader() {
            self.raft.metrics().borrow_watched().last_log_index.unwrap_or_default()
        } else {
            self.leader_committed.load(Ordering::Relaxed)
        }
    }

    /// Records where the log ends. Must be called every [`crate::replica::membership::lag_tracker::LAG_SAMPLE_INTERVAL`].
    pub(crate) fn sample_log_end(&self) {
        self.cell.checkpoints.release_unwanted();
        if self.is_leader() {
            // If it loses its leadership, it may not hear from the next leader at once.
            let committed = self.raft.metrics().borrow_watched().local_committed;
            self.observe_committed(committed);
        }
        let end = self.known_end();
        if end > 0 {
            self.lag_tracker.lock().sample(end, self.is_leader());
        }
    }

    /// Whether this replica has not applied everything that was committed two seconds ago. Also true if it has not heard from a
    /// leader yet, and so cannot know.
    pub(crate) fn lags(&self, applied: Option<LogIndex>) -> bool {
        let applied = applied.map_or(0, LogIndex::get);
        let end = self.known_end();
        !self.is_leader() && (end == 0 || self.lag_tracker.lock().is_lagging(applied, end))
    }

    fn is_behind(&self) -> bool {
        let applied = self.cell.applied_next().borrow().checked_sub(1);
        self.lags(applied.map(LogIndex::new))
    }

    /// Like [`Self::lags`], but false until it has heard from a leader.
    pub(crate) fn is_known_to_lag(&self) -> bool {
        self.leader_committed.load(Ordering::Relaxed) > 0 && self.is_behind()
    }

    /// Bootstraps the shard with these members, unless it exists. All initial members may do so, with the same list.
    pub(crate) async fn initialize(&self, members: impl IntoIterator<Item = ReplicaId>) {
        match self.raft.is_initialized().await {
            Ok(false) => {}
            Ok(true) | Err(_) => return,
        }
        let members: BTreeMap<ReplicaId, EmptyNode> =
            members.into_iter().map(|member| (member, EmptyNode::new())).collect();
        match self.raft.initialize(members).await {
            // This is refused if another initial member was faster.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => tracing::error!(shard = %self.shard, %error, "cannot bootstrap the shard"),
        }
    }

    /// Returns once the replica may vote for candidates that are not the target of a leadership transfer, see
    /// `Timing::read_lease`.
    pub(crate) async fn may_vote(&self) {
        tokio::time::sleep_until(self.votes_from).await;
    }

    /// Keeps the replica from campaigning when its election timeout expires. It still votes, and accepts a leadership transfer.
    pub(crate) fn suspend_elections(&self, reason: Suspension) {
        let mut suspensions = self.election_clock.suspensions.lock();
        if suspensions.insert(reason) {
            self.raft.runtime_config().elect(false);
        }
    }

    /// Lets the replica campaign again, unless its elections are also suspended for another reason.
    pub(crate) fn resume_elections(&self, reason: Suspension) {
        let mut suspensions = self.election_clock.suspensions.lock();
        if suspensions.remove(&reason) && suspensions.is_empty() {
            self.raft.runtime_config().elect(true);
        }
    }

    /// Stops the tasks and the engine. Pending proposals are answered now.
    pub(crate) async fn stop(&self) {
        self.stopping.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(shard = %self.shard, %error, "replica task panicked");
            }
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(shard = %self.shard, %error, "the Raft engine panicked");
        }
        // The engine does not wait for its worker, which would read a log that the caller is about to remove.
        let _ = timeout(APPLIER_STOP_TIMEOUT, self.cell.applier_dropped.cancelled()).await;
        self.history.stop().await;
    }

    /// Pauses proposals for at most `limit`, and returns once the machine shows those that were in flight.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn pause_writes(&self, limit: Duration) -> Result<(WritePause, AppliedCount), ReadError> {
        let pause = self.pause(limit);
        self.drain(&pause).await?;
        Ok((pause, self.applied_count()))
    }

    /// The first half of [`Self::pause_writes`].
    pub fn pause(&self, limit: Duration) -> WritePause {
        let until = Instant::now() + limit;
        self.proposals.state.lock().pauses.push(until);
        WritePause { queue: Arc::clone(&self.proposals), until }
    }

    /// Returns once the machine shows the proposals that were in flight, or the pause has ended.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn drain(&self, pause: &WritePause) -> Result<(), ReadError> {
        let queue = &self.proposals;
        while (queue.load().1 > 0 || queue.is_expiring.load(Ordering::Acquire)) && pause.holds() {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.read_barrier().await
    }

    /// Whether the machine has applied nothing since. If true, no later log entry was committed before the call.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn is_unchanged_since(&self, applied: AppliedCount) -> Result<bool, ReadError> {
        self.read_barrier().await?;
        Ok(self.applied_count() == applied)
    }

    fn applied_count(&self) -> AppliedCount {
        AppliedCount(*self.cell.applied_next().borrow())
    }
}

/// How a replica's callers begin a read.
impl Replica {
    /// Returns once the machine shows everything that was acknowledged before the call.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.read_barrier_with(Vec::new()).await
    }

    /// Like [`Self::read_barrier`], for a read that began before these votes were taken. If they are enough, no message is sent.
    pub async fn read_barrier_with(&self, votes: Vec<FollowerVote>) -> Result<(), ReadError> {
        let leadership = *self.leadership.borrow();
        self.reads.barrier(leadership, self.saved_vote(), votes).await?;
        // Keys that expired while the shard was down must not be seen.
        while self.shard != ShardId::METADATA && !self.stamps.is_settled() {
            if !self.is_leader() || !self.has_quorum_contact() || self.stopping.is_cancelled() {
                return Err(ReadError::NotLeader { leader: None });
            }
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Numbers the reads in the order in which they begin on this node.
    pub fn begin_read(&self) -> u64 {
        self.reads.last_begun.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Records that a read has passed its barrier, with votes that were all taken after it got its number.
    pub fn note_confirmed_read(&self, number: u64) {
        self.reads.last_confirmed.fetch_max(number, Ordering::SeqCst);
    }

    /// Whether the machine is known to show everything that was acknowledged before this read began.
    pub fn has_confirmed_read(&self, number: u64) -> bool {
        self.reads.last_confirmed.load(Ordering::SeqCst) >= number
    }

    /// The index after that of the last applied log entry.
    pub fn applied_next(&self) -> u64 {
        *self.cell.applied_next.borrow()
    }

    pub fn has_applied_whole_log(&self) -> bool {
        self.reads.has_applied_whole_log()
    }

    pub fn uses_lease_reads(&self) -> bool {
        self.reads.uses_leases()
    }

    /// The nodes whose [`Self::saved_vote`] would complete these votes. Empty if no more are needed, or none would help.
    pub fn missing_votes(&self, votes: &[FollowerVote]) -> Vec<NodeId> {
        if self.leadership.borrow().is_local_leader { self.reads.missing_votes(votes) } else { Vec::new() }
    }

    /// Returns the vote that is saved in the log. `None` if the replica would not accept a heartbeat from that leader either.
    pub fn saved_vote(&self) -> Option<FollowerVote> {
        let voted = self.log.shard(self.shard).vote().ok()??.leader;
        // Checked after the log was read, which may belong to a successor by now.
        let is_valid = !self.stopping.is_cancelled()
            && self.network.check_watermark(None).is_ok()
            && self.check_leader(voted).is_ok();
        is_valid.then_some(FollowerVote { replica: self.id, term: voted.term, leader: voted.replica })
    }
}

/// The part of a replica's API that is about the entries in its history files.
impl Replica {
    /// The machine's cold blobs. Under its lock, only those that are cached may be used.
    pub fn blobs(&self) -> &dyn Blobs {
        &*self.history
    }

    pub fn lost_entries(&self) -> LostEntries {
        match self.history.lost_entries() {
            // An earlier leader may have named the entries to a client already.
            LostEntries::None if self.history.files.is_suspect() => LostEntries::Unlocated,
            known => known,
        }
    }

    /// Like [`Self::with_machine`], for a caller that keeps a clone of the machine or of a stream.
    ///
    /// # Panics
    /// Panics unless the shard's machine is of this type.
    pub fn with_pinned<M: StateMachine, T>(&self, read: impl FnOnce(&M) -> T) -> (T, PinnedBlobs) {
        self.history.pinned(|machine| read(downcast(machine)))
    }

    /// Clones the machine for a holder that keeps it beyond one request, and that drops it once it is revoked.
    ///
    /// # Panics
    /// Panics unless the shard's machine is of this type.
    pub fn hold_clone<M: StateMachine + Clone>(&self, holder: Holder) -> (M, PinnedBlobs, HeldClone) {
        self.history.hold_clone(holder, |machine| downcast::<M>(machine).clone())
    }

    /// Takes over the files of a provisional stream from the sender's replica on this node. Returns true once a restart would find
    /// them, and false if that cannot be done. It may wait indefinitely for either replica.
    pub async fn link_provisional(&self, sender: ShardId, attempt: u64) -> bool {
        self.history.link_provisional(sender, attempt).await
    }
}

/// Takes a snapshot on request.
impl Replica {
    /// Takes a snapshot that covers everything that the machine has applied by now, unless the latest one does so already.
    pub(crate) async fn save(&self, timeout: Duration) -> Result<(), ReplicaError> {
        let covered = || {
            let metrics = self.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied.map(|id| id.index), metrics.snapshot.map(|id| id.index))
        };
        let (wanted, _) = covered();
        let failed = |what: String| ReplicaError::Failed(format!("shard {}: {what}", self.shard));
        let saving = async {
            let mut requested_at = None;
            loop {
                let (_, snapshot) = covered();
                if snapshot >= wanted {
                    return Ok(());
                }
                if self.stopping.is_cancelled() {
                    return Err(failed("its replica has stopped".to_owned()));
                }
                // The engine ignores requests while it builds a snapshot, and that one may be too old. So it is asked again once
                // another snapshot is finished.
                if requested_at != Some(snapshot) {
                    requested_at = Some(snapshot);
                    self.raft.trigger().snapshot().await.map_err(|fatal| failed(fatal.to_string()))?;
                }
                tokio::time::sleep(SAVE_POLL_INTERVAL).await;
            }
        };
        let in_time = tokio::time::timeout(timeout, saving).await;
        in_time.unwrap_or_else(|_| Err(failed("timed out waiting for the snapshot".to_owned())))
    }
}

/// Counts the followers that have everything that is committed, for WAIT.
impl Replica {
    /// How many voters besides this leader have stored all that it has applied. Waits until they are as many as `wanted`, or
    /// until no other one is following.
    pub async fn wait_for_followers(&self, wanted: u64, up: &BTreeSet<NodeId>, deadline: Instant) -> u64 {
        let index = self.cell.applied_next.borrow().saturating_sub(1);
        let mut metrics = self.raft.metrics();
        loop {
            let (count, expected_until) = self.followers_with(index, up);
            let until =
                expected_until.map(|until| until.min(deadline)).filter(|until| Instant::now() < *until);
            let Some(until) = until.filter(|_| count < wanted) else { return count };
            if matches!(timeout_at(until, metrics.changed()).await, Ok(Err(_))) {
                return count;
            }
        }
    }

    /// Counts the voters that have stored this index, and returns until when one of the others counts as following.
    fn followers_with(&self, index: u64, up: &BTreeSet<NodeId>) -> (u64, Option<Instant>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut lags = self.follower_lags.lock();
        let matched = |voter: &ReplicaId| metrics.replication.as_ref()?.get(voter)?.map(|id| id.index);
        lags.retain(|voter, (missing, _)| matched(voter) < Some(*missing));
        let mut count = 0;
        let mut expected_until = None;
        for voter in metrics.membership_config.membership().voter_ids().filter(|voter| *voter != self.id) {
            if matched(&voter) >= Some(index) {
                count += 1;
            } else if up.contains(&voter.node()) {
                let (_, since) = lags.entry(voter).or_insert_with(|| (index, Instant::now()));
                expected_until = expected_until.max(Some(*since + LAG_MAX));
            }
        }
        (count, expected_until)
    }
}

impl Replica {
    /// Returns an error if a majority of the shard's replicas is permanently lost.
    pub(crate) fn loss(&self) -> Option<ReplicaError> {
        self.lost_majority.lock().clone().map(ReplicaError::MajorityLost)
    }

    /// How long the batches that this replica proposed took until they were applied.
    pub fn commit_times(&self) -> SyncTimes {
        *self.proposals.commit_times.lock()
    }

    /// What its history files, its snapshot and its log take. A new replica receives about as much.
    pub fn disk_bytes(&self) -> u64 {
        self.history.files.usage().1 + self.history.snapshot().bytes + self.log.bytes_of(self.shard)
    }

    /// The latest durable vote.
    pub(crate) fn vote(&self) -> crate::type_config::Vote {
        self.raft.metrics().borrow_watched().vote
    }

    /// What the replica has to do next, if anything, and the index after that of the last applied log entry.
    pub(crate) fn next_work(&self) -> (Option<Work>, u64) {
        let applied_next = *self.cell.applied_next.borrow();
        let (committed, last) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.local_committed.map(|id| id.index), metrics.last_log_index)
        };
        let work = match () {
            () if self.history.is_advancing() => None,
            () if self.cell.awaits_write_out.load(Ordering::Relaxed) => Some(Work::WriteOut),
            () if committed >= Some(applied_next) => Some(Work::Apply),
            () if !self.is_leader() => None,
            () if last >= Some(applied_next) => Some(Work::Commit),
            () => self.proposals.has_work().then_some(Work::Propose),
        };
        (work, applied_next)
    }

    /// The node of the voter that has the least of this leader's log, if it lacks any.
    pub(crate) fn slowest_voter(&self) -> Option<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = |voter| Some((metrics.replication.as_ref()?.get(&voter)?.map(|id| id.index), voter));
        let others = metrics.membership_config.membership().voter_ids().filter(|voter| *voter != self.id);
        let (matched, voter) = others.filter_map(matched).min()?;
        (matched < metrics.last_log_index).then(|| voter.node())
    }

    /// The size of the log entries that are not applied yet. It walks them.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        let applied = self.cell.applied_next.borrow().checked_sub(1).map(LogIndex::new);
        self.log.shard(self.shard).bytes_after(applied).ok().flatten().unwrap_or_default()
    }

    pub fn status(&self) -> ReplicaStatus {
        let (mut status, followers) = self.engine_status();
        status.lags = self.lags(status.applied);
        status.stall = self.stalls.lock().report.clone();
        let follower = |(id, matched): (ReplicaId, Option<LogIndex>)| FollowerStatus {
            node: id.node(),
            matched,
            missing_bytes: self.missing_bytes(id, matched),
        };
        status.followers = followers.into_values().map(follower).collect();
        status
    }

    /// Counts the missing log entries, and a snapshot if the follower needs one first.
    fn missing_bytes(&self, follower: ReplicaId, matched: Option<LogIndex>) -> u64 {
        let entries = self.log.shard(self.shard).bytes_after(matched).ok().flatten();
        entries.unwrap_or_else(|| {
            self.network.snapshot_transfers.bytes_left(follower) + self.log.bytes_of(self.shard)
        })
    }

    /// Returns the status without `lags`, `stall` and `followers`, and how much of this leader's log each follower has.
    fn engine_status(&self) -> (ReplicaStatus, BTreeMap<NodeId, (ReplicaId, Option<LogIndex>)>) {
        let log_bytes = self.log.bytes_of(self.shard);
        let (waiting_bytes, batches_in_flight) = self.proposals.load();
        let keys = self.cell.read(StateMachine::key_count);
        let attach = self.history.snapshot().attach;
        let diverged = self.divergence().map(|divergence| divergence.error());
        let obstacle = diverged
            .or_else(|| self.loss())
            .or_else(|| self.stuck_change())
            .or_else(|| self.history.failure().map(crate::error::ReplicaError::HistoryDamaged));
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<crate::type_config::LogId>| id.map(|id| LogIndex::new(id.index));
        let membership = metrics.membership_config.membership();
        let others = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
        let mut followers = BTreeMap::new();
        for (id, matched) in others {
            // If a node has a learner, that is its latest replica. The node's voter is gone, or will be soon.
            if membership.non_write_voter_ids().any(|learner| learner == *id)
                || !followers.contains_key(&id.node())
            {
                followers.insert(id.node(), (*id, index(*matched)));
            }
        }
        let status = ReplicaStatus {
            shard: self.shard,
            id: self.id,
            role: match metrics.state {
                ServerState::Leader if self.election_clock.is_cut_off() => RaftRole::Candidate,
                ServerState::Leader => RaftRole::Leader,
                ServerState::Follower => RaftRole::Follower,
                ServerState::Candidate => RaftRole::Candidate,
                ServerState::Learner => RaftRole::Learner,
                ServerState::Shutdown => RaftRole::Stopped,
            },
            term: Term::new(metrics.current_term),
            leader: metrics.current_leader.map(ReplicaId::node),
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            is_membership_committed: membership.get_joint_config().len() == 1
                && metrics.membership_config.log_id() == metrics.committed_membership_config.log_id(),
            last_log: metrics.last_log_index.map(LogIndex::new),
            committed: index(metrics.local_committed),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            purged_attach: metrics.purged.filter(|id| id.index >= attach.index).map_or(0, |_| attach.id),
            log_bytes,
            followers: Vec::new(),
            lags: false,
            waiting_bytes,
            batches_in_flight,
            keys,
            stall: None,
            failure: match &metrics.running_state {
                Ok(()) => obstacle,
                Err(error) => Some(ReplicaError::Failed(error.to_string())),
            },
        };
        (status, followers)
    }
}

impl Replica {
    /// Compares a leader's history with this replica's. Must be called before a stream of entries or a snapshot reaches the engine.
    /// Leaders of earlier releases send an empty history. Returns the index after this log's last entry.
    ///
    /// # Errors
    /// The replica has diverged from this leader.
    pub(crate) async fn compare_history(&self, leader: LeaderId, theirs: &Lineage) -> Result<u64, Status> {
        self.check_leader(leader)?;
        let own = self.network.lineages.summary(self.id, self.log.shard(self.shard)).await?;
        match compare_logs(&own, leader, theirs) {
            Verdict::Pass => {}
            Verdict::Diverged(index) => return Err(self.diverge(leader, index)),
            Verdict::Truncate(index) => {
                let shard = self.shard;
                match self.save_entries(LogIndex::new(index), DropReason::Unconfirmed).await {
                    Ok(None) => {}
                    Ok(Some(file)) => {
                        tracing::info!(target: "rivermark_raft::replica::divergence", %shard, file = %file.display(),
                        "the new leader replaces log entries that were not known to be committed; saved a copy")
                    }
                    Err(error) => {
                        tracing::warn!(target: "rivermark_raft::replica::divergence", %shard, %error,
                        "cannot save the uncommitted log entries that the new leader replaces")
                    }
                }
            }
        }
        Ok(own.history.end())
    }

    /// Compares the entries of a request with those that have the same ids here. A history does not cover entries that the
    /// leader wrote after it opened the stream. Blocks.
    ///
    /// # Errors
    /// The replica has diverged from this leader.
    pub(crate) fn compare_entries(&self, request: &AppendRequest) -> Result<(), Status> {
        let log = self.log.shard(self.shard);
        let leader = leader_to_log(request.vote.leader_id);
        let differs = |entry: &&Entry| {
            let id = rivermark_raft_log::LogId { leader, index: LogIndex::new(entry.log_id.index) };
            entry.log_id.leader_id == request.vote.leader_id
                && log
                    .checksum_of(id)
                    .is_some_and(|own| own != EncodedPayload::from(Codec::encode(entry)).checksum())
        };
        request
            .entries
            .iter()
            .find(differs)
            .map_or(Ok(()), |entry| Err(self.diverge(leader, entry.log_id.index)))
    }

    /// Checks that the replica may follow this leader.
    ///
    /// # Errors
    /// The replica has diverged from this leader, which must not count it.
    pub(crate) fn check_leader(&self, leader: LeaderId) -> Result<(), Status> {
        match self.divergence() {
            Some(divergence) if divergence.leader == leader => Err(self.refusal(&divergence)),
            _ => Ok(()),
        }
    }

    /// Returns how the replica has diverged, if it has. A divergence ends when the replica accepts a later leader. If that one has
    /// the other history too, it is found again. A failed campaign does not end it, because the leader stays and has to rebuild the
    /// replica.
    pub(crate) fn divergence(&self) -> Option<Divergence> {
        let divergence = self.divergence.lock().clone()?;
        let vote = self.log.shard(self.shard).vote().ok()?;
        vote.is_none_or(|vote| !vote.committed || vote.leader <= divergence.leader).then_some(divergence)
    }

    pub(crate) fn note_divergence_obstacle(&self, obstacle: String) {
        if let Some(divergence) = &mut *self.divergence.lock()
            && divergence.obstacle.as_ref() != Some(&obstacle)
        {
            tracing::warn!(target: "rivermark_raft::replica::divergence", shard = %self.shard, obstacle, "cannot rebuild the diverged replica");
            divergence.obstacle = Some(obstacle);
        }
    }

    fn diverge(&self, leader: LeaderId, index: u64) -> Status {
        let divergence = Divergence { leader, index: LogIndex::new(index), obstacle: None };
        let error = divergence.error();
        let refusal = self.refusal(&divergence);
        tracing::error!(target: "rivermark_raft::replica::divergence", shard = %self.shard, advice = error.advice(), "the replica has {error}");
        *self.divergence.lock() = Some(divergence);
        refusal
    }

    fn refusal(&self, divergence: &Divergence) -> Status {
        Status::failed_precondition(format!(
            "replica {} of shard {} has {}",
            self.id,
            self.shard,
            divergence.error()
        ))
    }

    pub(crate) async fn save_entries(
        &self,
        first: LogIndex,
        reason: DropReason,
    ) -> io::Result<Option<PathBuf>> {
        save_entries(self.log.shard(self.shard), Arc::clone(&self.network.lineages), first, reason).await
    }
}

impl Replica {
    /// Returns the latest members, committed or not, and the log entry that names them.
    pub(crate) fn members(&self) -> (Members, Option<LogId>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let latest = &metrics.membership_config;
        (Members::of(latest.membership()), *latest.log_id())
    }

    /// Adds a replica as a learner, which replaces any other learner of its node. If it is to replace the node's current
    /// replica, that replica's votes and acknowledgements are still intact. Once this has returned, it may be removed
    /// within a second.
    ///
    /// # Errors
    /// Also fails if too few other voters would be left.
    pub(crate) async fn admit(
        &self,
        successor: ReplicaId,
        replaces_replica: bool,
    ) -> Result<(), MembershipError> {
        let _guard = self.changing.lock().await;
        let (members, at) = self.members();
        if replaces_replica {
            self.check_removal(successor.node()).await?;
        }
        if !self.is_leader() {
            return Err(MembershipError::NotLeader { leader: self.leadership().borrow().leader });
        }
        if members.contains(successor) {
            return Ok(());
        }
        if members.voters.len() != 1 {
            return Err(MembershipError::InProgress);
        }
        let former = members.learners.into_iter().filter(|learner| learner.node() == successor.node());
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::RemoveNodes(former.collect()),
            ChangeMembers::AddNodes(BTreeMap::from([(successor, EmptyNode::new())])),
        ]);
        self.change(change, at).await?;
        tracing::info!(target: "rivermark_raft::replica::membership", shard = %self.shard, %successor, "added a learner to the shard");
        if replaces_replica { self.check_removal(successor.node()).await } else { Ok(()) }
    }

    /// Removes a learner, unless it has been removed or promoted meanwhile.
    pub(crate) async fn remove_learner(&self, learner: ReplicaId) -> Result<(), MembershipError> {
        let _guard = self.changing.lock().await;
        let (members, at) = self.members();
        if !self.is_leader() {
            return Err(MembershipError::NotLeader { leader: self.leadership().borrow().leader });
        }
        if members.voters.len() != 1 {
            return Err(MembershipError::InProgress);
        }
        if members.learners.contains(&learner) {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([learner])), at).await?;
            tracing::info!(target: "rivermark_raft::replica::membership", shard = %self.shard, %learner, "removed an abandoned learner");
        }
        Ok(())
    }

    /// Checks that enough other voters respond now, so that a node may discard its replica.
    async fn check_removal(&self, requester: NodeId) -> Result<(), MembershipError> {
        let responsive = followers(&self.raft, &self.network).await.map_err(quorum_check_error)?;
        let (members, _) = self.members();
        let refused =
            MembershipError::NotReady { node: requester, reason: "too few other replicas can vote now" };
        if can_remove(&members, requester, &responsive) { Ok(()) } else { Err(refused) }
    }

    /// Records when the current membership change began. Must be called periodically.
    pub(crate) fn note_members(&self) {
        let is_changing = self.members().0.voters.len() > 1;
        let mut since = self.changing_since.lock();
        *since = is_changing.then(|| since.unwrap_or_else(Instant::now));
    }

    /// Returns an error that names the nodes that a membership change is waiting for, if it takes too long.
    pub(crate) fn stuck_change(&self) -> Option<ReplicaError> {
        let took = (*self.changing_since.lock())?.elapsed();
        let nodes = |voters: &BTreeSet<ReplicaId>| {
            let nodes: BTreeSet<NodeId> = voters.iter().map(|voter| voter.node()).collect();
            let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
            format!("a majority of nodes {}", nodes.join(", "))
        };
        let sets: Vec<String> = self.members().0.voters.iter().map(nodes).collect();
        let what = format!(
            "a membership change has been in progress for {} s, and needs {}",
            took.as_secs(),
            sets.join(" and ")
        );
        (took > CHANGE_STUCK_AFTER).then_some(ReplicaError::MembershipChangeStuck(what))
    }

    /// Takes one step towards one voter on each of the nodes in `placed` if this replica leads. Returns whether there
    /// may be more to do. `may_replace` gets the number of voters and the nodes of the next ones.
    pub(crate) async fn reconcile_placement(
        &self,
        placed: &[NodeId],
        may_replace: impl FnOnce(usize, BTreeSet<NodeId>) -> bool,
    ) -> bool {
        if !self.is_leader() {
            return false;
        }
        // If this is locked, a replica is being added.
        let Ok(_guard) = self.changing.try_lock() else { return true };
        let placed: BTreeSet<NodeId> = placed.iter().copied().collect();
        let (members, at) = self.members();
        let caught_up =
            members.learners.iter().copied().filter(|learner| self.has_caught_up(*learner)).collect();
        let step = next_step(&members, &placed, &caught_up);
        if let Some(Step::Replace(wanted)) = &step
            && !may_replace(members.voters[0].len(), wanted.iter().map(|voter| voter.node()).collect())
        {
            return true;
        }
        let done = match step.clone() {
            Some(Step::Finish) if mutants::is_on(Mutant::LeaveChangesHalfDone) => return true,
            Some(Step::Finish) => self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), at).await,
            Some(Step::Replace(wanted)) if !wanted.contains(&self.id) => {
                self.replace_voters_without_self(wanted, &members, at).await
            }
            Some(Step::Replace(wanted)) => self.replace_voters(wanted, at).await,
            Some(Step::Remove(spare)) => self.change(ChangeMembers::RemoveNodes(spare), at).await,
            None => return !members.learners.is_empty(),
        };
        match done {
            Ok(()) => {
                tracing::info!(target: "rivermark_raft::replica::membership", shard = %self.shard, ?step, "membership changed")
            }
            Err(MembershipError::NotReady { .. } | MembershipError::InProgress) => {}
            Err(error) => {
                tracing::warn!(target: "rivermark_raft::replica::membership", shard = %self.shard, %error, "cannot change the membership; retrying");
                return false;
            }
        }
        true
    }

    /// Makes a change that removes this leader from the voters. It first transfers its leadership to a voter that
    /// stays, so that the shard does not wait for an election.
    async fn replace_voters_without_self(
        &self,
        wanted: BTreeSet<ReplicaId>,
        members: &Members,
        at: Option<LogId>,
    ) -> Result<(), MembershipError> {
        let votes = |replica: &&ReplicaId| members.voters.iter().any(|voters| voters.contains(replica));
        let staying = wanted
            .iter()
            .filter(votes)
            .find(|replica| self.has_caught_up(**replica) && !self.is_stalled_on(replica.node()));
        match staying {
            Some(replica) => {
                self.transfer_to(*replica).await?;
                // The next leader makes the change.
                Err(MembershipError::InProgress)
            }
            None => {
                let own = std::iter::once(self.id);
                self.replace_voters(wanted.into_iter().chain(own).collect(), at).await
            }
        }
    }

    /// Replaces all voters. Once this change has begun, the shard needs a majority of the new voters for everything, even to undo
    /// it. A replica that has caught up may have lost its disk since. So a majority of them must answer first.
    async fn replace_voters(
        &self,
        wanted: BTreeSet<ReplicaId>,
        at: Option<LogId>,
    ) -> Result<(), MembershipError> {
        let (vote, _) = own_leadership(&self.raft, &self.network).await.map_err(quorum_check_error)?;
        confirm(&self.network, vote, std::slice::from_ref(&wanted)).await.map_err(quorum_check_error)?;
        self.change(ChangeMembers::ReplaceAllVoters(wanted), at).await
    }

    /// Changes the members unless they have changed since the log entry `at`.
    async fn change(&self, change: Change, at: Option<LogId>) -> Result<(), MembershipError> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: at };
        let result = self.raft.change_membership_if(change, false, [unchanged]).await;
        result.map(drop).map_err(membership_error)
    }

    /// Transfers leadership to a node whose voter has caught up and is not stalled. Returns before the new leader is elected.
    /// Watch [`Self::leadership`] to see when that happens.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), MembershipError> {
        let leadership = *self.leadership().borrow();
        if !leadership.is_local_leader {
            return Err(MembershipError::NotLeader { leader: leadership.leader });
        }
        let not_ready = |reason| MembershipError::NotReady { node: to, reason };
        let (members, _) = self.members();
        if members.has_successor_on(to) {
            return Err(not_ready("its replica is being replaced"));
        }
        let voter = self.voter_ids().into_iter().find(|voter| voter.node() == to);
        let voter = voter.ok_or_else(|| not_ready("it is not a voter"))?;
        if self.is_stalled_on(to) {
            return Err(not_ready("it does not apply its log"));
        }
        if !self.has_caught_up(voter) {
            return Err(not_ready("it has not caught up"));
        }
        self.transfer_to(voter).await
    }

    fn is_stalled_on(&self, node: NodeId) -> bool {
        self.stalls.lock().peers.contains(&node)
    }

    async fn transfer_to(&self, voter: ReplicaId) -> Result<(), MembershipError> {
        self.election_clock.note_transfer(self.leadership().borrow().term);
        let triggered = self.raft.trigger().transfer_leader(voter).await;
        triggered.map_err(|error| MembershipError::OutcomeUnknown(error.to_string()))
    }

    /// Whether there is a committed membership, and neither that one nor the latest one includes this replica.
    pub(crate) fn is_removed(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let committed = &metrics.committed_membership_config;
        committed.log_id().is_some()
            && committed.membership().get_node(&self.id).is_none()
            && metrics.membership_config.membership().get_node(&self.id).is_none()
    }

    /// Returns [`crate::Leadership::followed_term`].
    pub(crate) fn followed_term(&self) -> Term {
        let last = self.raft.data_metrics().borrow_watched().last_log;
        self.leadership().borrow().followed_term(Term::new(last.map_or(0, |id| id.leader_id.term)))
    }

    pub fn is_leader(&self) -> bool {
        self.leadership().borrow().is_local_leader
    }

    pub(crate) fn voter_ids(&self) -> BTreeSet<ReplicaId> {
        self.members().0.voters.into_iter().flatten().collect()
    }

    /// Returns the nodes whose replicas can vote.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.voter_ids().into_iter().map(ReplicaId::node).collect()
    }

    /// Returns the nodes whose replicas follow without a vote.
    pub fn learners(&self) -> BTreeSet<NodeId> {
        self.members().0.learners.into_iter().map(ReplicaId::node).collect()
    }

    /// Whether a replica has nearly all of this leader's log, so that it causes no long stall if it becomes a voter or
    /// the leader. Always true for the leader itself.
    fn has_caught_up(&self, replica: ReplicaId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.id == replica {
            return true;
        }
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&replica).copied().flatten());
        let end = metrics.last_log_index.unwrap_or_default();
        matched.is_some_and(|matched| self.lag_tracker.lock().is_caught_up(matched.index, end))
    }
}

/// For each follower that was seen to be behind: the index that it had not reached, and when that was.
pub(crate) type Lags = BTreeMap<ReplicaId, (u64, Instant)>;

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

type Change = ChangeMembers<ReplicaId, EmptyNode>;

fn quorum_check_error(error: ReadError) -> MembershipError {
    match error {
        ReadError::NotLeader { leader } => MembershipError::NotLeader { leader },
        error => MembershipError::OutcomeUnknown(error.to_string()),
    }
}

fn membership_error(error: WriteError) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MembershipError::NotLeader { leader: forward.leader_id.map(ReplicaId::node) }
        }
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            )
            | ClientWriteError::PreconditionFailed(_),
        ) => MembershipError::InProgress,
        error => MembershipError::OutcomeUnknown(error.to_string()),
    }
}

fn downcast<M: StateMachine>(machine: &dyn Any) -> &M {
    machine.downcast_ref().expect("the shard has a machine of this type")
}
