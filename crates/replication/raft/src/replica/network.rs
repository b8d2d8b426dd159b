//! A replica's side of the network: it addresses outgoing messages, attaches the receiver's ack watermark, and silences
//! the replica once it is found to be rolled back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::Mutex;
use rivermark_raft_log::{EntryCodec, LogError, RaftLog};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tiering::{PinSnapshot, Replication};
use rivermark_types::{NodeId, ReplicaId, ShardId, Term};
use rivermark_wire::raft as wire;
use tonic::Status;
use tonic::transport::Channel;

use crate::codec::Codec;
use crate::replica::convert;
use crate::replica::divergence::lineages::Lineages;
use crate::replica::snapshot::sending::SnapshotTransfers;
use crate::replica::watermarks::{AckWatermarks, QuorumEvidence};
use crate::runtime::watch;
use crate::transport::Peers;
use crate::transport::heartbeats::Heartbeats;
use crate::type_config::{LeaderId, Vote};

/// The sender of one replica's messages. It also makes the engine's clients ([`crate::replica::peer_client`]).
#[derive(Clone)]
pub(crate) struct ReplicaNetwork {
    pub(crate) shard: ShardId,
    /// The replica that sends.
    pub(crate) replica: ReplicaId,
    pub(crate) log: RaftLog,
    pub(crate) peers: Arc<Peers>,
    pub(crate) heartbeats: Arc<Heartbeats>,
    /// The low half of the cluster's id; zero until the cluster is known.
    pub(crate) cluster: Arc<AtomicU64>,
    pub(crate) watermarks: Arc<AckWatermarks>,
    pub(crate) lineages: Arc<Lineages>,
    pub(crate) pin_snapshot: PinSnapshot,
    pub(crate) quorum_evidence: Arc<Mutex<QuorumEvidence>>,
    /// The snapshots that this replica is sending.
    pub(crate) snapshot_transfers: Arc<SnapshotTransfers>,
    /// The index of the last log entry that the engine has appended.
    pub(crate) log_end: watch::Sender<u64>,
    /// The index of the last log entry whose commit must not be held back from followers.
    pub(crate) urgent_commit: watch::Sender<u64>,
    /// Whether this replica has found that it was rolled back. It must then send no more messages.
    pub(crate) was_rolled_back: Arc<AtomicBool>,
    pub(crate) on_rollback: Arc<dyn Fn(ShardId) + Send + Sync>,
}

impl ReplicaNetwork {
    /// Derives the network of a replica that is about to start from the node's template.
    pub(crate) fn for_replica(&self, shard: ShardId, replica: ReplicaId) -> Result<Self, LogError> {
        let first_vote = self.log.shard(shard).vote()?.map(|vote| vote.leader);
        let quorum_evidence = Arc::new(Mutex::new(QuorumEvidence::new(replica, first_vote)));
        Ok(Self {
            shard,
            replica,
            log_end: Default::default(),
            urgent_commit: Default::default(),
            quorum_evidence,
            was_rolled_back: Default::default(),
            snapshot_transfers: Default::default(),
            ..self.clone()
        })
    }

    /// Returns the history that a follower compares its log with, see [`crate::replica::divergence`].
    pub(crate) async fn history(&self) -> Result<Vec<wire::LeaderRun>, Status> {
        Ok(self.lineages.summary(self.replica, self.log.shard(self.shard)).await?.history.into_wire())
    }

    /// Returns the header of a message to a replica.
    pub(crate) fn target(&self, peer: ReplicaId) -> wire::Target {
        convert::target(
            self.shard,
            self.replica,
            peer,
            self.cluster.load(Ordering::Relaxed),
            self.peers.process(),
        )
    }

    /// Like [`Self::target`], with this node's ack watermark for that replica.
    pub(crate) fn target_with_watermark(&self, peer: ReplicaId) -> wire::Target {
        let ack_watermark = self.watermarks.of(self.shard, peer).map(convert::watermark_to_wire);
        wire::Target { ack_watermark, ..self.target(peer) }
    }

