//! Makes this node host the replicas that the topology places on it.
//!
//! A replica founds its shard, which means that it writes the first membership, only under two conditions: the cluster was
//! founded with this node's folder, and the topology still places the shard where it is to be founded. A replica that begins
//! later gets its membership from the leader ([`crate::node::bootstrap::join`]). A replica is stopped, and its data removed, only once
//! its shard's committed membership no longer names it.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_store::ReplicaNumbers;
use rivermark_types::{NodeId, ShardId};

use crate::error::{FatalError, StartError};
use crate::node::bootstrap::bootstrapper::Founding;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataFolder;
use crate::node::hosted::HostedReplicas;
use crate::node::repair::rebuild::begin_anew;

pub(crate) struct Hosting {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) folder: Arc<DataFolder>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) founding: Founding,
}

impl Hosting {
    /// Starts the replicas that have data on the disk, and continues to found the cluster if that had begun.
    pub(crate) async fn resume(&self) -> Result<(), StartError> {
        let failed = |shard| move |source| StartError::Replica { shard, source };
        for shard in self.folder.shards_with_data() {
            self.founding.starter.start(shard).await.map_err(failed(shard))?;
        }
        let is_under_way = self.folder.news.borrow().holds_nothing.is_none();
        if is_under_way && self.folder.joined().is_none() {
            self.founding.found_metadata().await.map_err(failed(ShardId::METADATA))?;
        }
        Ok(())
    }

    /// Starts, moves and ends replicas. Returns whether replicas of shards led here are on the move.
    pub(crate) async fn follow(&self, topology: &Topology) -> Result<bool, FatalError> {
        if topology.cluster_id().is_none() {
            return Ok(false);
        }
        self.start_missing(topology).await?;
        let unasked = self.view.peers.of_first_release();
        let mut is_moving = false;
        for replica in self.hosted.all() {
            replica.note_members();
            let (shard, placed) = (replica.shard(), topology.replicas(replica.shard()));
            let is_unwanted = !placed.contains(&self.node);
            if is_unwanted && self.hosted.is_dismissed(shard, self.folder.replica_id(shard)) {
                self.dismiss(shard).await;
            } else {
                is_moving |= replica.follow_placement(placed, &unasked).await;
            }
        }
        Ok(is_moving)
    }

    async fn start_missing(&self, topology: &Topology) -> Result<(), FatalError> {
        for shard in topology.shards_on(self.node) {
            // An old topology may not know yet that the shard has been founded, or that it has left this node.
            if self.hosted.get(shard.id).is_some() || !self.view.has_caught_up() {
                continue;
            }
            let started = self.founding.starter.start(shard.id).await;
            let started = started.map_err(|source| FatalError::Replica { shard: shard.id, source })?;
            let founders = self
                .founding
                .members(shard.id)
                .filter(|_| !shard.is_founded && self.folder.is_founder())
                .filter(|members| BTreeSet::from_iter(members) == BTreeSet::from_iter(&shard.replicas));
            if let (Some(replica), Some(founders)) = (started, founders) {
                replica.initialize(&founders).await;
            }
        }
        Ok(())
    }

    /// Ends a replica that its shard no longer wants, and removes its data. If the shard returns to this node, its next replica
    /// has another number.
    async fn dismiss(&self, shard: ShardId) {
        // The first release refuses a folder that numbers its replicas, and this node may have to go back to that release.
        if self.view.peers.know_numbers().is_err() {
            return;
        }
        tracing::info!(%shard, "the replica is no longer wanted here");
        if let Err(error) = begin_anew(&self.hosted, &self.folder, shard, ReplicaNumbers::draw()).await {
            tracing::error!(%shard, %error, "the replica's data was not removed");
        }
    }
}
