//! Catches up, once after each start, with the metadata changes that the node missed while it was down.
//!
//! The disk and the cache hold a stale topology, and a replica that has just started applies its log only up to the
//! commit index that it knows. That is good enough for routing, where the receiver corrects a wrong guess. It is not
//! good enough for authentication: a user who has since been revoked would be let in. So the node proposes a no-op
//! command to the metadata leader. The response carries the current epoch, and the node has caught up once its own
//! topology reaches that epoch.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Command, Outcome};
use tokio_util::sync::CancellationToken;

use crate::node::cluster_view::ClusterView;
use crate::node::metadata::MetadataProposer;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until the node has caught up, or stops.
pub(crate) async fn run(
    view: Arc<ClusterView>,
    metadata: Arc<MetadataProposer>,
    stopping: CancellationToken,
) {
    tokio::select! {
        () = catch_up(&view, &metadata) => {}
        () = stopping.cancelled() => {}
    }
}

async fn catch_up(view: &ClusterView, metadata: &MetadataProposer) {
    let mut topology = view.follow_topology();
    // Waiting cannot fail, because `view` holds the sender.
    let _ = topology.wait_for(|topology| topology.cluster_id().is_some()).await;
    let epoch = current_epoch(metadata).await;
    let _ = topology.wait_for(|topology| topology.epoch() >= epoch).await;
    view.set_caught_up();
    tracing::info!(epoch, "caught up with the cluster's metadata");
}

/// Returns an epoch that includes everything acknowledged before the call. Retries until a leader responds, because
/// only a quorum can determine it.
async fn current_epoch(metadata: &MetadataProposer) -> u64 {
    // This sets no settings. Nodes of earlier releases know it, unlike a new command.
    let noop = Command::noop();
    loop {
        match metadata.propose(&noop).await.map(Outcome::into_result) {
            Ok(Ok(epoch)) => return epoch,
            Ok(Err(rejection)) => {
                tracing::warn!(%rejection, "cannot catch up with the cluster's metadata; retrying")
            }
            Err(error) => tracing::debug!(%error, "cannot catch up with the cluster's metadata; retrying"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
