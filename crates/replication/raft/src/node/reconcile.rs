//! Reconciles this node with the topology, in both directions.
//!
//! It runs on every topology change, and periodically. Each step compares the actual state with the desired one, and is
//! idempotent.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_store::ClusterId;
use rivermark_tasks::Ticker;

use crate::error::FatalError;
use crate::node::bootstrap::announce::Announcer;
use crate::node::bootstrap::discovery::Discovery;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosting::HostingController;
use crate::node::lifetime::Lifetime;
use crate::node::peers::node_info::version_too_old_error;
use crate::node::peers::watch::PeerWatchTasks;

const INTERVAL: Duration = Duration::from_millis(500);
/// Applies while the cluster is being bootstrapped or replicas are moving, because other nodes are then waiting for the
/// next step.
const STEP_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Reconciler {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) watch_tasks: PeerWatchTasks,
    /// `None` on a router.
    pub(crate) hosting: Option<HostingController>,
    pub(crate) announcer: Announcer,
    pub(crate) lifetime: Arc<Lifetime>,
}

impl Reconciler {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self, ticker: Ticker) {
        let mut topology = self.view.follow_topology();
        let stopping = self.lifetime.stopping();
        let mut cached_epoch = 0;
        let mut rounds = ticker.ticks(INTERVAL);
        loop {
            let current = Arc::clone(&topology.borrow_and_update());
            self.watch_tasks.update();
            self.view.leaders.forget_removed(|shard| current.is_shard_removed(shard));
            let is_moving = match self.update_directory(&current).await {
                Ok(is_moving) => is_moving,
                Err(error) => return self.lifetime.fail(error),
            };
            self.announcer.run(&current).await;
            if current.epoch() > cached_epoch {
                cached_epoch = current.epoch();
                self.directory.cache_topology(&current).await;
            }
            let is_bootstrapped = current.cluster_id().is_some()
                && current.shards().values().all(|shard| shard.is_bootstrapped);
            let is_at_rest = is_bootstrapped && !is_moving;
            tokio::select! {
                () = stopping.cancelled() => return,
                // This cannot fail, because `view` holds the sender.
                _ = topology.changed() => {}
                _ = rounds.tick(), if is_at_rest => {}
                _ = tokio::time::sleep(STEP_INTERVAL), if !is_at_rest => {}
            }
        }
    }

    /// Brings the data directory and its replicas in line with the topology. Returns whether replicas of shards led
    /// here are being moved.
    async fn update_directory(&self, topology: &Topology) -> Result<bool, FatalError> {
        if !topology.admits(self.directory.protocol_version()) {
            return Err(FatalError::Outdated(version_too_old_error(self.announcer.node)));
        }
        // Bootstrap comes first: the decision to bootstrap may arrive together with the topology.
        if let Some(hosting) = &self.hosting {
            hosting.bootstrapper.try_bootstrap(&self.discovery).await?;
        }
        // A process that is not at its recorded address neither starts replicas nor announces itself before this check.
        self.discovery.check_id_is_free(topology).await?;
        // The directory must belong to the cluster before a metadata replica can be removed from it. Otherwise the node
        // would bootstrap a new cluster at its next start.
        if let Some(cluster) = topology.cluster_id() {
            self.directory.join(ClusterId::new(cluster)).await?;
        }
        let is_moving = match &self.hosting {
            Some(hosting) => hosting.follow(topology).await?,
            None => false,
        };
        self.directory.log_failure().map_or(Ok(is_moving), |failure| Err(failure.into()))
    }
}
