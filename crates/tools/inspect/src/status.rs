//! The status of a cluster, its nodes and their replicas, as JSON. A node assembles it, and the console and the command line read it.
//!
//! Fields that the first release lacks have defaults, so that `rivermark cluster status` can show an operator which release and
//! version an old cluster has.

mod health;
mod kinds;
mod names;
mod recovery;
mod resharding;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_output::human;
pub use rivermark_wire::peer::{NodeStatus, RefusalCount};
use serde::{Deserialize, Serialize};

pub use self::health::{Finding, Health};
pub use self::kinds::{Kind, KindDescription, Severity};
pub use self::names::{HIDDEN, Mentions, Message, Name, Redactor};
pub use self::recovery::RecoveryStatus;
pub use self::resharding::{MigrationStatus, ShardState, active_shards, name_slots};

/// The failure of a replica that lacks some entries, and serves everything else. Its text names their streams.
pub const HISTORY_DAMAGED: &str = "history-damaged";

/// The output of `GET /v1/status` and `rivermark cluster status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// 32 hexadecimal digits. Empty before the cluster is bootstrapped.
    pub cluster_id: String,
    /// The version of the topology.
    pub epoch: u64,
    /// The least protocol version that nodes must support. It rises when an upgrade is completed.
    #[serde(default)]
    pub cluster_version: Option<u32>,
    /// Whether there are no findings.
    pub healthy: bool,
    /// Like `healthy`, and also tells whether the cluster still serves.
    #[serde(default)]
    pub health: Health,
    /// How long the cluster has been in this state, as seen by the queried node.
    #[serde(default)]
    pub for_ms: u64,
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// Suggested improvements that do not count as problems.
    #[serde(default)]
    pub hints: Vec<Finding>,
    /// Ordered by id.
    pub nodes: Vec<NodeStatus>,
    /// Ordered by id. Shard 0 holds the cluster's metadata.
    pub shards: Vec<ShardStatus>,
    /// The routers that were seen recently, ordered by id.
    #[serde(default)]
    pub routers: Vec<RouterStatus>,
    /// When the latest complete backup began, in Unix milliseconds.
    #[serde(default)]
    pub last_backup_ms: Option<u64>,
    /// Whether a restore is running or was interrupted.
    #[serde(default)]
    pub has_unfinished_restore: bool,
    /// Absent once the cluster has reached it.
    #[serde(default)]
    pub goal: Option<GoalStatus>,
    /// The migrations in flight.
    #[serde(default)]
    pub migrations: Vec<MigrationStatus>,
    /// The number of replicas that each shard is to have.
    #[serde(default)]
    pub replication: u32,
    /// Absent if the replicas of an unreachable node are never rebuilt elsewhere.
    #[serde(default)]
    pub rebuild_after_seconds: Option<u64>,
    #[serde(default)]
    pub recoveries: Vec<RecoveryStatus>,
    /// Absent unless the cluster is a standby.
    #[serde(default)]
    pub standby: Option<StandbyStatus>,
    /// Absent unless the cluster has an archive, and a replica of shard 0 has answered.
    #[serde(default)]
    pub archive: Option<ArchiveStatus>,
    /// Whether names of keys, channels or users were removed, because the reader may not see them.
    #[serde(default)]
    pub hides_names: bool,
}

/// What operators have asked for, or the cluster repairs by itself, and how much of it is left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoalStatus {
    /// For people, such as `scale to 6 nodes`.
    pub description: String,
    /// The number of members to have.
    pub nodes: Option<u64>,
    /// The number of replicas that is being changed to.
    #[serde(default)]
    pub replication: Option<u32>,
    /// Whether the cluster only restores its redundancy, which `cancel` does not stop.
    #[serde(default)]
    pub is_repair: bool,
    /// The number of stream shards to have, besides isolated ones.
    #[serde(default)]
    pub shards: Option<u32>,
    /// The slots that are getting a shard of their own.
    #[serde(default)]
    pub isolating: Vec<u16>,
    /// The slots that are giving theirs up.
    #[serde(default)]
    pub unisolating: Vec<u16>,
    pub rebalance: bool,
    /// The nodes that are being drained or removed.
    pub leaving: Vec<u64>,
    /// The shards with a move in flight.
    pub moving: Vec<u32>,
    /// Joins, moves, migrations and removals. The moves for new nodes count once those have joined.
    pub steps_left: u64,
    pub bytes_left: u64,
    /// An estimate from the nodes' `move-mib-per-second`.
    pub seconds_left: u64,
    /// What holds up steps, and how to fix it.
    pub blockers: Vec<String>,
    /// How long the queried node has seen no progress.
    pub stalled_ms: u64,
}

impl ClusterStatus {
    /// The number of shards that own slots.
    pub fn slot_owners(&self) -> usize {
        self.shards.iter().filter(|shard| !shard.slots.is_empty()).count()
    }

    /// The shards that clients depend on.
    pub fn active_shards(&self) -> impl Iterator<Item = &ShardStatus> {
        self.shards.iter().filter(|shard| shard.state.is_active())
    }
}

