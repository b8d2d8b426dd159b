//! Catches up, once after each start, with the metadata changes that the node missed while it was down.
//!
//! The disk and the cache hold a stale topology, and a replica that has just started applies its log only up to the
//! commit index that it knows. That is good enough for routing, where the receiver corrects a wrong guess. It is not
//! good enough for authentication: a user who has since been revoked would be let in. So the node proposes a no-op
//! command to the metadata leader. The response carries the current epoch, and the node has caught up once its own
//! topology reaches that epoch.
//!
//! A cluster that is older than the previous release first [rises to its version](crate::node::version).

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_cluster::{Command, Outcome};

use crate::error::FatalError;
use crate::node::cluster_view::ClusterView;
use crate::node::lifetime::Lifetime;
use crate::node::metadata::MetadataProposer;
use crate::node::options::NodeOptions;
use crate::node::version::{check_peers, required};

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

const PEER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct CatchUp {
    pub(crate) options: NodeOptions,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) metadata: Arc<MetadataProposer>,
    pub(crate) lifetime: Arc<Lifetime>,
}

impl CatchUp {
    /// Runs until the node has caught up, or stops.
    pub(crate) async fn run(self) {
        if let Some(Err(error)) = self.lifetime.stopping().run_until_cancelled(self.catch_up()).await {
            self.lifetime.fail(error);
        }
    }

    async fn catch_up(&self) -> Result<(), FatalError> {
        // Waiting cannot fail, because `view` holds the sender.
        let _ = self.view.follow_topology().wait_for(|topology| topology.cluster_id().is_some()).await;
        let version = required(&self.options);
        loop {
            let topology = tokio::select! {
            biased;
            error = self.meet_older_peer() => return Err(error),
            topology = self.current_topology() => topology,
            };
            if topology.version() >= version {
                self.view.set_caught_up();
                tracing::info!(epoch = topology.epoch(), "caught up with the cluster's metadata");
                return Ok(());
            }
            // The quorum that has just answered may include an older node.
            self.check_peers().await?;
            // Members that are down are refused until they are upgraded too.
            let supported_by = topology.nodes().keys().copied().collect();
            match self.metadata.propose(&Command::RaiseVersion { version, supported_by }).await {
                Ok(Outcome::Changed { .. }) => tracing::info!(target: "rivermark_raft::node::version",
                    version,
                    "cluster version raised; nodes of earlier releases will be refused"
                ),
                Ok(_) | Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn current_topology(&self) -> Arc<Topology> {
        let epoch = current_epoch(&self.metadata).await;
        let _ = self.view.follow_topology().wait_for(|topology| topology.epoch() >= epoch).await;
        self.view.topology()
    }

    /// Returns once a member of an old cluster answers with an earlier release. There may never be a quorum then.
    async fn meet_older_peer(&self) -> FatalError {
        loop {
            if let Err(error) = self.check_peers().await {
                return error;
            }
            tokio::time::sleep(PEER_CHECK_INTERVAL).await;
        }
    }

    async fn check_peers(&self) -> Result<(), FatalError> {
        check_peers(&self.metadata.caller.peers, &self.view.topology(), &self.options).await
    }
}

/// Returns an epoch that includes everything acknowledged before the call. Retries until a leader responds, because
/// only a quorum can determine it.
async fn current_epoch(metadata: &MetadataProposer) -> u64 {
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
