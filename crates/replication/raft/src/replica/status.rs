//! The status of a replica, for metrics, health and the console.

pub(crate) mod followers;
pub(crate) mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use rivermark_commands::StateMachine;
use rivermark_raft_log::SyncTimes;
use rivermark_types::{LogIndex, NodeId, ReplicaId, ShardId, Term};

use crate::error::ReplicaError;
use crate::replica::Replica;
use crate::replica::status::stall::{StallReport, Work};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    Leader,
    Follower,
    /// Also a leader that has lost its quorum.
    Candidate,
    /// Follows without a vote.
    Learner,
    /// Does not run, see [`ReplicaStatus::failure`].
    Stopped,
}

/// A follower from the point of view of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    pub node: NodeId,
    /// The last log entry that it is known to have.
    pub matched: Option<LogIndex>,
    /// Roughly how many bytes it still has to receive.
    pub missing_bytes: u64,
}

#[derive(Clone, Debug)]
pub struct ReplicaStatus {
    pub shard: ShardId,
    pub id: ReplicaId,
    pub role: RaftRole,
    /// The greatest term known.
    pub term: Term,
    pub leader: Option<NodeId>,
    /// In a joint configuration, these are the voters of both sets.
    pub voters: BTreeSet<ReplicaId>,
    pub learners: BTreeSet<ReplicaId>,
    /// Whether the latest membership is known to be committed, and has one set of voters.
    pub is_membership_committed: bool,
    /// The last log entry.
    pub last_log: Option<LogIndex>,
    /// The last log entry that is known to be committed.
    pub committed: Option<LogIndex>,
    /// The last log entry that was applied.
    pub applied: Option<LogIndex>,
    /// The last log entry that the latest snapshot covers.
    pub snapshot: Option<LogIndex>,
    /// The last log entry that was purged.
    pub purged: Option<LogIndex>,
    /// The last migration whose Attach is covered by a durable snapshot and purged from the log; zero if there is none.
    pub purged_attach: u64,
    /// The size of the shard's live log entries.
    pub log_bytes: u64,
    /// Empty unless this replica leads.
    pub followers: Vec<FollowerStatus>,
    /// Whether the replica has not applied everything that was committed two seconds ago.
    pub lags: bool,
    /// The size of the parts that wait to be proposed.
    pub waiting_bytes: usize,
    /// The number of batches that were proposed and are not decided yet.
    pub batches_in_flight: usize,
    /// The number of keys; zero for the metadata shard.
    pub keys: usize,
    pub stall: Option<StallReport>,
    /// The replica's failure, if any. A damaged replica may still run.
    pub failure: Option<ReplicaError>,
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
        (status.lags, status.stall) = (self.lags(status.applied), self.stalls.lock().report.clone());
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
            .or_else(|| self.history.failure());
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

impl ReplicaStatus {
    pub(crate) fn stopped(shard: ShardId, failure: ReplicaError) -> Self {
        Self {
            shard,
            id: ReplicaId::default(),
            role: RaftRole::Stopped,
            term: Term::default(),
            leader: None,
            voters: BTreeSet::new(),
            learners: BTreeSet::new(),
            is_membership_committed: false,
            last_log: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            purged_attach: 0,
            log_bytes: 0,
            followers: Vec::new(),
            lags: false,
            waiting_bytes: 0,
            batches_in_flight: 0,
            keys: 0,
            stall: None,
            failure: Some(failure),
        }
    }
}