/// A router holds no replicas and serves clients. The cluster does not depend on it, and forgets it when it is silent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterStatus {
    pub id: u64,
    pub resp_address: String,
    pub http_address: String,
    pub version: String,
    /// The highest cluster version that it supports, or 0 if it reports none.
    #[serde(default)]
    pub protocol_version: u32,
    #[serde(default)]
    pub refusals: Vec<RefusalCount>,
    /// The JSON has them among the findings of the cluster.
    #[serde(skip)]
    pub findings: Vec<Finding>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    pub id: u32,
    /// In the notation of CLUSTER NODES.
    pub slots: String,
    /// The leader with the greatest term that any node reported.
    pub leader: Option<u64>,
    /// The term of that leader.
    pub term: u64,
    /// The preferred leader comes first.
    pub replicas: Vec<ReplicaReport>,
    /// Whether the shard refuses writes because of its leader's `maxmemory`.
    #[serde(default)]
    pub is_full: bool,
    /// The replicas that are moving away. They vote, and may lead, until their successors have caught up.
    #[serde(default)]
    pub outgoing: Vec<ReplicaReport>,
    /// Absent if no replica answered.
    #[serde(default)]
    pub members: Option<ShardMembers>,
    /// Absent for shard 0, and if no replica answered.
    #[serde(default)]
    pub size: Option<ShardSize>,
    #[serde(default)]
    pub state: ShardState,
    /// The id of the last migration to this shard that no member would replay from its log. Zero if that is not certain.
    #[serde(default)]
    pub purged_attach: u64,
    /// By type, as TYPE names it. Types without values are left out.
    #[serde(default)]
    pub values: BTreeMap<String, ValueTotals>,
    #[serde(default)]
    pub waiting_dead_letters: Vec<WaitingDeadLetters>,
    /// How far the shard's time is ahead of its replicas' clocks, according to its leader.
    #[serde(default)]
    pub time_ahead_ms: u64,
}

impl ShardStatus {
    /// Lists its replicas, including those that are moving away.
    pub fn all_replicas(&self) -> impl Iterator<Item = &ReplicaReport> {
        self.replicas.iter().chain(&self.outgoing)
    }
}

/// The nodes in the leader's latest membership or, without a leader, in that of any replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMembers {
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// Whether it is committed, and has one set of voters.
    pub is_committed: bool,
}

/// What one replica of a shard takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSize {
    /// As `maxmemory` counts it.
    pub stored_bytes: u64,
    /// What cannot be left to the disk.
    pub memory_bytes: u64,
    /// History files, snapshot and log.
    pub disk_bytes: u64,
    /// The predicted size of a snapshot that is taken now; zero if the nodes do not report it.
    #[serde(default)]
    pub next_snapshot_bytes: u64,
    /// The part of `disk_bytes` that is the log; zero if the nodes do not report it.
    #[serde(default)]
    pub log_bytes: u64,
}

/// One replica. The numbers are absent if its node did not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub node: u64,
    /// leader, follower, candidate, learner, stopped, missing or unreachable.
    pub role: String,
    /// The last index of the log.
    pub last_log: Option<u64>,
    /// The last index that the replica knows to be on a quorum.
    pub committed: Option<u64>,
    /// The last index that was applied.
    pub applied: Option<u64>,
    /// The last index that the snapshot covers.
    pub snapshot: Option<u64>,
    /// The size of the log on disk.
    pub log_bytes: Option<u64>,
    /// How many log entries the leader has and this replica has not applied.
    pub lag: Option<u64>,
    /// Whether the replica has not yet applied what was committed two seconds ago.
    #[serde(default)]
    pub lags: bool,
    /// An estimate of the bytes that the replica has yet to receive, as its leader sees it.
    #[serde(default)]
    pub missing_bytes: Option<u64>,
    /// How fast `missing_bytes` shrinks. Absent until it was measured twice.
    #[serde(default)]
    pub bytes_per_second: Option<u64>,
    /// The replica's failure. Empty if there is none.
    #[serde(default)]
    pub failure: String,
    /// The failure's name for programs, such as `history-damaged`.
    #[serde(default)]
    pub failure_kind: String,
    /// How an operator can fix it.
    #[serde(default)]
    pub advice: String,
    /// The greatest term that the replica knows.
    #[serde(default)]
    pub term: Option<u64>,
    /// The last index that the leader knows the replica to have. Absent for the leader itself.
    #[serde(default)]
    pub matched: Option<u64>,
    /// Absent if the node did not answer.
    #[serde(default)]
    pub membership: Option<Membership>,
    #[serde(default)]
    pub stall: Option<ReplicaStall>,
}

/// A replica has had work for seconds, and has applied none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStall {
    pub for_ms: u64,
    /// For people.
    pub cause: String,
    /// The node that it waits for, if the cause is not on its own.
    pub awaited: Option<u64>,
}

