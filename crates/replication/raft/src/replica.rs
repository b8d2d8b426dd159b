//! One shard's replica on this node: the consensus engine, the machine, and the tasks between them.
//!
//! A replica starts from the state on its node's disk, and never starts over where data is present. Its tasks stop with
//! it.

pub(crate) mod apply;
pub(crate) mod checkpoints;
pub(crate) mod commit_coalescer;
pub(crate) mod confirm;
pub(crate) mod convert;
pub(crate) mod data;
pub(crate) mod divergence;
pub(crate) mod election_clock;
pub(crate) mod engine;
pub(crate) mod history;
pub(crate) mod leadership;
pub(crate) mod leadership_task;
pub(crate) mod legacy_promise;
pub(crate) mod machine_cell;
pub(crate) mod membership;
pub(crate) mod mutant_faults;
pub(crate) mod network;
pub(crate) mod peer_client;
pub(crate) mod propose;
pub(crate) mod read;
pub(crate) mod snapshot;
pub(crate) mod stamps;
pub(crate) mod status;
#[cfg(test)]
mod tests;
pub(crate) mod watermarks;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::impls::EmptyNode;
use parking_lot::Mutex;
use rivermark_commands::{PartOutcome, StateMachine};
use rivermark_raft_log::{RaftLog, ShardLog};
use rivermark_types::{LogIndex, ReplicaId, ShardId, Stamp, UnixMillis};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::error::{ProposeError, ReplicaError};
use crate::mutants::{self, Mutant};
use crate::offload::offload;
use crate::replica::apply::Raft;
use crate::replica::data::check_history;
use crate::replica::divergence::history::Divergence;
use crate::replica::election_clock::ElectionClock;
use crate::replica::engine::{Engine, ReplicaContext};
use crate::replica::history::ReplicaHistory;
use crate::replica::history::maintenance::Maintenance;
use crate::replica::leadership::Leadership;
use crate::replica::leadership_task::LeadershipTask;
use crate::replica::machine_cell::MachineCell;
use crate::replica::membership::lag_tracker::LagTracker;
use crate::replica::network::ReplicaNetwork;
use crate::replica::propose::plan::Plan;
use crate::replica::propose::preflight::Preflight;
use crate::replica::propose::queue::{EncodedPart, ProposeQueue};
use crate::replica::propose::run::Proposer;
use crate::replica::read::Reads;
use crate::replica::snapshot::scheduler::SnapshotScheduler;
use crate::replica::stamps::Stamps;
use crate::replica::status::stall::Stalls;
use crate::runtime::spawn;
use crate::type_config::LogId;

/// A long backlog of log entries must not hold up a shutdown.
const APPLIER_STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// If a leader has not heard from a majority for longer than this, another leader may have been elected.
const QUORUM_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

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
    follower_lags: Mutex<status::followers::Lags>,
    /// When the current joint configuration began; `None` if there is a single set of voters.
    pub(crate) changing_since: Mutex<Option<Instant>>,
    /// The last leader whose log was found to lack entries that are committed here.
    divergence: Mutex<Option<Divergence>>,
    pub(crate) proposals: Arc<ProposeQueue>,
    pub(crate) cell: Arc<MachineCell>,
    pub(crate) history: Arc<ReplicaHistory>,
    pub(crate) stamps: Arc<Stamps>,
    leadership: watch::Receiver<Leadership>,
    reads: Arc<Reads>,
    pub(crate) stopping: CancellationToken,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    pub(crate) election_clock: ElectionClock,
    pub(crate) lag_tracker: Mutex<LagTracker>,
    pub(crate) stalls: Mutex<Stalls>,
    /// Set while a follower takes no more log entries, because it has too many left to apply.
    pub(crate) is_backlogged: AtomicBool,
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
        let (log, snapshots) = (shard_log.clone(), context.snapshots.clone());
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
            leadership: leadership_receiver,
            reads: Arc::new(reads),
            stopping,
            tasks: Mutex::default(),
            election_clock: ElectionClock::default(),
            lag_tracker: Mutex::default(),
            stalls: Mutex::default(),
            is_backlogged: AtomicBool::new(false),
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
        let (shard, raft) = (self.shard, &self.raft);
        let stopping = || self.stopping.clone();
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
            ticker: context.ticker,
            preflight: Preflight::new(
                Arc::clone(&self.history),
                Arc::clone(&self.cell),
                Arc::clone(&self.proposals),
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

    /// Queues a part for the next batch. Never waits. The order of calls is the order in the log.
    ///
    /// The answer arrives once a quorum has the part on disk and the machine has applied it, or once it is certain or likely that
    /// this will not happen, see [`ProposeError`].
    pub fn submit(&self, part: EncodedPart) -> oneshot::Receiver<Result<PartOutcome, ProposeError>> {
        self.proposals.submit(part, *self.leadership.borrow())
    }

    /// The parts that were submitted and have no outcome yet, or none if they have more commands or bytes than this.
    pub fn unanswered_parts(&self, commands_max: u32, bytes_max: usize) -> Vec<EncodedPart> {
        self.proposals.unanswered(commands_max, bytes_max)
    }

    /// So many commands are about to be submitted, and should share a log entry with the parts that wait.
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

    /// How often keys were changed or removed since the last snapshot was begun.
    pub fn changes_since_snapshot(&self) -> u64 {
        self.cell.changes_since_snapshot()
    }

    /// Whether a majority has responded to this leader recently.
    pub(crate) fn has_quorum_contact(&self) -> bool {
        self.had_quorum_within(QUORUM_CONTACT_TIMEOUT)
    }

    pub fn had_quorum_within(&self, period: Duration) -> bool {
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

    /// Must be called every [`crate::replica::membership::lag_tracker::LAG_SAMPLE_INTERVAL`].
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
    /// [`Timing::read_lease`].
    pub(crate) async fn may_vote(&self) {
        tokio::time::sleep_until(self.votes_from).await;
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
}

fn downcast<M: StateMachine>(machine: &dyn Any) -> &M {
    machine.downcast_ref().expect("the shard has a machine of this type")
}
