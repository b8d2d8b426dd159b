//! Raises the cluster's version, which enables commands that earlier releases do not understand.
//!
//! The version is recorded in the metadata, because a node that is down cannot report which version it supports. An
//! upgraded cluster records it when an operator finishes the upgrade or, up to [`LAST_ON_DEMAND`], when it first needs it. Until
//! then, its nodes can be downgraded to the earlier release.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_cluster::Command;
use rivermark_types::NodeId;
use rivermark_types::versions::{LAST_ON_DEMAND, RELEASED, first_release_with};
use rivermark_wire::peer::{Router, StatusResponse};
use tokio::time::{Instant, sleep};

use crate::node::peers::node_info::upgrade_required_error;

/// How long it may take to notice that a node has started.
const PEERS_UP_TIMEOUT: Duration = Duration::from_millis(1500);
/// A node that has run for this long has heard from every router.
pub const ROUTERS_KNOWN_AFTER: Duration = Duration::from_millis(5500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The version that a request needs, and how badly.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    /// The request fails without it, so routers that lack it are stopped.
    Required(u32),
    /// Whoever asks for it is told about a router that lacks it.
    Requested(u32),
    /// The request works without it. Clients send those throughout an upgrade, so it neither waits nor stops a router.
    Preferred(u32),
    /// Like `Requested`, from an operator who asks for the upgrade itself.
    Explicit(u32),
}

impl Need {
    pub fn version(self) -> u32 {
        let (Self::Required(version)
        | Self::Requested(version)
        | Self::Preferred(version)
        | Self::Explicit(version)) = self;
        version
    }
}

/// What a cluster has, and what its processes support.
pub struct Versions {
    pub cluster: u32,
    /// `None` for a node that is down. What it reported before does not count: it may be in the middle of a downgrade.
    pub nodes: BTreeMap<NodeId, Option<u32>>,
    pub routers: Vec<Router>,
}

/// A cluster, as one of its nodes or an operator's program reaches it.
pub trait Upgradable {
    /// May leave out routers, and also nodes if the cluster has the `needed` version.
    fn versions(&self, needed: u32) -> impl Future<Output = Result<Versions, String>>;
    fn statuses(&self) -> impl Future<Output = BTreeMap<NodeId, Option<StatusResponse>>>;
    fn record(&self, command: Command) -> impl Future<Output = Result<(), String>>;
}

