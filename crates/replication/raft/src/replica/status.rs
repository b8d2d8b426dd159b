//! The status of a replica, for metrics, health and the console.

pub(crate) mod stall;

use std::collections::BTreeSet;

use rivermark_types::{LogIndex, NodeId, ReplicaId, ShardId, Term};

use self::stall::StallReport;
use crate::error::ReplicaError;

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
