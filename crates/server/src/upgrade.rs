//! Completes the upgrade of a cluster when a request would be served better by the new version.
//!
//! Clients send such requests all through a rolling upgrade, so none may fail or wait for it, and no router may be stopped by it.

use std::time::Duration;

use rivermark_wire::peer::StatusResponse;

use crate::gather::Lookout;
use crate::health_watch::LOOKED_EVERY;
use crate::node::cluster_view::ClusterView;

/// A node that has run for this long has heard from every router.
const ROUTERS_KNOWN_AFTER: Duration = LOOKED_EVERY.saturating_add(Duration::from_millis(1_500));

/// Raises the cluster's version if all nodes and routers support it. Returns whether the cluster has the version.
pub async fn try_version(cluster: &ClusterView, lookout: &Lookout, version: u32) -> bool {
    if cluster.topology().version() >= version {
        return true;
    }
    // What this node knows by itself spares the others a question for each request.
    if !cluster.raft.all_support(version)
        || lookout.routers.heard().iter().any(|router| router.speaks < version)
    {
        return false;
    }
    let statuses: Option<Vec<_>> = Box::pin(lookout.ask_all()).await.into_values().collect();
    statuses.is_some_and(|statuses| all_routers_support(&statuses, version))
        && cluster.require_version(version).await.is_ok()
}

fn all_routers_support(statuses: &[StatusResponse], version: u32) -> bool {
    statuses.iter().any(|status| Duration::from_millis(status.uptime_ms) >= ROUTERS_KNOWN_AFTER)
        && statuses.iter().flat_map(|status| &status.routers).all(|router| router.speaks >= version)
}
