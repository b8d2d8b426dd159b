//! This node's handle for reading and changing the cluster's metadata.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Command, Rejection, Topology};
use rivermark_protocol::ReplyError;
use rivermark_raft::RaftNode;
use rivermark_router::Observation;
use rivermark_types::{LogIndex, NodeId, ShardId};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cluster::reply::{internal, metadata_error};

pub struct ClusterHandle {
    pub raft: Arc<RaftNode>,
    topology: watch::Receiver<Arc<Topology>>,
    /// How long a metadata change may take to reach this node.
    change_timeout: Duration,
}

impl ClusterHandle {
    pub fn new(raft: Arc<RaftNode>, retry_ms_max: u64) -> Self {
        Self { topology: raft.topology(), raft, change_timeout: Duration::from_millis(retry_ms_max) }
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.raft.node_id()
    }

    /// The latest topology that this node knows.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    pub fn watch_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.topology.clone()
    }

    /// Whether this node is the coordinator, as far as it knows.
    pub fn leads_metadata(&self) -> bool {
        self.raft.has_caught_up() && self.raft.leader_of(ShardId::METADATA) == Some(self.id())
    }

    /// Which node leads each shard, and which nodes do not answer, as far as this node knows.
    pub fn observation(&self) -> Observation {
        let topology = self.topology();
        // Nobody watches a node that was removed, so it would never count as unreachable.
        let leader_of = |shard| self.raft.leader_of(shard).filter(|leader| topology.node(*leader).is_some());
        let leaders = topology.shards().keys().filter_map(|shard| Some((*shard, leader_of(*shard)?)));
        let up = self.raft.peers_up();
        let up = up.borrow();
        let others = topology.nodes().keys().filter(|node| **node != self.id() && !up.contains(node));
        Observation { local: self.id(), leaders: leaders.collect(), unreachable: others.copied().collect() }
    }

    /// How many log entries this node's replicas have applied, all together. Clients see it as the replication offset.
    pub fn applied_total(&self) -> u64 {
        self.raft.statuses().iter().map(|replica| position(replica.applied)).sum()
    }

    /// Changes the cluster's metadata. Returns the epoch of the change once this node knows a topology that has it.
    ///
    /// # Errors
    /// The cluster has no leader, or this node did not learn of the change in time.
    pub async fn change(&self, command: Command) -> Result<Result<u64, Rejection>, ReplyError> {
        let outcome = self.raft.propose_metadata(command).await.map_err(|error| metadata_error(&error))?;
        let epoch = match outcome.into_result() {
            Ok(epoch) => epoch,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let mut topology = self.watch_topology();
        let known = topology.wait_for(|topology| topology.epoch() >= epoch);
        timeout(self.change_timeout, known)
            .await
            .map_err(|_| ReplyError::OutcomeUnknown)?
            .map_err(internal)?;
        Ok(Ok(epoch))
    }
}

/// Zero means that there is no log entry.
pub fn position(index: Option<LogIndex>) -> u64 {
    index.map_or(0, LogIndex::get)
}
