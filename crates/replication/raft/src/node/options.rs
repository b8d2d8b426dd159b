//! The options with which a node starts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Node, assign_replicas};
use rivermark_commands::MachineKind;
use rivermark_fs::SharedFileSystem;
use rivermark_store::Cache;
use rivermark_types::{Clock, NodeId, ShardId};

use crate::error::StartError;
use crate::node::session_seed::NODE_ID_MAX;
use crate::replica::apply::EffectSink;
use crate::timing::Timing;
use crate::transport::dialer::Dialer;

/// The usual value of [`NodeOptions::snapshot_log_bytes`].
pub const SNAPSHOT_LOG_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;

pub struct NodeOptions {
    /// No other node may ever have the same id.
    pub node_id: NodeId,
    pub role: Role,
    pub fs: SharedFileSystem,
    /// The folder for the identity, log, snapshots and cache.
    pub data_dir: PathBuf,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Makes connections to peers.
    pub dialer: Arc<dyn Dialer>,
    /// The nodes that the cluster is founded with. A node that joins later asks these.
    pub initial: InitialCluster,
    /// The addresses at which this node can be reached. If the topology has others, the node tells the cluster.
    pub advertised: Node,
    /// How long a node with an empty directory waits for calls from an existing cluster before it bootstraps a new one.
    pub bootstrap_delay: Duration,
    /// Remembers the topology for a start at which no peer answers.
    pub cache: Option<Arc<Cache>>,
    pub timing: Timing,
    pub log: rivermark_raft_log::Options,
    /// A snapshot of a shard is taken once its log has grown by this many bytes, or later if its last snapshot is large.
    pub snapshot_log_bytes: u64,
    pub scrub: Scrub,
    /// The least time between two comparisons of the replicas of all shards led here. Zero turns them off.
    pub compare_every: Duration,
    /// The machine of the shards that hold streams.
    pub streams: MachineKind,
    pub effect_sink: Arc<dyn EffectSink>,
}

impl NodeOptions {
    /// Refuses options that cannot work.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let refuse = |what: &str| Err(StartError::Options(what.to_owned()));
        let InitialCluster { nodes, shards, replication } = &self.initial;
        let Timing { heartbeat_ms, election_min_ms, election_max_ms, .. } = self.timing;
        let ids = self.initial.node_ids();
        if !(1..=NODE_ID_MAX).contains(&self.node_id.get()) {
            return refuse("node ids run from 1 to 1048575");
        }
        if nodes.is_empty() || ids.len() != nodes.len() {
            return refuse("the initial nodes must be named, each once");
        }
        if *shards == 0 || *replication == 0 || *replication as usize > nodes.len() {
            return refuse(
                "shards and replication must be at least 1, and replication no more than the initial nodes",
            );
        }
        if election_min_ms >= election_max_ms || election_min_ms * 2 <= heartbeat_ms * 5 {
            return refuse(
                "elections must wait longer than two and a half heartbeats, and the greatest wait must exceed the least",
            );
        }
        Ok(())
    }
}

/// How a node looks for damage on its disk while it runs. It also looks at every start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scrub {
    /// Zero turns it off.
    pub bytes_per_second: u64,
    /// How long to wait between two passes.
    pub interval: Duration,
}

impl Scrub {
    pub const OFF: Self = Self { bytes_per_second: 0, interval: Duration::MAX };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Holds the replicas that the topology places on it.
    Replica,
    /// Holds no replicas. It follows the topology and forwards requests.
    Router,
}

/// The cluster as it is founded. All nodes named here must have the same configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    /// The founding nodes. Later, their addresses are tried where those of the topology do not answer.
    pub nodes: Vec<Node>,
    /// The number of shards that hold streams.
    pub shards: u32,
    /// The number of replicas of each shard, including the metadata shard.
    pub replication: u32,
}

impl InitialCluster {
    pub(crate) fn node_ids(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// The nodes on which a shard begins.
    pub(crate) fn founders_of(&self, shard: ShardId) -> Vec<NodeId> {
        assign_replicas(&self.node_ids(), shard, self.replication as usize)
    }
}
