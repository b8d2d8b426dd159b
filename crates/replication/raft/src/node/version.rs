//! Raises the cluster's version, which switches on commands that earlier releases do not understand.
//!
//! The version is recorded in the metadata, because a node that is down cannot say what it speaks. An upgraded cluster records
//! it only when it first needs it. Until then, its nodes can go back to the earlier release.

use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_cluster::Command;
use rivermark_types::NodeId;
use tokio::time::timeout;

use crate::node::cluster_view::ClusterView;
use crate::node::metadata::MetadataProposer;
use crate::node::peers::node_info::{SPOKEN, upgrade_it};

/// How long it may take to notice that a node has started.
const NOTICE_MAX: Duration = Duration::from_millis(1500);
/// How long the recorded version may take to arrive at this node.
const ARRIVAL_MAX: Duration = Duration::from_secs(5);

/// Returns once this node's topology has the version. The error is for people.
pub(crate) async fn require(
    view: &ClusterView,
    metadata: &MetadataProposer,
    version: u32,
) -> Result<(), String> {
    let own = metadata.caller.node;
    let (mut topology, mut up) = (view.follow_topology(), view.peers.up());
    let all_answer =
        |up: &BTreeSet<NodeId>| view.topology().nodes().keys().all(|node| *node == own || up.contains(node));
    tokio::select! {
        biased;
        _ = topology.wait_for(|topology| topology.version() >= version) => return Ok(()),
        _ = timeout(NOTICE_MAX, up.wait_for(all_answer)) => {}
    }
    let speakers = check_nodes(view, own, version)?;
    let outcome = metadata.propose(&Command::RaiseVersion { version, speakers }).await;
    let outcome =
        outcome.map_err(|error| format!("the upgrade of the cluster could not be recorded: {error}"))?;
    outcome.into_result().map_err(|rejection| rejection.to_string())?;
    tracing::info!(version, "the cluster's version is raised: nodes of earlier releases are refused");
    match timeout(ARRIVAL_MAX, topology.wait_for(|topology| topology.version() >= version)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(format!("node {own} has not heard of the upgrade of the cluster yet: try again")),
    }
}

/// Returns the nodes if all of them support the version.
pub(crate) fn check_nodes(view: &ClusterView, own: NodeId, version: u32) -> Result<BTreeSet<NodeId>, String> {
    let speakers: BTreeSet<NodeId> = view.topology().nodes().keys().copied().collect();
    // What a node said before it stopped does not count: it may be on its way back to the earlier release.
    let speaks = |node| {
        if node == own { Some(SPOKEN) } else { view.peers.speaks(node).filter(|_| view.peers.is_up(node)) }
    };
    check(&speakers, speaks, version).map(|()| speakers)
}

fn check(
    nodes: &BTreeSet<NodeId>,
    speaks: impl Fn(NodeId) -> Option<u32>,
    version: u32,
) -> Result<(), String> {
    if nodes.is_empty() {
        return Err("this node does not know its cluster yet: try again".to_owned());
    }
    nodes.iter().try_for_each(|&node| match speaks(node) {
        Some(speaks) if speaks >= version => Ok(()),
        Some(_) => Err(upgrade_it(node)),
        None => Err(format!(
            "node {node} does not answer, and may run an earlier release: upgrade and start it, or remove it"
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_speaks_less_or_is_silent_is_named() {
        let nodes = BTreeSet::from([1, 2].map(NodeId::new));
        let with_second = |second| check(&nodes, |node| if node.get() == 2 { second } else { Some(2) }, 2);
        assert_eq!((with_second(Some(2)), with_second(Some(3))), (Ok(()), Ok(())));
        assert_eq!(with_second(Some(0)), Err("node 2 runs an earlier release: upgrade it".to_owned()));
        assert!(with_second(None).is_err_and(|reason| reason.starts_with("node 2 does not answer")));
        assert!(check(&BTreeSet::new(), |_| Some(2), 2).is_err());
    }
}
