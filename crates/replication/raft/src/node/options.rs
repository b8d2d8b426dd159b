//! The options with which a node starts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Node, assign_replicas};
use rivermark_commands::MachineKind;
use rivermark_fs::SharedFileSystem;
use rivermark_store::Cache;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tiering::HistoryOptions;
use rivermark_types::{Clock, NodeId, ShardId};

use crate::error::StartError;
use crate::node::session_seed::NODE_ID_MAX;
use crate::replica::apply::EffectSink;
use crate::timing::Timing;
use crate::transport::dialer::Dialer;

/// The usual value of [`NodeOptions::snapshot_log_bytes`].
pub const SNAPSHOT_LOG_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;

#[derive(Clone)]
pub struct NodeOptions {
    /// No other node may ever have the same id.
    pub node_id: NodeId,
    pub role: Role,
    pub fs: SharedFileSystem,
    /// The directory for the identity, log, snapshots and cache.
    pub data_dir: PathBuf,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Makes connections to peers.
    pub dialer: Arc<dyn Dialer>,
    /// The nodes that the cluster is bootstrapped with. A node that joins later contacts these.
    pub initial: InitialCluster,
    /// This node's addresses. If the topology has different ones, the node updates it.
    pub advertised: Node,
    /// How long a node with an empty directory waits for calls from an existing cluster before it bootstraps a new one.
    pub bootstrap_delay: Duration,
    /// `host:port` with the RPC addresses of all nodes that exist. None may be a member of a cluster if this node is to bootstrap one.
    pub discovery_name: Option<String>,
    /// Empty if the node has none. If the topology has another, the node updates it.
    pub zone: String,
    /// Caches the topology, in case no peer is reachable at the next start.
    pub cache: Option<Arc<Cache>>,
    pub timing: Timing,
    pub log: rivermark_raft_log::Options,
    /// A snapshot of a shard is taken once its log has grown by this many bytes, or later if its last snapshot is large.
    pub snapshot_log_bytes: u64,
    pub history: HistoryOptions,
    pub scrub: ScrubOptions,
    /// The minimum interval between two comparisons of the replicas of all shards led here. Zero disables them.
    pub compare_every: Duration,
    /// The latest cluster version that this node supports.
    pub protocol_version: u32,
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
            return refuse("node ids must be between 1 and 1048575");
        }
        if nodes.is_empty() || ids.len() != nodes.len() {
            return refuse("initial-nodes must list at least one node, and each node id only once");
        }
        if *shards == 0 || *replication == 0 || *replication as usize > nodes.len() {
            return refuse(
                "shards and replication must be at least 1, and replication must not exceed the number of initial nodes",
            );
        }
        if election_min_ms >= election_max_ms || election_min_ms * 2 <= heartbeat_ms * 5 {
            return refuse(
                "the minimum election timeout must exceed 2.5 heartbeat intervals and be less than the maximum",
            );
        }
        Ok(())
    }
}

pub(crate) fn history_files(options: HistoryOptions) -> rivermark_history::Options {
    let HistoryOptions { file_bytes, frame_bytes, window_blobs, open_files, .. } = options;
    rivermark_history::Options {
        file_bytes,
        frame_bytes,
        window_blobs,
        open_files,
        skips_names: mutants::is_on(Mutant::SkipFingerprint),
    }
}

/// Settings of the background scrub, which checks the disk for damage. The node also checks at every start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubOptions {
    /// Zero turns it off.
    pub bytes_per_second: u64,
    /// How long to wait between two passes.
    pub interval: Duration,
}

impl ScrubOptions {
    pub const OFF: Self = Self { bytes_per_second: 0, interval: Duration::MAX };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Holds the replicas that the topology places on it.
    Replica,
    /// Holds no replicas. It follows the topology and forwards requests.
    Router,
}

/// The cluster's bootstrap configuration. It must be the same on all nodes named here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    /// The initial nodes. Later, their addresses are fallbacks for those in the topology.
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

    /// The nodes that host a shard at bootstrap.
    pub(crate) fn initial_replicas(&self, shard: ShardId) -> Vec<NodeId> {
        assign_replicas(&self.node_ids(), shard, self.replication as usize)
    }
}
