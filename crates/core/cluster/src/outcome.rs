//! Outcomes of commands. A rejection is an outcome like any other: all replicas reject the same commands.

use rivermark_types::limits::{
    NODES_MAX, SHARD_REPLICAS_MAX, SHARDS_MAX, USER_BYTES_MAX, USERS_BYTES_MAX, ZONE_BYTES_MAX,
};
use rivermark_types::{NodeId, ShardId, UnixMillis};

use crate::logins::LOGINS_MAX;
use crate::scripts::CachedScript;
use crate::standby::{CopyProgress, StandbyRefusal};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The topology changed.
    Changed {
        /// The new epoch.
        epoch: u64,
    },
    /// Everything was already as requested.
    Unchanged {
        /// The current epoch.
        epoch: u64,
    },
    /// Like [`Self::Unchanged`], with the script that was looked for.
    Found { epoch: u64, script: CachedScript },
    /// Like [`Self::Unchanged`], with the progress of a standby's copy.
    Progress { epoch: u64, progress: CopyProgress },
    /// Nothing changed, and things are not as requested.
    Rejected(Rejection),
}

/// Why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Only Bootstrap is possible before Bootstrap.
    #[error("the cluster is not bootstrapped")]
    NotBootstrapped,
    /// Another Bootstrap came first.
    #[error("the cluster is already bootstrapped, with id {cluster_id:032x}")]
    AlreadyBootstrapped {
        /// The cluster's id.
        cluster_id: u128,
    },
    /// Bootstrap without nodes or with more than allowed, or adding a node to a cluster that has the maximum.
    #[error("a cluster must have 1 to {NODES_MAX} nodes")]
    NodeCount,
    /// Bootstrap or a goal without stream shards, or with more than allowed.
    #[error("a cluster must have 1 to {SHARDS_MAX} shards")]
    ShardCount,
    /// No replicas, more than allowed, or more than there are nodes.
    #[error("a shard must have 1 to {SHARD_REPLICAS_MAX} replicas, each on a different node")]
    ReplicaCount,
    /// Node ids start at 1.
    #[error("0 is not a valid node id")]
    NodeIdZero,
    #[error("node {node} has an invalid address: expected host:port")]
    BadAddress { node: NodeId },
    /// Bootstrap lists a node twice, or AddNode has the id of a known node that differs from it.
    #[error("node {node} already exists")]
    NodeExists { node: NodeId },
    #[error("node {node} was removed from the cluster")]
    NodeRemoved { node: NodeId },
    #[error("node {node} is not a member of this cluster")]
    NodeUnknown { node: NodeId },
    /// A node with replicas cannot be removed.
    #[error("node {node} still holds a replica of shard {shard}")]
    NodeHoldsReplica {
        node: NodeId,
        /// The first shard of which the node holds a replica.
        shard: ShardId,
    },
    /// A draining node gets no new replicas.
    #[error("node {node} is drained or draining: run `rivermark cluster undrain {node}` first")]
    NodeDraining { node: NodeId },
    #[error("shard {shard} does not exist in this cluster")]
    ShardUnknown { shard: ShardId },
    /// A shard's replicas must be on distinct nodes.
    #[error("node {node} is listed twice")]
    DuplicateReplica { node: NodeId },
    #[error("setting {name} does not allow {value}")]
    SettingOutOfBounds {
        /// The setting's name.
        name: String,
        value: u64,
    },
    /// The user has changed since the proposer read its definition.
    #[error("the user was modified concurrently")]
    UserChanged,
    #[error("the user definition exceeds the limit of {USER_BYTES_MAX} bytes")]
    UserTooLarge,
    #[error("the total size of all user definitions exceeds the limit of {USERS_BYTES_MAX} bytes")]
    UsersTooLarge,
    #[error("the cluster has as many default policies as it can have")]
    TooManyDefaultPolicies,
    #[error("there is no such user")]
    UserUnknown,
    #[error("the cluster has {LOGINS_MAX} logins, which is the maximum: delete one first")]
    TooManyLogins,
    #[error("the role of this login does not allow that: use the cluster secret")]
    LoginForbidden,
    #[error("the default user cannot be removed")]
    CannotRemoveDefaultUser,
    /// The node was added after the proposer had collected the versions that the nodes support.
    #[error("node {node} has not said yet which release it runs: try again")]
    VersionUnknown { node: NodeId },
    #[error(
        "no other active node can take over the replica of shard {shard} on node {node}; add a node first, or lower the replication"
    )]
    NoEligibleNode { shard: ShardId, node: NodeId },
    #[error("node {node} cannot replace itself: name the old node and the new one")]
    SameNode { node: NodeId },
    /// Only a node with a replica of the shard can lead it.
    #[error("node {node} has no replica of shard {shard}")]
    NotAReplica { shard: ShardId, node: NodeId },
    #[error(
        "each shard has {replicas} replicas, so the cluster needs at least {replicas} nodes: lower the replication first"
    )]
    TooFewNodes { replicas: u64 },
    #[error(
        "each replica of a shard needs a node of its own, and only {nodes} can take one: add nodes first"
    )]
    ReplicationAboveNodes { nodes: u64 },
    #[error("another shard was recovered meanwhile: run the command again")]
    RecoveredMeanwhile,
    #[error(
        "the cluster is scaling, which decides whether node {node} is a member: wait for that, or run `rivermark cluster cancel`"
    )]
    ConflictsWithGoal { node: NodeId },
    #[error("the topology has changed since these steps were planned")]
    TopologyChanged,
    #[error("the zone of node {node} is longer than {ZONE_BYTES_MAX} bytes")]
    ZoneTooLong { node: NodeId },
    #[error("this needs cluster version {needed}: upgrade every node first")]
    VersionTooLow { needed: u32 },
    #[error("shard id {shard} is taken: the ids of shards are never reused")]
    ShardIdTaken { shard: ShardId },
    #[error("shard {shard} owns slots or is in a migration")]
    ShardInUse { shard: ShardId },
    #[error("another replica has already started shard {shard}")]
    ShardFounded { shard: ShardId },
    #[error(
        "shard {from} cannot give these slots to shard {to}: it must own them, and the target must be another stream shard on the same nodes that is not retired"
    )]
    BadMigration { from: ShardId, to: ShardId },
    #[error("migration {id} was aborted, or has ended")]
    MigrationUnknown { id: u64 },
    /// Aborting a committed migration, switching one that is not committed, or ending one that has not switched.
    #[error("migration {id} is not in the phase that this step needs")]
    MigrationPhase { id: u64 },
    #[error(
        "the goal was refused, because {0}. To go ahead anyway, pass --force, or set `force = true` in the goal file (`scaling.force` in the chart)"
    )]
    NeedsForce(Risk),
    #[error(
        "The loaded scripts fill the cache: pass data as arguments, and empty it with SCRIPT FLUSH, or raise script-cache-size"
    )]
    ScriptCacheFull,
    #[error("{reason}")]
    LibraryRefused { reason: String },
    #[error(transparent)]
    Standby(StandbyRefusal),
    #[error("another archiver is writing to {location}")]
    OtherArchiver { location: String, reported_at: UnixMillis },
}

/// Why a goal must be forced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Risk {
    #[error("with a replication of {0}, the loss of one node stops shards")]
    FewReplicas(u32),
    /// Names the zones, and what to do instead.
    #[error("it removes all nodes of zone {0}")]
    LostZones(String),
    /// See [`crate::GoalRequest::colocation`].
    #[error(
        "it separates slots that share a shard: {0}. Such commands get CROSSSLOT once their keys are in different shards, so give the keys the same hash tag"
    )]
    Split(String),
}

impl Outcome {
    /// Returns the epoch at which the requested state is visible.
    ///
    /// # Errors
    /// The rejection.
    pub fn into_result(self) -> Result<u64, Rejection> {
        match self {
            Self::Changed { epoch }
            | Self::Unchanged { epoch }
            | Self::Found { epoch, .. }
            | Self::Progress { epoch, .. } => Ok(epoch),
            Self::Rejected(rejection) => Err(rejection),
        }
    }
}