/// Raises the cluster to the latest release that all nodes and routers support, unless it has the version that is needed.
///
/// # Errors
/// A message that names what to upgrade or to start.
pub async fn complete_upgrade(cluster: &impl Upgradable, need: Need) -> Result<(), String> {
    let needed = need.version();
    let began = Instant::now();
    let may_wait = |limit| !matches!(need, Need::Preferred(_)) && began.elapsed() < limit;
    loop {
        let mut versions = cluster.versions(needed).await?;
        if versions.cluster >= needed {
            return Ok(());
        }
        let mut knows_routers = false;
        // Checking what is known first avoids querying all nodes for every request.
        if target(&versions, need).is_ok() {
            for (node, status) in Box::pin(cluster.statuses()).await {
                let Some(status) = status else {
                    versions.nodes.insert(node, None);
                    continue;
                };
                knows_routers |= Duration::from_millis(status.uptime_ms) >= ROUTERS_KNOWN_AFTER;
                versions.routers.extend(status.routers);
            }
        }
        let ignores_routers =
            |version| matches!(need, Need::Required(_)) && version == first_release_with(needed);
        match target(&versions, need) {
            Ok(version) if knows_routers || ignores_routers(version) => {
                let raise =
                    Command::RaiseVersion { version, supported_by: versions.nodes.into_keys().collect() };
                let recorded = Box::pin(cluster.record(raise)).await;
                recorded
                    .map_err(|error| format!("the upgrade of the cluster could not be recorded: {error}"))?;
                tracing::info!(version, "cluster version raised; nodes of earlier releases will be refused");
                return Ok(());
            }
            Ok(_) if may_wait(PEERS_UP_TIMEOUT + ROUTERS_KNOWN_AFTER) => {}
            Ok(_) => {
                return Err(
                    "all nodes have just started, and may not know every router: try again".to_owned()
                );
            }
            Err(_) if versions.nodes.values().any(Option::is_none) && may_wait(PEERS_UP_TIMEOUT) => {}
            Err(reason) => return Err(reason),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// The release to which the cluster is raised.
fn target(versions: &Versions, need: Need) -> Result<u32, String> {
    let needed = need.version();
    let least = first_release_with(needed);
    if least > LAST_ON_DEMAND && !matches!(need, Need::Explicit(_)) {
        return Err(format!(
            "this needs cluster version {least}: upgrade all nodes, and run `rivermark cluster finish-upgrade`"
        ));
    }
    // A cluster that release 0.3.0 has left between two versions must keep the option to go back to that release.
    let mut most = if RELEASED.contains(&versions.cluster) { least.max(LAST_ON_DEMAND) } else { least };
    if versions.nodes.is_empty() {
        return Err("this node does not know its cluster yet: try again".to_owned());
    }
    for (node, supported) in &versions.nodes {
        most = most.min(supported.ok_or_else(|| {
            format!("node {node} does not answer, and may run an earlier release: upgrade and start it, or remove it")
        })?);
        if most < least {
            return Err(upgrade_required_error(*node));
        }
    }
    for Router { node, protocol_version, .. } in &versions.routers {
        // Routers of version 2 report zero.
        match if *protocol_version == 0 { 2 } else { *protocol_version } {
            supported if supported >= least => most = most.min(supported),
            _ if matches!(need, Need::Required(_)) => {}
            _ => {
                return Err(format!(
                    "router {node} runs an earlier release and would stop: upgrade or stop it first"
                ));
            }
        }
    }
    Ok(RELEASED.into_iter().rfind(|release| *release <= most).unwrap_or(least))
}

#[cfg(test)]
mod tests {
    use super::Need::{Explicit, Preferred, Requested, Required};
    use super::*;

    /// The first node supports version 10.
    fn target_of(cluster: u32, second: Option<u32>, router: Option<u32>, need: Need) -> Result<u32, String> {
        let nodes = [(NodeId::new(1), Some(10)), (NodeId::new(2), second)].into();
        let router =
            router.map(|protocol_version| Router { node: 100, protocol_version, ..Router::default() });
        target(&Versions { cluster, nodes, routers: Vec::from_iter(router) }, need)
    }

    #[test]
    fn the_target_is_the_latest_release_that_all_support() {
        for case @ (cluster, second, router, need, expected) in [
            (1, 2, None, Required(2), 2),
            (1, 9, Some(0), Required(2), 2),
            (1, 9, Some(1), Required(2), 9),
            (1, 9, None, Required(2), 9),
            (2, 8, None, Required(3), 8),
            (2, 10, None, Preferred(3), 9),
            (2, 9, Some(8), Preferred(3), 8),
            (2, 9, Some(8), Required(6), 8),
            (2, 9, Some(0), Required(6), 9),
            (3, 9, None, Preferred(4), 8),
            (7, 9, None, Required(8), 8),
            (3, 9, None, Requested(9), 9),
            (8, 9, Some(8), Required(9), 9),
            (8, 10, None, Required(9), 9),
            (8, 10, None, Requested(9), 9),
            (9, 10, None, Explicit(10), 10),
            (2, 10, Some(10), Explicit(10), 10),
        ] {
            assert_eq!(target_of(cluster, Some(second), router, need), Ok(expected), "{case:?}");
        }
    }

    #[test]
    fn what_is_outdated_or_unreachable_is_named() {
        for (second, router, need, expected) in [
            (Some(2), None, Required(3), "node 2 runs an earlier release"),
            (Some(8), None, Requested(9), "node 2 runs an earlier release"),
            (Some(10), None, Required(10), "this needs cluster version 10"),
            (Some(10), None, Requested(10), "this needs cluster version 10"),
            (Some(10), Some(9), Explicit(10), "router 100 runs an earlier release"),
            (None, None, Required(3), "node 2 does not answer"),
            (Some(9), Some(0), Preferred(3), "router 100 runs an earlier release"),
            (Some(9), Some(8), Requested(9), "router 100 runs an earlier release"),
        ] {
            let reason = target_of(2, second, router, need).expect_err(expected);
            assert!(reason.starts_with(expected), "{reason}");
        }
        assert!(
            target(&Versions { cluster: 1, nodes: [].into(), routers: Vec::new() }, Required(2)).is_err()
        );
    }
}
