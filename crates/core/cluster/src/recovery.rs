//! Recoveries: a shard that has lost most of its replicas goes on from one of them. See decision 0038.

pub(crate) mod record;

use rivermark_commands::Command;
use rivermark_commands::command::{MigrationCommand, OutboxCommand, Resume};
use rivermark_types::{ReplicaId, ShardId, UnixMillis};

use self::record::{Recovery, TAG_MASK};
use crate::topology::Topology;

/// More shards than the lost log entries of the metadata shard can have added. Their replicas may return.
pub(crate) const SHARD_IDS_SKIPPED: u32 = 10_000;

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
