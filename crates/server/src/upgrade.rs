//! Completes the upgrade of a cluster when a request would be served better by the new version.
//!
//! Clients send such requests all through a rolling upgrade, so none may fail or wait for it, and no router may be stopped by it.

use rivermark_wire::peer::Router;

use crate::gather::Lookout;
use crate::node::cluster_view::ClusterView;

/// Raises the cluster's version if all nodes and routers support it. Returns whether the cluster has the version.
pub async fn try_version(cluster: &ClusterView, lookout: &Lookout, version: u32) -> bool {
    if cluster.topology().version() >= version {
        return true;
    }
    let supports = |router: &Router| router.speaks >= version;
    if !cluster.raft.all_support(version) || !lookout.routers.heard().iter().all(supports) {
        return false;
    }
    // A node that has just started has not heard from the routers yet.
    let all_agree =
        |status: Option<_>| status.is_some_and(|routers: Vec<Router>| routers.iter().all(supports));
    let statuses = Box::pin(lookout.ask_all()).await.into_values();
    statuses.map(|status| status.map(|status| status.routers)).all(all_agree)
        && cluster.require_version(version).await.is_ok()
}
