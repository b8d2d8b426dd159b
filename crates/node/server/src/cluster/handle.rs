//! This node's handle for reading and changing the cluster's metadata.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Command, Rejection, Topology};
use rivermark_commands::command::Step;
use rivermark_commands::query::ReplySize;
use rivermark_commands::{NoBlobs, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::RaftNode;
use rivermark_router::Observation;
use rivermark_stream::Machine;
use rivermark_stream::reply_size;
use rivermark_types::{LogIndex, NodeId, ShardId, StreamKey};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cluster::reply::{internal, metadata_error};

/// The outcome of a write stays in its session for a while, beside the encoded reply.
pub const WRITE_REPLY_COPIES: usize = 2;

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

    /// Whether some shard with slots has no leader that this node reaches.
    pub fn lacks_leader(&self) -> bool {
        let observation = self.observation();
        self.topology().slot_owners().any(|shard| observation.leader_of(shard).is_none())
    }

    /// How many log entries this node's replicas have applied, all together. Clients see it as the replication offset.
    pub fn applied_total(&self) -> u64 {
        self.raft.statuses().iter().map(|replica| position(replica.applied)).sum()
    }

    /// Unlike [`Self::topology`], the result has every change that was just made through another node.
    ///
    /// # Errors
    /// The cluster has no leader.
    pub async fn current_topology(&self) -> Result<Arc<Topology>, ReplyError> {
        self.change(Command::noop()).await?.map_err(internal)?;
        Ok(self.topology())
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

/// Foresees large replies from this node's own replicas, so that they can wait for `maxmemory-clients` before they exist. A replica
/// may be behind, and without one the estimate is 0.
impl ClusterHandle {
    pub fn reply_bytes_at(&self, shard: ShardId, command: &rivermark_commands::Command) -> usize {
        WRITE_REPLY_COPIES * self.estimate(shard, |machine| reply_size::reply_bytes(machine, command))
    }

    pub fn command_reply_bytes(&self, command: &rivermark_commands::Command) -> usize {
        if !command.returns_data() {
            return 0;
        }
        self.shards_of(command.keys()).into_iter().map(|shard| self.reply_bytes_at(shard, command)).sum()
    }

    pub fn query_reply_bytes(&self, query: &Query) -> usize {
        let of_shard = |shard| {
            self.estimate(shard, |machine| machine.estimate_bytes(machine.last_stamp(), query, &NoBlobs))
        };
        self.shards_of(query.keys()).into_iter().map(of_shard).sum()
    }

    pub fn step_reply_bytes(&self, step: &Step) -> usize {
        match step {
            Step::Command(command) => self.command_reply_bytes(command),
            Step::Query(query) => WRITE_REPLY_COPIES * self.query_reply_bytes(query),
        }
    }

    /// Whether a read is cheap enough for every replica to answer it. Without a replica, only the query itself can show that.
    pub fn is_small_read(&self, shard: ShardId, query: &Query) -> bool {
        let size = query.reply_size();
        match size {
            ReplySize::Fixed => true,
            ReplySize::Unknown => false,
            ReplySize::Bounded | ReplySize::Variable => match self.raft.replica(shard) {
                Some(replica) => replica.with_machine(|machine: &Machine| {
                    machine.small_answer(machine.last_stamp(), query).is_some()
                }),
                None => size == ReplySize::Bounded,
            },
        }
    }

    fn shards_of<'a>(&self, keys: impl Iterator<Item = &'a StreamKey>) -> BTreeSet<ShardId> {
        let topology = self.topology();
        keys.filter_map(|key| topology.shard_of(key.slot())).collect()
    }

    /// A request for a shard without a leader must not hold the budget while it waits.
    fn estimate(&self, shard: ShardId, estimate: impl FnOnce(&Machine) -> usize) -> usize {
        let replica =
            self.raft.replica(shard).filter(|replica| replica.leadership().borrow().leader.is_some());
        replica.map_or(0, |replica| replica.with_machine(estimate))
    }
}

/// Zero means that there is no log entry.
pub fn position(index: Option<LogIndex>) -> u64 {
    index.map_or(0, LogIndex::get)
}
