//! Learns once after each start how the metadata has changed while the node was away.
//!
//! The disk and the cache hold an old topology, and a replica that has just started applies its log only as far as it knows that
//! the log is committed. That is good enough for routing, where whoever is asked corrects a wrong guess. It is not good enough
//! for users: one who has been revoked since would be let in. So the node has the leader of the metadata commit a command that
//! changes nothing. The answer tells the present epoch, and the node has caught up once its own topology has reached it.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Command, Outcome};
use tokio::sync::watch;

use crate::node::cluster_view::ClusterView;
use crate::node::metadata::MetadataProposer;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until the node has caught up, or stops.
pub(crate) async fn run(
    view: Arc<ClusterView>,
    metadata: Arc<MetadataProposer>,
    mut stopping: watch::Receiver<bool>,
) {
    tokio::select! {
        () = catch_up(&view, &metadata) => {}
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
}

async fn catch_up(view: &ClusterView, metadata: &MetadataProposer) {
    let mut topology = view.follow_topology();
    // Waiting cannot fail, because `view` holds the sender.
    let _ = topology.wait_for(|topology| topology.cluster_id().is_some()).await;
    let epoch = present_epoch(metadata).await;
    let _ = topology.wait_for(|topology| topology.epoch() >= epoch).await;
    view.set_caught_up();
    tracing::info!(epoch, "caught up with the cluster's metadata");
}

/// Returns an epoch that includes everything acknowledged before the call. Asks until a leader answers, because nobody knows it
/// without a quorum.
async fn present_epoch(metadata: &MetadataProposer) -> u64 {
    // This sets no settings. Nodes of earlier releases know it, unlike a new command.
    let nothing = Command::nothing();
    loop {
        match metadata.propose(&nothing).await.map(Outcome::into_result) {
            Ok(Ok(epoch)) => return epoch,
            Ok(Err(rejection)) => tracing::warn!(%rejection, "the present metadata is not known yet"),
            Err(error) => tracing::debug!(%error, "the present metadata is not known yet"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
