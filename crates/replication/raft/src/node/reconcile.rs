//! Makes this node do what the topology says, and the topology say what this node knows.
//!
//! That happens on every change of the topology, and from time to time without one. Each step compares what is with what should
//! be, and may be repeated.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_store::ClusterId;

use crate::error::FatalError;
use crate::node::bootstrap::announce::Announcer;
use crate::node::bootstrap::discovery::Discovery;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataFolder;
use crate::node::hosting::Hosting;
use crate::node::lifetime::Lifetime;
use crate::node::peers::node_info::{SPOKEN, too_early};
use crate::node::peers::watch::Followed;
use crate::ticker::Beat;

const INTERVAL: Duration = Duration::from_millis(500);
/// Applies while the cluster is being founded or replicas are moving, because other nodes wait for the next step then.
const STEP_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Reconciler {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) folder: Arc<DataFolder>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) followed: Followed,
    /// `None` on a router.
    pub(crate) hosting: Option<Hosting>,
    pub(crate) announcer: Announcer,
    pub(crate) lifetime: Arc<Lifetime>,
}

impl Reconciler {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self, beat: Beat) {
        let mut topology = self.view.follow_topology();
        let mut stopping = self.lifetime.stopping();
        let mut cached_epoch = 0;
        let mut rounds = beat.ticks(INTERVAL);
        loop {
            let current = Arc::clone(&topology.borrow_and_update());
            self.followed.update();
            let is_moving = match self.update_folder(&current).await {
                Ok(is_moving) => is_moving,
                Err(error) => return self.lifetime.fail(error),
            };
            self.announcer.run(&current).await;
            if current.epoch() > cached_epoch {
                cached_epoch = current.epoch();
                self.folder.cache_topology(&current).await;
            }
            let is_founded =
                current.cluster_id().is_some() && current.shards().values().all(|shard| shard.is_founded);
            let is_at_rest = is_founded && !is_moving;
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => return,
                // This cannot fail, because `view` holds the sender.
                _ = topology.changed() => {}
                _ = rounds.tick(), if is_at_rest => {}
                _ = tokio::time::sleep(STEP_INTERVAL), if !is_at_rest => {}
            }
        }
    }

    /// Brings the data folder and its replicas in line with the topology. Returns whether replicas of shards led here are on the
    /// move.
    async fn update_folder(&self, topology: &Topology) -> Result<bool, FatalError> {
        if !topology.admits(SPOKEN) {
            return Err(FatalError::Outdated(too_early(self.announcer.node)));
        }
        // Founding comes first: what a node hears of it may come together with the topology.
        if let Some(hosting) = &self.hosting {
            hosting.founding.take_part(&self.discovery).await?;
        }
        // A process that is not at its recorded address neither starts replicas nor announces itself before this check.
        self.discovery.check_id_is_free(topology).await?;
        // The folder must belong to the cluster before a replica of the metadata can be removed from it. Otherwise the node would
        // found a new cluster at its next start.
        if let Some(cluster) = topology.cluster_id() {
            self.folder.join(ClusterId::new(cluster)).await?;
        }
        let is_moving = match &self.hosting {
            Some(hosting) => hosting.follow(topology).await?,
            None => false,
        };
        self.folder.log_failure().map_or(Ok(is_moving), |failure| Err(failure.into()))
    }
}
