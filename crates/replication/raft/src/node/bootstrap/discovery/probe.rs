//! Asks the process at an address for its identity.

use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_types::NodeId;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;

use crate::node::bootstrap::discovery::rules::PeerIdentity;
use crate::node::peers::node_info::NodeInfo;
use crate::transport::Peers;

/// A process that takes longer counts as absent.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Uses a connection of its own, because an existing one may lead to a process that no longer has the address. Every release
/// answers the call, and a request without a node id registers no caller.
pub(crate) async fn probe(peers: &Peers, address: &str) -> Option<PeerIdentity> {
    probe_as(peers, address, address).await
}

/// Like [`probe`], for a process whose certificate is issued for the host of `name`.
pub(crate) async fn probe_as(peers: &Peers, address: &str, name: &str) -> Option<PeerIdentity> {
    let update = first_update(peers, address, name).await?;
    Some(identity_from_wire(&update, Topology::decode(&update.topology).ok().as_ref()))
}

pub(crate) async fn first_update(peers: &Peers, address: &str, name: &str) -> Option<wire::TopologyUpdate> {
    let mut client = RaftClient::new(peers.direct_channel(address, name)?)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
    let first = async {
        let mut updates = client.watch_topology(wire::WatchTopologyRequest::default()).await.ok()?;
        updates.get_mut().message().await.ok()?
    };
    tokio::time::timeout(PROBE_TIMEOUT, first).await.ok()?
}

pub(crate) fn identity_from_wire(update: &wire::TopologyUpdate, topology: Option<&Topology>) -> PeerIdentity {
    let members = topology.into_iter().flat_map(|topology| topology.nodes().values());
    PeerIdentity {
        node: (update.node != 0).then(|| NodeId::new(update.node)),
        process: update.process,
        address: Some(update.rpc_address.clone()).filter(|address| !address.is_empty()),
        cluster: NodeInfo::from_wire(update).cluster.or(topology.and_then(Topology::cluster_id)),
        members: members.map(|node| (node.id, node.rpc_address.clone())).collect(),
    }
}
