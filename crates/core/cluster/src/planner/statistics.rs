//! What the planner needs to know besides the topology. These are observations, and may be stale.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Add;

use rivermark_types::room::{Room, exceeds_fill};
use rivermark_types::{NodeId, ShardId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The nodes that respond.
    pub nodes: BTreeMap<NodeId, NodeStatistics>,
    pub shards: BTreeMap<ShardId, ShardStatistics>,
}

/// Bytes, as each of a node's limits counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// For `maxmemory`.
    pub stored: u64,
    pub memory: u64,
    pub disk: u64,
}

impl Size {
    pub const UNLIMITED: Self = Self { stored: u64::MAX, memory: u64::MAX, disk: u64::MAX };

    /// What some of a shard's slots hold, if its data is spread evenly.
    pub(crate) fn part(self, slots: usize, of: usize) -> Self {
        let scale = |bytes: u64| {
            u64::try_from(u128::from(bytes) * slots as u128 / of.max(1) as u128).unwrap_or(u64::MAX)
        };
        Self { stored: scale(self.stored), memory: scale(self.memory), disk: scale(self.disk) }
    }
}

impl Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            stored: self.stored.saturating_add(other.stored),
            memory: self.memory.saturating_add(other.memory),
            disk: self.disk.saturating_add(other.disk),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeStatistics {
    pub used: Size,
    pub limit: Size,
    pub room: Room,
    /// How fast it receives replicas; `None` if there is no limit.
    pub bytes_per_second: Option<u64>,
}

impl NodeStatistics {
    /// The statistics of a new node with the same limits.
    pub fn emptied(self) -> Self {
        Self { used: Size::default(), ..self }
    }

    /// The resource of which the node would use too much if it received this much more.
    pub(super) fn lacks_room_for(&self, more: Size) -> Option<&'static str> {
        let used = self.used + more;
        if exceeds_fill(used.stored, self.limit.stored) {
            Some("maxmemory")
        } else if exceeds_fill(used.memory, self.limit.memory) {
            Some("memory")
        } else if !self.room.can_hold(used.disk) {
            Some("disk")
        } else {
            None
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatistics {
    /// The size of one replica.
    pub size: Size,
    /// The size of its next snapshot.
    pub snapshot: u64,
    /// The part of its size on disk that is the log.
    pub log: u64,
    pub has_leader: bool,
    /// Whether its committed membership is one voter on each node that the topology places it on.
    pub is_settled: bool,
    /// The nodes that are still receiving a replica, each with the bytes that are left.
    pub incoming: BTreeMap<NodeId, u64>,
    /// The members on nodes that the topology no longer places it on. `None` if that is not known.
    pub outgoing: Option<BTreeSet<NodeId>>,
    /// The id of the last migration into this shard that all its members have purged from their logs. Zero unless all of them
    /// report, and the membership is committed.
    pub purged_attach: u64,
    /// For how long the observer has seen it without a leader. It tells a new shard that is stuck from one that is starting.
    pub leaderless_ms: u64,
    /// Whether its time is ahead of its replicas' clocks.
    pub is_time_ahead: bool,
}

impl ShardStatistics {
    /// Whether its membership has yet to follow the topology, as far as that is known.
    pub(super) fn is_moving(&self) -> bool {
        !self.is_settled && (self.has_leader || self.outgoing.as_ref().is_none_or(|nodes| !nodes.is_empty()))
    }

    /// Whether the shard may still count on a node that the topology does not place it on.
    pub(super) fn may_need(&self, node: NodeId) -> bool {
        self.outgoing.as_ref().map_or(!self.is_settled, |nodes| nodes.contains(&node))
    }
}

impl Statistics {
    pub(crate) fn shard(&self, shard: ShardId) -> &ShardStatistics {
        static UNKNOWN: ShardStatistics = ShardStatistics {
            size: Size { stored: 0, memory: 0, disk: 0 },
            snapshot: 0,
            log: 0,
            has_leader: false,
            is_settled: false,
            incoming: BTreeMap::new(),
            outgoing: None,
            purged_attach: 0,
            leaderless_ms: 0,
            is_time_ahead: false,
        };
        self.shards.get(&shard).unwrap_or(&UNKNOWN)
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// What a shard adds to the load of a node. Small shards all weigh the same, so that their numbers are balanced, and a few more
    /// entries never cause a move.
    pub(super) fn weight(&self, shard: ShardId) -> u64 {
        const UNIT_BYTES: u64 = 64 << 20;
        1 + self.shard(shard).size.stored / UNIT_BYTES
    }
}
