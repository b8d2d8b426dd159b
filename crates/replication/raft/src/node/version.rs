//! Raises the cluster's version, which enables commands that earlier releases do not understand.
//!
//! The version is recorded in the metadata, because a node that is down cannot report which version it supports. It rises in two
//! ways:
//!
//! * To the version of this release, when an operator [finishes the upgrade](super::admin_client::AdminClient::finish_upgrade). Until then, nodes of the
//!   previous release can be members.
//! * To the version of the previous release, when a majority of an older cluster starts on this release and
//!   [no older node answers](check_peers). The nodes serve no client before that (`bootstrap/catch_up.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_types::NodeId;
use rivermark_types::versions::{PREVIOUS, PREVIOUS_RELEASE, PROTOCOL_VERSION};
use rivermark_wire::peer::Router;

use crate::error::FatalError;
use crate::node::bootstrap::discovery::probe::first_update;
use crate::node::options::NodeOptions;
use crate::node::peers::node_info::upgrade_required_error;
use crate::transport::Peers;

/// How long a node must run to have heard from every router.
pub const ROUTERS_KNOWN_AFTER: Duration = Duration::from_millis(5500);

/// Returns the version of the previous release. A simulated node of an older release requires its own.
pub(crate) fn required(options: &NodeOptions) -> u32 {
    PREVIOUS.min(options.protocol_version)
}

/// Checks that this release can operate a cluster.
///
/// # Errors
/// A message that names the release to go through.
pub fn check_upgrade_window(topology: &Topology) -> Result<(), String> {
    if topology.version() >= PREVIOUS {
        return Ok(());
    }
    Err(outside_window(topology.version()))
}

fn outside_window(version: u32) -> String {
    format!(
        "the cluster has version {version}, and this release needs {PREVIOUS}: upgrade all nodes to {PREVIOUS_RELEASE} first, and run \
         its `rivermark cluster finish-upgrade`. Or stop all nodes, and start them on this release"
    )
}

/// What a member has answered.
struct PeerVersions {
    node: NodeId,
    supported: u32,
    cluster: u32,
}

/// Checks that an old cluster has no running member of an earlier release.
pub(crate) async fn check_peers(
    peers: &Peers,
    topology: &Topology,
    options: &NodeOptions,
) -> Result<(), FatalError> {
    if topology.version() >= PREVIOUS {
        return Ok(());
    }
    // The configuration may have newer addresses than the topology.
    let others =
        topology.nodes().values().chain(&options.initial.nodes).filter(|node| node.id != options.node_id);
    let addresses: BTreeSet<_> = others.map(|node| (node.id, node.rpc_address.clone())).collect();
    let probes = addresses.into_iter().map(|(node, address)| async move {
        let update = first_update(peers, &address, &address).await?;
        let known = Topology::decode(&update.topology).ok()?;
        if known.cluster_id() != topology.cluster_id() {
            return None;
        }
        Some(PeerVersions { node, supported: update.protocol_version, cluster: known.version() })
    });
    let answers: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
    match older_peer(&answers, options.protocol_version) {
        None => Ok(()),
        Some(PeerVersions { node, cluster, .. }) => Err(FatalError::Outdated(format!(
            "node {node} runs an earlier release; {}",
            outside_window(*cluster)
        ))),
    }
}

fn older_peer(answers: &[PeerVersions], own_version: u32) -> Option<&PeerVersions> {
    // The cluster has risen while this node was down, and refuses the older node.
    if answers.iter().any(|peer| peer.cluster >= PREVIOUS) {
        return None;
    }
    answers.iter().find(|peer| peer.supported < own_version)
}

/// Checks that all nodes and routers run this release. A node that is down has `None`. What it reported before does not count, because
/// it may be in the middle of a downgrade.
pub(crate) fn check_support(nodes: &BTreeMap<NodeId, Option<u32>>, routers: &[Router]) -> Result<(), String> {
    for (node, supported) in nodes {
        match supported {
            Some(PROTOCOL_VERSION..) => {}
            Some(_) => return Err(upgrade_required_error(*node)),
            None => {
                return Err(format!(
                    "node {node} does not answer, and may run an earlier release: upgrade and start it, or remove it"
                ));
            }
        }
    }
    match routers.iter().find(|router| router.protocol_version < PROTOCOL_VERSION) {
        Some(Router { node, .. }) => {
            Err(format!("router {node} runs an earlier release and would stop: upgrade or stop it first"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_is_finished_only_if_every_process_supports_it() {
        for (node, router, expected) in [
            (Some(PROTOCOL_VERSION), PROTOCOL_VERSION, "Ok"),
            (Some(PROTOCOL_VERSION + 1), PROTOCOL_VERSION, "Ok"),
            (Some(PREVIOUS), PROTOCOL_VERSION, "node 2 runs an earlier release"),
            (None, PROTOCOL_VERSION, "node 2 does not answer"),
            (Some(PROTOCOL_VERSION), PREVIOUS, "router 100 runs an earlier release"),
        ] {
            let nodes = [(NodeId::new(1), Some(PROTOCOL_VERSION)), (NodeId::new(2), node)].into();
            let result =
                check_support(&nodes, &[Router { node: 100, protocol_version: router, ..Router::default() }]);
            assert!(format!("{result:?}").contains(expected), "{result:?}");
        }
    }

    #[test]
    fn an_older_peer_stops_a_node_unless_the_cluster_has_risen() {
        let older = PREVIOUS - 1;
        for (case, peers, is_stopped) in [
            ("nobody answers", &[][..], false),
            ("all run this release", &[(PROTOCOL_VERSION, 2), (PROTOCOL_VERSION, 2)], false),
            ("the first release reports no version", &[(PROTOCOL_VERSION, 1), (0, 1)], true),
            ("the upgrade to the previous release is unfinished", &[(PREVIOUS, older)], true),
            ("this node has missed the end of that upgrade", &[(PREVIOUS, PREVIOUS)], false),
            ("an older node has missed the rise", &[(PROTOCOL_VERSION, PREVIOUS), (older, older)], false),
        ] {
            let answer = |&(supported, cluster)| PeerVersions { node: NodeId::new(2), supported, cluster };
            let answers: Vec<_> = peers.iter().map(answer).collect();
            assert_eq!(older_peer(&answers, PROTOCOL_VERSION).is_some(), is_stopped, "{case}");
        }
    }
}
