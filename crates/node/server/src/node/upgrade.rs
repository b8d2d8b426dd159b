//! Completes the upgrade of a cluster when a request would be served better by the new version.
//!
//! Clients send such requests all through a rolling upgrade, so none may fail or wait for it, and no router may be stopped by it.

use std::time::Duration;

use rivermark_raft::SPOKEN;
use rivermark_router::by_shard;
use rivermark_types::{StreamKey, versions};
use rivermark_wire::peer::StatusResponse;

use crate::cluster::handle::ClusterView;
use crate::health::history::LOOKED_EVERY;
use crate::health::monitor::Lookout;
use crate::node::Node;

/// A node that has run for this long has heard from every router.
const ROUTERS_KNOWN_AFTER: Duration = LOOKED_EVERY.saturating_add(Duration::from_millis(1_500));

/// Raises the cluster's version if all nodes and routers support it. Returns whether the cluster has the version.
///
/// It goes on to the latest version that they all support, so that one request completes the whole upgrade.
pub async fn try_version(cluster: &ClusterView, lookout: &Lookout, version: u32) -> bool {
    if cluster.topology().version() >= version {
        return true;
    }
    // What this node knows by itself spares the others a question for each request.
    let routers = lookout.routers.heard();
    let is_supported = |version: &u32| {
        cluster.raft.all_support(*version) && routers.iter().all(|router| router.speaks >= *version)
    };
    let candidates: Vec<u32> = (version..=SPOKEN).rev().filter(is_supported).collect();
    if candidates.is_empty() {
        return false;
    }
    let statuses: Option<Vec<_>> = Box::pin(lookout.ask_all()).await.into_values().collect();
    let Some(statuses) = statuses else { return false };
    match candidates.into_iter().find(|version| all_routers_support(&statuses, *version)) {
        Some(latest) => cluster.require_version(latest).await.is_ok(),
        None => false,
    }
}

/// [`try_version`] for a change in how commands are applied. It also makes sure that the shards of these keys know the version.
pub async fn try_version_for_keys(node: &Node, version: u32, keys: &[StreamKey]) {
    let shards = &node.shards;
    // Routers of the first release do not say what they support, and a command that they know must not be what stops them.
    if shards.version() > versions::FIRST && try_version(&node.cluster, &node.lookout, version).await {
        for share in by_shard(keys.iter().cloned(), &shards.topology()).into_iter().flatten() {
            shards.announce_version(share.shard).await;
        }
    }
}

fn all_routers_support(statuses: &[StatusResponse], version: u32) -> bool {
    statuses.iter().any(|status| Duration::from_millis(status.uptime_ms) >= ROUTERS_KNOWN_AFTER)
        && statuses.iter().flat_map(|status| &status.routers).all(|router| router.speaks >= version)
}
