//! How this node calls others about a shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use tonic::transport::Channel;

use crate::replica::convert;
use crate::transport::Peers;

#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    /// The low half of the cluster's id; zero until the cluster is known.
    pub(crate) cluster: Arc<AtomicU64>,
    pub(crate) peers: Arc<Peers>,
}

impl Caller {
    /// Returns the channel to a node and what the call must begin with, or `None` if the node's address is not known. The
    /// call is for whichever replica of the shard the node has.
    pub(crate) fn reach(&self, shard: ShardId, node: NodeId) -> Option<(Channel, wire::Target)> {
        let channel = self.peers.control(node)?;
        let [from, to] = [self.node, node].map(|node| ReplicaId::new(node, 0));
        Some((
            channel,
            convert::target(shard, from, to, self.cluster.load(Ordering::Relaxed), self.peers.process()),
        ))
    }
}