/// The latest membership in a replica's log. Replica ids are strings, because JSON numbers are too short for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The replica that reports it.
    pub replica: String,
    pub voters: BTreeSet<String>,
    pub learners: BTreeSet<String>,
    /// Whether the replica knows that it is committed, and it has one set of voters.
    pub is_committed: bool,
}

/// The values of one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueTotals {
    pub keys: u64,
    /// As `maxmemory` counts them.
    pub bytes: u64,
}

/// Dead letters that were sent to a key which holds a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingDeadLetters {
    pub database: u32,
    /// Escaped for printing.
    pub key: String,
    #[serde(skip)]
    pub raw_key: Bytes,
    pub count: u64,
}

impl WaitingDeadLetters {
    pub fn name(&self) -> Name {
        Name::Key { database: self.database, name: self.raw_key.clone() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyStatus {
    /// The address that the follower was given.
    pub source: String,
    pub source_cluster_id: String,
    /// The follower's options that select keys. Empty if it copies all.
    pub selection: String,
    pub is_promoting: bool,
    /// The copy has all writes that the source had acknowledged at this time of its clock. Absent while the copy is incomplete.
    pub complete_at_ms: Option<u64>,
    pub age_ms: Option<u64>,
    /// How long ago the follower has reported. Absent if no replica of shard 0 answered.
    pub follower_silent_ms: Option<u64>,
    /// What keeps the follower from copying. Empty if nothing does.
    pub problem: String,
    /// What the follower has found that needs a person, although it goes on copying. Empty if there is nothing.
    #[serde(default)]
    pub warning: String,
    /// Whether the copy was made key by key, and so is not one instant of the source.
    #[serde(default)]
    pub is_copied_by_key: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveStatus {
    pub location: String,
    /// The time between two points.
    pub interval_ms: u64,
    /// The archive has all writes that were acknowledged at this time. Absent until it has a point.
    pub complete_at_ms: Option<u64>,
    /// How long ago that was, or else the archiver's start.
    pub age_ms: u64,
    /// How long ago the archiver has reported.
    pub archiver_silent_ms: u64,
    /// What keeps the archiver from storing points. Empty if nothing does.
    pub problem: String,
    /// What needs a person, although points are stored. Empty if there is nothing.
    pub warning: String,
    /// The time of the oldest point that can be restored. Absent if there is none, and before cluster version 12.
    #[serde(default)]
    pub restorable_from_ms: Option<u64>,
    /// How long ago the archiver has compared the files of the last chain with a listing.
    #[serde(default)]
    pub unchecked_ms: u64,
    /// What the archive has lost other than by retention, until an operator acknowledges it.
    #[serde(default)]
    pub lost: Option<LostPoints>,
    /// The same for old chains that a lifecycle rule has deleted or moved to cold storage.
    #[serde(default)]
    pub aged_out: Option<LostPoints>,
    /// Why the last archiver did not start. Empty if it did.
    #[serde(default)]
    pub start_problem: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostPoints {
    pub noticed_at_ms: u64,
    /// The time of the base of the oldest chain that has lost any.
    pub since_ms: u64,
    /// Whether no earlier point is left.
    pub is_total: bool,
}

/// `s3://backups/prod, complete up to 2027-01-02 09:41:00 UTC (4 s old), restorable from 2026-12-19 00:00:10 UTC`.
impl std::fmt::Display for ArchiveStatus {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(at) = self.complete_at_ms else {
            return write!(out, "{}, without a point yet", self.location);
        };
        write!(
            out,
            "{}, complete up to {} UTC ({} old)",
            self.location,
            human::utc(at),
            human::duration(self.age_ms)
        )?;
        self.restorable_from_ms
            .map_or(Ok(()), |from| write!(out, ", restorable from {} UTC", human::utc(from)))
    }
}

/// Describes the remaining work for people: `12 steps left, 3.0 GB to copy, about 50 s`.
pub fn describe_left(goal: &GoalStatus) -> String {
    let steps = if goal.steps_left == 1 {
        "1 step".to_owned()
    } else {
        format!("{} steps", human::count(goal.steps_left))
    };
    let time = human::duration(goal.seconds_left.max(1).saturating_mul(1000));
    let has_estimate = goal.blockers.is_empty() && goal.steps_left > 0;
    let time = if has_estimate { format!(", about {time}") } else { String::new() };
    let bytes = if goal.bytes_left > 0 {
        format!(", {} to copy", human::bytes(goal.bytes_left))
    } else {
        String::new()
    };
    format!("{steps} left{bytes}{time}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_and_time_are_named_only_if_there_are_any() {
        let left = |(steps_left, bytes_left)| {
            describe_left(&GoalStatus { steps_left, bytes_left, seconds_left: 50, ..GoalStatus::default() })
        };
        assert_eq!(
            [(12, 3_000_000_000), (1, 0), (0, 0)].map(left),
            ["12 steps left, 3.0 GB to copy, about 50 s", "1 step left, about 50 s", "0 steps left"]
        );
    }
}
