//! Recoveries: a shard that has lost most of its replicas goes on from one of them. See decision 0038.

use rivermark_commands::Command;
use rivermark_commands::command::{MigrationCommand, OutboxCommand, Resume};
use rivermark_types::{ReplicaId, ShardId, UnixMillis};

use crate::topology::Topology;

/// The low bits of a replica's number, which all replicas of a shard share from a recovery on.
const TAG_MASK: u64 = 0xffff;
/// More shards than the lost log entries of the metadata shard can have added. Their replicas may return.
pub(crate) const SHARD_IDS_SKIPPED: u32 = 10_000;

/// The latest recovery of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    pub shard: ShardId,
    /// Counts the recoveries of all shards from 1.
    pub number: u64,
    /// The new id of the replica from which the shard goes on. Its number has the tag.
    pub survivor: ReplicaId,
    /// The first term after the recovery.
    pub term: u64,
    /// The term and the index of the survivor's last log entry.
    pub last_entry: (u64, u64),
    /// The last index that the survivor knew to be committed.
    pub committed: u64,
    pub at: UnixMillis,
    /// The time of the survivor's last write, if its log still had one.
    pub last_write_at: Option<UnixMillis>,
    /// How many more log entries a quorum was known to have acknowledged.
    pub entries_lost: u64,
    /// For the metadata shard: the highest shard id that was known. The cluster fills it in.
    pub last_shard: u32,
}

impl Recovery {
    /// Whether two replicas have numbers with the same tag.
    pub fn share_tag(one: ReplicaId, other: ReplicaId) -> bool {
        (one.number() ^ other.number()) & TAG_MASK == 0
    }
}

impl Topology {
    /// The latest one of each shard that has had any.
    pub fn recoveries(&self) -> impl Iterator<Item = &Recovery> {
        self.recoveries.values()
    }

    pub fn recovery(&self, shard: ShardId) -> Option<&Recovery> {
        self.recoveries.get(&shard)
    }

    pub fn next_recovery_number(&self) -> u64 {
        self.recoveries().map(|recovery| recovery.number).max().unwrap_or(0) + 1
    }

    /// Whether a shard can only have been added by log entries that the metadata shard has lost.
    pub fn is_shard_forgotten(&self, shard: ShardId) -> bool {
        let known = self.recovery(ShardId::METADATA).and_then(|it| shard.get().checked_sub(it.last_shard));
        known.is_some_and(|beyond| (1..=SHARD_IDS_SKIPPED).contains(&beyond))
    }

    /// Whether a replica may be a member of its shard. None from before a recovery may.
    pub fn admits_replica(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.recovery(shard).is_none_or(|recovery| Recovery::share_tag(recovery.survivor, replica))
    }

    /// Makes a random number that of a replica which its shard admits.
    pub fn tag_number(&self, shard: ShardId, drawn: u64) -> u64 {
        self.recovery(shard).map_or(drawn, |it| drawn & !TAG_MASK | it.survivor.number() & TAG_MASK)
    }

    /// The first commands of a recovered stream shard. Its survivor may have missed any change of the topology.
    pub fn commands_after(&self, recovery: &Recovery, now: UnixMillis) -> Vec<Command> {
        let shard = recovery.shard;
        let settled = self.shard(shard).filter(|_| self.migration_of(shard).is_none());
        let peers = self.stream_shards().filter(|peer| peer.id != shard && !peer.is_unused());
        let resume = Resume {
            shard,
            recovery: recovery.number,
            now,
            peers: peers.map(|peer| peer.id).collect(),
            slot_epoch: settled.map_or(0, |shard| shard.slot_epoch),
            slots: settled.map(|shard| shard.slots.bounds()).unwrap_or_default(),
        };
        let map = self.has_migrated().then(|| MigrationCommand::SetMap(self.slot_map(shard)).into());
        let info = Command::ClusterInfo(Box::new(self.cluster_info()));
        [Command::Version(self.version), OutboxCommand::Resume(resume).into(), info]
            .into_iter()
            .chain(map)
            .collect()
    }
}
