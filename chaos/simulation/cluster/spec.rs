//! The size and the settings of a simulated cluster.

use rivermark_checkers::keyspace::PipelineOrder;
use rivermark_types::ShardId;

use crate::features::{Feature, Features};
use crate::history::HistorySizes;

#[derive(Clone, Copy, Debug)]
pub struct ClusterSpec {
    /// The number of initial nodes, which are numbered from 1.
    pub nodes: u64,
    /// The initial number of stream shards.
    pub shards: u32,
    /// The replication factor.
    pub replication: u32,
    /// Whether leaders serve reads under a lease.
    pub lease_reads: bool,
    /// Whether nodes scrub their disks while they run.
    pub scrubs: bool,
    pub pipeline_order: PipelineOrder,
    pub history: HistorySizes,
    /// Node n is in zone n modulo this. Zero is no zones.
    pub zones: u64,
    /// Whether replicas are polled and compared all the time, which takes too long with hundreds of shards.
    pub is_observed: bool,
    pub features: Features,
    /// The version that the nodes support at first.
    pub version: u32,
}

impl ClusterSpec {
    pub fn has(self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    /// Returns over how many hash tags a client spreads its keys. Each has its own shard, unless the cluster is resharded.
    pub fn tags(self) -> u32 {
        if self.has(Feature::Reshard) { 3 } else { self.shards }
    }

    /// Whether resharding has added a shard.
    pub fn is_added(self, shard: ShardId) -> bool {
        shard > ShardId::new(self.shards)
    }

    /// How many lost replicas a shard tolerates.
    pub fn minority(self) -> usize {
        (self.replication as usize - 1) / 2
    }
}
