//! Starts and stops this node's replicas to match the topology.
//!
//! A replica bootstraps its shard, that is, writes the first membership, only under two conditions: the cluster was
//! bootstrapped with this node's directory, and the topology still places the shard on its initial nodes. A replica
//! that starts later gets its membership from the leader ([`crate::node::bootstrap::join`]). A replica is stopped, and its data
//! removed, only once it is no longer in its shard's committed membership.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_store::ReplicaNumbers;
use rivermark_types::{NodeId, ShardId};

use crate::error::{FatalError, StartError};
use crate::node::bootstrap::bootstrapper::Bootstrapper;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::repair::rebuild::discard_replica;

pub(crate) struct HostingController {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) bootstrapper: Bootstrapper,
}

impl HostingController {
    /// Starts the replicas that have data on disk, and resumes an interrupted cluster bootstrap.
    pub(crate) async fn resume(&self) -> Result<(), StartError> {
        let failed = |shard| move |source| StartError::Replica { shard, source };
        for shard in self.directory.shards_with_data() {
            self.bootstrapper.starter.start(shard).await.map_err(failed(shard))?;
        }
        let is_bootstrapping = self.directory.info.borrow().empty_directory.is_none();
        if is_bootstrapping && self.directory.joined().is_none() {
            self.bootstrapper.bootstrap_metadata().await.map_err(failed(ShardId::METADATA))?;
        }
        Ok(())
    }

    /// Starts, moves and removes replicas. Returns whether replicas of shards led here are being moved.
    pub(crate) async fn follow(&self, topology: &Topology) -> Result<bool, FatalError> {
        if topology.cluster_id().is_none() {
            return Ok(false);
        }
        self.start_missing(topology).await?;
        let legacy_nodes = self.view.peers.first_release_peers();
        let mut is_moving = false;
        for replica in self.hosted.all() {
            replica.note_members();
            let (shard, placed) = (replica.shard(), topology.replicas(replica.shard()));
            let is_unwanted = !placed.contains(&self.node);
            if is_unwanted && self.hosted.is_removed(shard, self.directory.replica_id(shard)) {
                self.retire(shard).await;
            } else {
                is_moving |= replica.reconcile_placement(placed, &legacy_nodes).await;
            }
        }
        Ok(is_moving)
    }

    async fn start_missing(&self, topology: &Topology) -> Result<(), FatalError> {
        for shard in topology.shards_on(self.node) {
            // A stale topology may not show yet that the shard has been bootstrapped, or that it has left this node.
            if self.hosted.get(shard.id).is_some() || !self.view.has_caught_up() {
                continue;
            }
            let started = self.bootstrapper.starter.start(shard.id).await;
            let started = started.map_err(|source| FatalError::Replica { shard: shard.id, source })?;
            let initial_members = self
                .bootstrapper
                .members(shard.id)
                .filter(|_| !shard.is_bootstrapped && self.directory.is_initial_member())
                .filter(|members| BTreeSet::from_iter(members) == BTreeSet::from_iter(&shard.replicas));
            if let (Some(replica), Some(initial_members)) = (started, initial_members) {
                replica.initialize(&initial_members).await;
            }
        }
        Ok(())
    }

    /// Stops a replica that was removed from its shard, and deletes its data. If the shard returns to this node, its
    /// next replica has another number.
    async fn retire(&self, shard: ShardId) {
        // The first release refuses a directory with replica numbers, and this node may have to be downgraded to that
        // release.
        if self.view.peers.check_replica_number_support().is_err() {
            return;
        }
        tracing::info!(%shard, "removing the replica: its shard has moved off this node");
        if let Err(error) =
            discard_replica(&self.hosted, &self.directory, shard, ReplicaNumbers::draw()).await
        {
            tracing::error!(%shard, %error, "cannot remove the replica's data");
        }
    }
}
