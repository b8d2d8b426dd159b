//! Raises the cluster's version, which enables commands that earlier releases do not understand.
//!
//! The version is recorded in the metadata, because a node that is down cannot report which version it supports. An
//! upgraded cluster records it only when it first needs it. Until then, its nodes can be downgraded to the earlier
//! release.

use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_cluster::Command;
use rivermark_types::NodeId;
use rivermark_types::versions::{PROTOCOL_VERSION, first_release_with};
use tokio::time::timeout;

use crate::node::cluster_view::ClusterView;
use crate::node::metadata::MetadataProposer;
use crate::node::peers::node_info::upgrade_required_error;

/// How long it may take to notice that a node has started.
const PEERS_UP_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long the recorded version may take to arrive at this node.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns once this node's topology has the version. The error is human-readable.
pub(crate) async fn require(
    view: &ClusterView,
    metadata: &MetadataProposer,
    version: u32,
) -> Result<(), String> {
    let own = metadata.caller.node;
    let (mut topology, mut up) = (view.follow_topology(), view.peers.up());
    let all_up =
        |up: &BTreeSet<NodeId>| view.topology().nodes().keys().all(|node| *node == own || up.contains(node));
    tokio::select! {
        biased;
        _ = topology.wait_for(|topology| topology.version() >= version) => return Ok(()),
        _ = timeout(PEERS_UP_TIMEOUT, up.wait_for(all_up)) => {}
    }
    let outcome = metadata.propose(&plan_from_view(view, own, version)?).await;
    let outcome =
        outcome.map_err(|error| format!("the upgrade of the cluster could not be recorded: {error}"))?;
    outcome.into_result().map_err(|rejection| rejection.to_string())?;
    let version = first_release_with(version);
    tracing::info!(version, "cluster version raised; nodes of earlier releases will be refused");
    match timeout(PROPAGATION_TIMEOUT, topology.wait_for(|topology| topology.version() >= version)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(format!("node {own} has not heard of the upgrade of the cluster yet: try again")),
    }
}

/// [`plan`], with what this node knows of the others.
pub(crate) fn plan_from_view(view: &ClusterView, own: NodeId, needed: u32) -> Result<Command, String> {
    // The version that a node reported before it stopped does not count: the node may be in the middle of a downgrade.
    let protocol_version = |node| {
        if node == own {
            Some(PROTOCOL_VERSION)
        } else {
            view.peers.protocol_version(node).filter(|_| view.peers.is_up(node))
        }
    };
    plan(view.topology().nodes().keys().copied().collect(), protocol_version, needed)
}

/// The command that raises the cluster to the first release that has a feature, if all nodes support that.
pub(crate) fn plan(
    nodes: BTreeSet<NodeId>,
    protocol_version: impl Fn(NodeId) -> Option<u32>,
    needed: u32,
) -> Result<Command, String> {
    let version = first_release_with(needed);
    if nodes.is_empty() {
        return Err("this node does not know its cluster yet: try again".to_owned());
    }
    nodes.iter().try_for_each(|&node| match protocol_version(node) {
        Some(protocol_version) if protocol_version >= version => Ok(()),
        Some(_) => Err(upgrade_required_error(node)),
        None => Err(format!(
            "node {node} does not answer, and may run an earlier release: upgrade and start it, or remove it"
        )),
    })?;
    Ok(Command::RaiseVersion { version, supported_by: nodes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_or_unreachable_node_is_named() {
        let nodes = BTreeSet::from([1, 2].map(NodeId::new));
        let with_second =
            |second| plan(nodes.clone(), |node| if node.get() == 2 { second } else { Some(2) }, 2).map(drop);
        assert_eq!((with_second(Some(2)), with_second(Some(3))), (Ok(()), Ok(())));
        assert_eq!(with_second(Some(0)), Err("node 2 runs an earlier release: upgrade it".to_owned()));
        assert!(with_second(None).is_err_and(|reason| reason.starts_with("node 2 does not answer")));
        assert!(plan(BTreeSet::new(), |_| Some(2), 2).is_err());
    }

    #[test]
    fn only_the_versions_of_releases_are_recorded() {
        let nodes = BTreeSet::from([NodeId::new(1)]);
        for (needed, version) in [(2, 2), (3, 8), (4, 8), (6, 8), (7, 8), (8, 8)] {
            let expected = Command::RaiseVersion { version, supported_by: nodes.clone() };
            assert_eq!(plan(nodes.clone(), |_| Some(PROTOCOL_VERSION), needed), Ok(expected));
        }
    }
}
