//! How a replica talks to others: which messages name whom, what they remind the receiver of, and whether the replica may still
//! talk at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rivermark_raft_log::{LogError, RaftLog};
use rivermark_types::{ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use tonic::Status;

use crate::mutants::{self, Mutant};
use crate::replica::convert;
use crate::replica::divergence::histories::Histories;
use crate::replica::snapshot::sending::Passages;
use crate::replica::watermarks::{Memory, SinceStart};
use crate::transport::Peers;
use crate::transport::heartbeats::Heartbeats;

/// The sender of one replica's messages. It also makes the engine's clients ([`crate::replica::peer_client`]).
#[derive(Clone)]
pub(crate) struct Speaker {
    pub(crate) shard: ShardId,
    /// The replica that sends.
    pub(crate) replica: ReplicaId,
    pub(crate) log: RaftLog,
    pub(crate) peers: Arc<Peers>,
    pub(crate) heartbeats: Arc<Heartbeats>,
    /// The low half of the cluster's id; zero until the cluster is known.
    pub(crate) cluster: Arc<AtomicU64>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) histories: Arc<Histories>,
    pub(crate) since_start: Arc<Mutex<SinceStart>>,
    /// The snapshots that this replica is sending.
    pub(crate) passages: Arc<Passages>,
    /// Whether this replica has found out that it forgot something. It must not talk to others any more then.
    pub(crate) has_forgotten: Arc<AtomicBool>,
    pub(crate) on_forgotten: Arc<dyn Fn(ShardId) + Send + Sync>,
}

impl Speaker {
    /// Returns the speaker of a replica that is about to start, given that of its node.
    pub(crate) fn for_replica(&self, shard: ShardId, replica: ReplicaId) -> Result<Self, LogError> {
        let first_vote = self.log.shard(shard).vote()?.map(|vote| vote.leader);
        let since_start = Arc::new(Mutex::new(SinceStart::new(replica, first_vote)));
        let (has_forgotten, passages) = Default::default();
        Ok(Self { shard, replica, since_start, has_forgotten, passages, ..self.clone() })
    }

    /// Returns what a follower compares its log with, see [`crate::replica::divergence`].
    pub(crate) fn history(&self) -> Result<Vec<wire::LeaderRun>, Status> {
        let summary = self.histories.summarize(self.replica, &self.log.shard(self.shard));
        Ok(summary.map_err(|error| Status::unavailable(error.to_string()))?.history.into_wire())
    }

    /// Returns what a message to a replica begins with.
    pub(crate) fn target(&self, peer: ReplicaId) -> wire::Target {
        convert::target(
            self.shard,
            self.replica,
            peer,
            self.cluster.load(Ordering::Relaxed),
            self.peers.process(),
        )
    }

    /// Like [`Self::target`], with what this node remembers about that replica.
    pub(crate) fn reminding_target(&self, peer: ReplicaId) -> wire::Target {
        let remembered = self.memory.of(self.shard, peer).map(convert::promise_to_wire);
        wire::Target { remembered, ..self.target(peer) }
    }

    /// Compares what another node remembers about this replica with what the replica has.
    ///
    /// # Errors
    /// The replica has forgotten something, as this call or an earlier one has shown.
    pub(crate) fn check_memory(&self, remembered: Option<wire::LogId>) -> Result<(), Status> {
        let remembered = remembered.filter(|_| !mutants::is_on(Mutant::KeepSilent));
        let remembered = remembered.map(convert::promise_from_wire);
        if remembered.is_some_and(|promise| {
            promise.is_forgotten_by(
                &self.log.shard(self.shard),
                &self.since_start,
                self.memory.members(self.shard),
            )
        }) && !self.has_forgotten.swap(true, Ordering::Relaxed)
        {
            (self.on_forgotten)(self.shard);
        }
        if self.has_forgotten.load(Ordering::Relaxed) {
            let what = format!(
                "replica {} of shard {} has forgotten what it acknowledged",
                self.replica, self.shard
            );
            return Err(Status::failed_precondition(what));
        }
        Ok(())
    }
}