    /// The vote in a peer's response, as the engine may see it. See [`without_lost_vote`].
    pub(crate) fn filter_vote(&self, vote: Vote, peer: ReplicaId) -> Vote {
        without_lost_vote(vote, self.replica, self.queued_term().get(), peer)
    }

    /// The term of the last vote that the log was given, which may not be durable yet.
    pub(crate) fn queued_term(&self) -> Term {
        let vote = self.log.shard(self.shard).vote().ok().flatten();
        vote.map(|vote| vote.leader.term).unwrap_or_default()
    }

    /// Compares another node's ack watermark for this replica with the replica's log.
    ///
    /// # Errors
    /// This call or an earlier one has shown that the replica was rolled back.
    pub(crate) fn check_watermark(&self, ack_watermark: Option<wire::LogId>) -> Result<(), Status> {
        let ack_watermark = ack_watermark.filter(|_| !mutants::is_on(Mutant::KeepSilent));
        let ack_watermark = ack_watermark.map(convert::watermark_from_wire);
        if ack_watermark.is_some_and(|watermark| {
            watermark.is_rolled_back_in(
                &self.log.shard(self.shard),
                &self.quorum_evidence,
                self.watermarks.members(self.shard),
            )
        }) && !self.was_rolled_back.swap(true, Ordering::Relaxed)
        {
            (self.on_rollback)(self.shard);
        }
        if self.was_rolled_back.load(Ordering::Relaxed) {
            let what = format!(
                "replica {} of shard {} has lost log entries that it had acknowledged",
                self.replica, self.shard
            );
            return Err(Status::failed_precondition(what));
        }
        Ok(())
    }
}

/// A peer may hold a vote for this replica from a term that the replica has lost with a restored directory. The engine would
/// adopt it without ending its current campaign or leadership. A later vote for the peer makes it a follower instead.
fn without_lost_vote(vote: Vote, own: ReplicaId, own_term: u64, peer: ReplicaId) -> Vote {
    let LeaderId { term, node_id } = vote.leader_id;
    if node_id != own || term <= own_term {
        return vote;
    }
    Vote { leader_id: LeaderId { term: term.saturating_add(1), node_id: peer }, committed: false }
}

impl Replication for ReplicaNetwork {
    fn shard(&self) -> ShardId {
        self.shard
    }

    fn node(&self) -> NodeId {
        self.replica.node()
    }

    fn log(&self) -> &RaftLog {
        &self.log
    }

    fn channel_to(&self, node: NodeId) -> Option<(Channel, wire::Target)> {
        Some((self.peers.channel(node)?, self.target(ReplicaId::new(node, 0))))
    }

    fn extend_transfer(&self, to: ReplicaId) -> bool {
        self.snapshot_transfers.note_progress(to, 1)
    }

    fn payload_of(&self, stored: rivermark_raft_log::StoredEntry) -> std::io::Result<Option<Bytes>> {
        match Codec::decode(convert::log_id_from_log(stored.id), stored.payload)?.payload {
            EntryPayload::Normal(payload) => Ok(Some(payload.0)),
            EntryPayload::Blank | EntryPayload::Membership(_) => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_vote_for_this_replica_that_it_does_not_remember_is_replaced() {
        let vote = |term, node: u64, committed| Vote {
            leader_id: LeaderId { term, node_id: node.into() },
            committed,
        };
        let substitute = |seen| without_lost_vote(seen, 2.into(), 4, 1.into());
        for kept in [vote(3, 2, true), vote(4, 2, false), vote(4, 2, true), vote(5, 3, true)] {
            assert_eq!(substitute(kept), kept);
        }
        assert_eq!([false, true].map(|committed| substitute(vote(5, 2, committed))), [vote(6, 1, false); 2]);
    }
}
