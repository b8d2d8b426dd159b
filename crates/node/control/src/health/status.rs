//! A node's description of itself, and the names and addresses in a [status](rivermark_inspect::status).

use std::path::PathBuf;

use rivermark_config::{AddressView, InitialNode, Role};
use rivermark_inspect::status::ClusterStatus;
use rivermark_raft::RaftRole;
use serde::{Deserialize, Serialize};

/// The response of `GET /v1/node`, whether or not the node belongs to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalNodeInfo {
    pub role: Role,
    /// With the advertised addresses, which are the ones for the topology.
    pub node: InitialNode,
    /// With the external addresses. Only for a request that was sent to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<InitialNode>,
    /// The configuration file on the node's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_file: Option<PathBuf>,
}

impl LocalNodeInfo {
    /// The node with the addresses at which the sender of the request reaches it.
    pub fn reachable(&self) -> &InitialNode {
        self.external.as_ref().unwrap_or(&self.node)
    }
}

/// The name of a role in statuses and metrics.
pub fn role_name(role: RaftRole) -> &'static str {
    match role {
        RaftRole::Leader => "leader",
        RaftRole::Follower => "follower",
        RaftRole::Candidate => "candidate",
        RaftRole::Learner => "learner",
        RaftRole::Stopped => "stopped",
    }
}

/// Replaces the advertised addresses with those that a client can reach.
pub fn translate(mut status: ClusterStatus, view: AddressView<'_>) -> ClusterStatus {
    let of_nodes = status.nodes.iter_mut().flat_map(|node| {
        [&mut node.resp_address, &mut node.resp_tls_address, &mut node.rpc_address, &mut node.http_address]
    });
    let of_routers =
        status.routers.iter_mut().flat_map(|router| [&mut router.resp_address, &mut router.http_address]);
    for address in of_nodes.chain(of_routers) {
        *address = view.translate(address);
    }
    status
}
