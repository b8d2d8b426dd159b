//! Completes the upgrade of a cluster when a request would be served better by the new version.
//!
//! Clients send such requests throughout a rolling upgrade, so none of them may fail or wait for it, and it must not
//! stop any router.

use std::sync::Arc;
use std::time::Duration;

use rivermark_router::by_shard;
use rivermark_types::versions::{self, RELEASED, first_release_with};
use rivermark_types::{ShardId, StreamKey};
use rivermark_wire::peer::StatusResponse;

use crate::cluster::handle::ClusterHandle;
use crate::health::history::HEALTH_CHECK_INTERVAL;
use crate::health::monitor::HealthMonitor;
use crate::node::Node;

/// A node that has run for this long has heard from every router.
const ROUTERS_KNOWN_AFTER: Duration = HEALTH_CHECK_INTERVAL.saturating_add(Duration::from_millis(1_500));
const DEMAND_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Raises the cluster's version if all nodes and routers support it. Returns whether the cluster has the version.
///
/// It advances to the latest release that they all support, so that one request completes the whole upgrade.
pub async fn try_version(cluster: &ClusterHandle, health_monitor: &HealthMonitor, version: u32) -> bool {
    if cluster.topology().version() >= version {
        return true;
    }
    // Checking local knowledge first avoids querying the other nodes for every request.
    let routers = health_monitor.routers.recent();
    let is_supported = |version: &u32| {
        cluster.raft.all_support(*version) && routers.iter().all(|router| router.protocol_version >= *version)
    };
    let candidates: Vec<u32> =
        RELEASED.into_iter().rev().filter(|released| *released >= version).filter(is_supported).collect();
    if candidates.is_empty() {
        return false;
    }
    let statuses: Option<Vec<_>> = Box::pin(health_monitor.poll_nodes()).await.into_values().collect();
    let Some(statuses) = statuses else { return false };
    match candidates.into_iter().find(|version| all_routers_support(&statuses, *version)) {
        Some(latest) => cluster.require_version(latest).await.is_ok(),
        None => false,
    }
}

/// [`try_version`] for a change in how commands are applied. It also makes sure that the shards of these keys know the version.
pub async fn try_version_for_keys(node: &Node, version: u32, keys: &[StreamKey]) {
    let shards = &node.shards;
    // Routers of the first release do not report which version they support, and a command that they know must not stop
    // them.
    if shards.version() > versions::FIRST && try_version(&node.cluster, &node.health_monitor, version).await {
        for share in by_shard(keys.iter().cloned(), &shards.topology()).into_iter().flatten() {
            shards.announce_version(share.shard).await;
        }
    }
}

/// Completes the upgrade once this node needs history or has a zone. Until then, nodes can go back to an earlier release.
///
/// Release 0.3.0 may have left the cluster between two releases. There is no way back from there, so the leader of the metadata goes on to
/// the later one.
pub async fn complete_on_demand(node: Arc<Node>) {
    let Node { config, cluster, shards, memory, health_monitor, lifetime, .. } = &*node;
    let mut rounds = cluster.raft.ticks(DEMAND_CHECK_INTERVAL);
    let until_complete = async {
        while shards.version() < first_release_with(versions::HISTORY) {
            rounds.tick().await;
            if !cluster.raft.has_caught_up() {
                continue;
            }
            let (version, release) = (shards.version(), first_release_with(shards.version()));
            let is_configured =
                config.history_memory.get() > 0 || config.maxdisk.get() > 0 || !config.zone.trim().is_empty();
            // Only an operator may stop routers of the first release: see `try_version_for_keys`.
            let is_needed = memory.is_short() && version > versions::FIRST;
            if version < release {
                if cluster.raft.leader_of(ShardId::METADATA) == Some(cluster.id())
                    && cluster.raft.all_support(release)
                    && let Err(reason) = cluster.require_version(release).await
                {
                    tracing::warn!(%reason, "could not complete the upgrade of the cluster; will retry");
                }
            } else if is_configured || is_needed {
                try_version(cluster, health_monitor, versions::HISTORY).await;
            }
        }
    };
    lifetime.stopping.run_until_cancelled(until_complete).await;
}

fn all_routers_support(statuses: &[StatusResponse], version: u32) -> bool {
    statuses.iter().any(|status| Duration::from_millis(status.uptime_ms) >= ROUTERS_KNOWN_AFTER)
        && statuses.iter().flat_map(|status| &status.routers).all(|router| router.protocol_version >= version)
}
