//! The errors that a replica or a node returns.

use rivermark_raft_log::{LogError, LogFailed, OpenError};
use rivermark_store::{IdentityError, StorageError, StoreError};
use rivermark_types::{NodeId, ShardId};

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was refused before it was appended, so it was certainly not applied. `leader` may be this node itself, which
    /// is then worth asking again.
    #[error("not the leader; the leader is {leader:?}")]
    NotLeader { leader: Option<NodeId> },
    /// Too many proposals are waiting. This one was certainly not applied.
    #[error("too many proposals are waiting")]
    Overloaded,
    /// The node is shutting down. The proposal was certainly not applied.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// Leadership was lost, or time ran out, after the proposal may have been appended. It may be applied, now or later.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
}

/// Why a read cannot be served here and now. A read may always be retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Only the leader serves linearizable reads.
    #[error("not the leader; the leader is {leader:?}")]
    NotLeader { leader: Option<NodeId> },
    /// No quorum responded in time, or the state machine is too far behind.
    #[error("no quorum confirmed the read in time")]
    Timeout,
    #[error("the node is shutting down")]
    ShuttingDown,
}

/// Why a shard's membership or leadership was not changed. The change may always be retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes the membership.
    #[error("not the leader; the leader is {leader:?}")]
    NotLeader { leader: Option<NodeId> },
    #[error("another membership change is in progress")]
    InProgress,
    #[error("node {node} is not ready: {reason}")]
    NotReady { node: NodeId, reason: &'static str },
    /// The change may have been made. The status of the replica shows whether it was.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The options cannot work, or contradict each other.
    #[error("{0}")]
    Options(String),
    /// Another process is running with this node's id.
    #[error(transparent)]
    Duplicate(FatalError),
    /// The cluster is too old for a rolling upgrade to this release.
    #[error(transparent)]
    OldCluster(FatalError),
    /// The data directory belongs to another node, or is damaged.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Log(#[from] OpenError),
    #[error(transparent)]
    Snapshots(#[from] StorageError),
    /// A replica cannot be recovered from the log and its snapshot.
    #[error("replica of shard {shard}: {source}")]
    Replica { shard: ShardId, source: ReplicaError },
}

/// A replica's failure. Some failures leave the replica running.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The replica's data is damaged, and it must be rebuilt from its peers.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// The replica is inconsistent with other replicas, and it is unknown which are correct. It has stopped, and its data is
    /// kept.
    #[error("stopped, with its data kept: {0}")]
    Inconsistent(String),
    /// The replica's shard's leader lacks entries that are committed here. It refuses that leader, and its data is kept.
    #[error("diverged: {0}")]
    Diverged(String),
    /// A majority of its shard's replicas is permanently lost.
    #[error("{0}")]
    MajorityLost(String),
    /// A membership change of its shard is taking too long.
    #[error("{0}")]
    MembershipChangeStuck(String),
    /// The replica is not a member of its shard yet.
    #[error("waiting to join its shard: {0}")]
    NotJoined(String),
    /// Some of its entries are damaged, and no other replica has sent them. It serves everything else.
    #[error("{0}")]
    HistoryDamaged(String),
    /// Storage failed, a log entry cannot be decoded, or the engine has stopped.
    #[error("{0}")]
    Failed(String),
}

impl ReplicaError {
    /// Returns a short name, for metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Corrupt(_) => "damaged",
            Self::Inconsistent(_) => "contradicts",
            Self::Diverged(_) => "diverged",
            Self::MajorityLost(_) => "majority-lost",
            Self::MembershipChangeStuck(_) => "changing",
            Self::NotJoined(_) => "outside",
            Self::HistoryDamaged(_) => "history-damaged",
            Self::Failed(_) => "failed",
        }
    }

    /// Returns advice for the operator.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Corrupt(_) => "it is rebuilt from its peers automatically; check that node's disk",
            Self::Inconsistent(_) => {
                "keep the data directories of all nodes that host the shard, and report this as a bug"
            }
            Self::Diverged(_) => {
                "a data directory was probably restored from a copy. Once a majority follows that leader, the replica saves its \
                 entries to a file and is rebuilt. If that does not happen, see \"Lost writes\" in docs/operating/recovery.md"
            }
            Self::MajorityLost(_) => {
                "put back the old data directory of one of these nodes, if it exists; nothing is deleted meanwhile. Otherwise \
                 run `rivermark cluster recover` with the shard's id: it says what may be lost, and revives the shard from this replica"
            }
            Self::MembershipChangeStuck(_) => "start the nodes that are down",
            Self::NotJoined(_) => "it joins automatically once its shard has a leader",
            Self::HistoryDamaged(_) => {
                "if a node is down, start it: one intact copy repairs all others. If the entries are damaged on every \
                 replica, restore them or give them up with XDELDAMAGED: see \"Damaged history\" in docs/operating/recovery.md"
            }
            Self::Failed(_) => "check that node's log",
        }
    }
}

/// An error that stops the node immediately, because its disk contents or the entries that it would apply can no longer
/// be trusted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FatalError {
    /// A write or sync of the log failed, and the log has stopped.
    #[error(transparent)]
    Log(#[from] LogFailed),
    /// The data directory belongs to another cluster than the peers, or its identity cannot be written.
    #[error("{0}")]
    Identity(String),
    /// This node does not support the cluster's version.
    #[error("{0}")]
    Outdated(String),
    #[error("replica of shard {shard}: {source}")]
    Replica { shard: ShardId, source: ReplicaError },
}

impl From<StoreError> for ReplicaError {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::Corruption(_) => Self::Corrupt(error.to_string()),
            StoreError::Storage(_) | StoreError::TooLarge { .. } => Self::Failed(error.to_string()),
        }
    }
}

impl From<LogFailed> for ReplicaError {
    fn from(error: LogFailed) -> Self {
        LogError::from(error).into()
    }
}

impl From<LogError> for ReplicaError {
    fn from(error: LogError) -> Self {
        match &error {
            LogError::Corrupt(_) => Self::Corrupt(error.to_string()),
            LogError::Contradicted(_) => Self::Inconsistent(error.to_string()),
            LogError::Failed(_) | LogError::Append(_) | LogError::Read(_) => Self::Failed(error.to_string()),
        }
    }
}
