//! Helps a replica whose Attach has been waiting for its slot image ([`rivermark_tiering`]).

use std::sync::Arc;
use std::time::Duration;

use rivermark_tiering::AwaitedImage;

use crate::node::cluster_view::ClusterView;
use crate::replica::Replica;

/// A source's replica that is merely a follower has the image well within this time.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// How long a replica that has just started may need to apply its log.
const ENDED_WAIT_MAX: Duration = Duration::from_secs(1);
/// A leadership transfer finishes within this time.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The image for which a replica has waited too long.
pub(crate) fn overdue(replica: &Replica) -> Option<AwaitedImage> {
    replica.history.awaited_image.borrow().filter(|awaited| awaited.since.elapsed() > WAIT_MAX)
}

/// Has the replica rebuilt if its migration has ended, because nothing keeps the image then. Otherwise a leader hands over to the
/// node of the source's leader, which has the image, so that clients do not wait for this node.
pub(crate) async fn resolve(view: Arc<ClusterView>, replica: Arc<Replica>, awaited: AwaitedImage) {
    let topology = view.topology();
    let has_ended = topology.epoch() >= awaited.migration
        && topology.migrations().iter().all(|migration| migration.id != awaited.migration);
    if has_ended && awaited.since.elapsed() > ENDED_WAIT_MAX {
        replica.history.report_image_lost(awaited);
    }
    let holder = view.leaders.leader_of(awaited.source).filter(|node| *node != replica.id.node());
    if let Some(node) = holder.filter(|_| replica.is_leader())
        && replica.transfer_leadership(node).await.is_ok()
    {
        tracing::info!(shard = %replica.shard(), %node, "transferring leadership to a node that has the migrated keys");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
