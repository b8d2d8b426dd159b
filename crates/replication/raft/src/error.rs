//! The errors that callers of a replica or a node get.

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
    /// No quorum answered in time, or the machine is too far behind.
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
    #[error("another membership change is under way")]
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
    /// Another process answers for this node's id.
    #[error(transparent)]
    Duplicate(FatalError),
    /// The data folder belongs to another node, or is damaged.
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

/// What is wrong with a replica. With some of these problems it still runs.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaError {
    /// Its data is damaged, and it must be rebuilt from its peers.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// It contradicts other replicas, and nobody knows which of them are right. It has stopped, and its data is kept.
    #[error("stopped, with its data kept: {0}")]
    Contradicts(String),
    /// Its shard's leader lacks entries that are committed here. It refuses that leader, and its data is kept.
    #[error("diverged: {0}")]
    Diverged(String),
    /// A majority of its shard's replicas is lost for good.
    #[error("{0}")]
    MajorityLost(String),
    /// A change of its shard's members takes too long.
    #[error("{0}")]
    Changing(String),
    /// It is not a member of its shard yet.
    #[error("waits to be taken into its shard: {0}")]
    Outside(String),
    /// Storage failed, a log entry cannot be decoded, or the engine has stopped.
    #[error("{0}")]
    Failed(String),
}

impl ReplicaError {
    /// Returns a short name, for metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Corrupt(_) => "damaged",
            Self::Contradicts(_) => "contradicts",
            Self::Diverged(_) => "diverged",
            Self::MajorityLost(_) => "majority-lost",
            Self::Changing(_) => "changing",
            Self::Outside(_) => "outside",
            Self::Failed(_) => "failed",
        }
    }

    /// Says what people can do about it.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Corrupt(_) => "its peers fill it again by themselves; examine that node's disk",
            Self::Contradicts(_) => "keep the data folders of all its nodes, and report this as a defect",
            Self::Diverged(_) => {
                "a data directory was probably restored from a copy. Once a majority follows that leader, the replica saves its \
                 entries to a file and is rebuilt. If that does not happen, see \"Lost writes\" in docs/repair.md"
            }
            Self::MajorityLost(_) => {
                "put the old data folder of one of them back, if there is one; nothing is deleted meanwhile. Otherwise \
                 save the remaining folders with `rivermark backup --folder`, and restore into a new cluster"
            }
            Self::Changing(_) => "start the nodes that are away",
            Self::Outside(_) => "it joins by itself once its shard has a leader",
            Self::Failed(_) => "look at that node's log",
        }
    }
}

/// Why the node must stop at once. What its disk holds, or what it would apply, is no longer certain.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FatalError {
    /// A write or sync of the log failed, and the log has stopped.
    #[error(transparent)]
    Log(#[from] LogFailed),
    /// The data folder belongs to another cluster than the peers, or its identity cannot be written.
    #[error("{0}")]
    Identity(String),
    /// The cluster has a version that this node does not speak.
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
            LogError::Contradicted(_) => Self::Contradicts(error.to_string()),
            LogError::Failed(_) | LogError::Append(_) | LogError::Read(_) => Self::Failed(error.to_string()),
        }
    }
}
