//! Looks up the replica that an incoming message is addressed to.
//!
//! A message for another node, another cluster, or a shard that this node does not host is rejected before it reaches a
//! replica, as is one from a second process with a peer's id. A misrouted vote or log entry must not count anywhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use tonic::Status;

use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::replica::Replica;

#[derive(Clone)]
pub(crate) struct ReplicaLookup {
    pub(crate) node: NodeId,
    /// The low half of the cluster's id; zero until the cluster is known.
    pub(crate) cluster: Arc<AtomicU64>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
}

impl ReplicaLookup {
    /// Returns the shard that a message is about if the message is for this node and comes from its cluster.
    pub(crate) fn shard(&self, target: Option<wire::Target>) -> Result<ShardId, Status> {
        let target = target.ok_or_else(|| Status::invalid_argument("the target is missing"))?;
        let this = self.node;
        if target.to_node != this.get() {
            let what = format!("this is node {this}, not node {}", target.to_node);
            return Err(Status::failed_precondition(what));
        }
        let own = self.cluster.load(Ordering::Relaxed);
        if own != 0 && target.cluster != own && !mutants::is_on(Mutant::IgnoreCluster) {
            let what = if target.cluster == 0 {
                "the sender does not belong to a cluster yet"
            } else {
                "this node belongs to another cluster"
            };
            return Err(Status::failed_precondition(what));
        }
        let sender = NodeId::new(target.from_node);
        self.view.admit(sender).map_err(Status::failed_precondition)?;
        if self.view.peers.is_connected_to_other_process(sender, target.from_process) {
            return Err(Status::failed_precondition(format!(
                "another process is already running as node {sender}"
            )));
        }
        Ok(ShardId::new(target.shard))
    }

    /// Returns the replica that a message is addressed to. A successor must not respond to a message for an earlier
    /// replica on this node, because it knows nothing of that replica's votes and acknowledgements.
    pub(crate) fn replica(&self, target: Option<wire::Target>) -> Result<Arc<Replica>, Status> {
        let (number, ack_watermark) =
            target.as_ref().map_or((0, None), |to| (to.to_replica, to.ack_watermark));
        let shard = self.shard(target)?;
        let replica = self.hosted.get(shard).ok_or_else(|| self.not_hosted(shard))?;
        if replica.id.number() != number && !mutants::is_on(Mutant::AnswerForOthers) {
            let meant = ReplicaId::new(self.node, number);
            let what = format!(
                "replica {meant} of shard {} no longer exists; this node has replica {}",
                replica.shard, replica.id
            );
            return Err(Status::data_loss(what));
        }
        replica.network.check_watermark(ack_watermark)?;
        Ok(replica)
    }

    fn not_hosted(&self, shard: ShardId) -> Status {
        let what = format!("node {} does not host shard {shard}", self.node);
        // Peers must learn whether a former replica is permanently gone. A damaged or rolled-back replica still has its
        // data while it waits for a successor.
        let is_gone = self.directory.has_lost(shard) || self.hosted.successor(shard).is_some();
        // The sender may not have learned of the removal yet.
        if is_gone && !self.view.topology().is_shard_removed(shard) {
            Status::data_loss(what)
        } else {
            Status::not_found(what)
        }
    }
}

pub(crate) fn engine_stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
