//! Addresses this node's shard RPCs to other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use tonic::transport::Channel;

use crate::replica::convert;
use crate::transport::Peers;

#[derive(Clone)]
pub(crate) struct RpcCaller {
    pub(crate) node: NodeId,
    /// The low half of the cluster's id; zero until the cluster is known.
    pub(crate) cluster: Arc<AtomicU64>,
    pub(crate) peers: Arc<Peers>,
}

impl RpcCaller {
    /// Returns the channel to a node and the target header for the call, or `None` if the node's address is unknown.
    /// The call goes to whichever replica of the shard the node has.
    pub(crate) fn channel_to(&self, shard: ShardId, node: NodeId) -> Option<(Channel, wire::Target)> {
        let channel = self.peers.control(node)?;
        let [from, to] = [self.node, node].map(|node| ReplicaId::new(node, 0));
        Some((
            channel,
            convert::target(shard, from, to, self.cluster.load(Ordering::Relaxed), self.peers.process()),
        ))
    }
}
