//! What the topology keeps of a recovery.

use rivermark_types::{ReplicaId, ShardId, UnixMillis};

/// The low bits of a replica's number, which all replicas of a shard share from a recovery on.
pub(crate) const TAG_MASK: u64 = 0xffff;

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
