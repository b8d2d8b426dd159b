//! Starts and stops this node's replicas to match the topology.
//!
//! A replica bootstraps its shard, that is, writes the first membership, only under two conditions: the cluster was
//! bootstrapped with this node's directory, and the topology still places the shard on its initial nodes. A replica
//! that starts later gets its membership from the leader ([`crate::node::bootstrap::join`]). A replica is stopped, and its data
//! removed, only once it is no longer in its shard's committed membership, or once the cluster has removed the shard. A shard that
//! is added later is started by its [founder](crate::node::bootstrap::founder).

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_store::ReplicaNumbers;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{NodeId, ReplicaId, ShardId};

use crate::error::{FatalError, StartError};
use crate::node::bootstrap::bootstrapper::Bootstrapper;
use crate::node::bootstrap::founder::{Founder, found_again, is_forming};
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::recovery::fence::{fenced_by, save_lost_writes};
use crate::node::repair::rebuild::discard_replica;
use crate::node::repair::removal::{Removal, RemovalGuard};
use crate::replica::Replica;

pub(crate) struct HostingController {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) bootstrapper: Bootstrapper,
    pub(crate) founder: Founder,
    pub(crate) removals: Arc<RemovalGuard>,
}

impl HostingController {
    /// Starts the replicas that have data on disk, and resumes an interrupted cluster bootstrap.
    pub(crate) async fn resume(&self) -> Result<(), StartError> {
        let failed = |shard| move |source| StartError::Replica { shard, source };
        let starter = &self.bootstrapper.starter;
        for shard in self.directory.shards_with_data() {
            if !self.founder.suspend_if_alone(starter, shard).await {
                starter.start(shard).await.map_err(failed(shard))?;
            }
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
        // The node cannot catch up before the metadata shard runs.
        for shard in self.hosted.take_revived() {
            self.bootstrapper
                .starter
                .start(shard)
                .await
                .map_err(|source| FatalError::Replica { shard, source })?;
        }
        // A stale topology may not show yet that a shard has been added or bootstrapped, or that it has left this node. The
        // caller's may be from before the node caught up.
        let has_caught_up = self.view.has_caught_up();
        let topology = &*self.view.topology();
        if has_caught_up {
            self.delete_removed(topology).await;
            self.start_missing(topology).await?;
        }
        let mut is_moving = false;
        for replica in self.hosted.all() {
            replica.note_members();
            let shard = replica.shard();
            let placed = topology.replicas(replica.shard());
            // The rebuilder removes such a replica, once it has saved its writes.
            if fenced_by(topology, &self.directory, shard).is_some() {
                continue;
            }
            let is_unwanted = !placed.contains(&self.node);
            if is_unwanted && self.hosted.is_removed(shard, self.directory.replica_id(shard)) {
                if !self.has_needed_image(topology, shard) {
                    self.retire(&replica).await;
                }
            } else {
                is_moving |= reconcile_placement(&self.view, &self.removals, &replica, placed).await;
            }
        }
        Ok(is_moving)
    }

    /// Whether this node's replica of another shard would need this one's slot image to apply its log, now or after a restart.
    fn has_needed_image(&self, topology: &Topology, shard: ShardId) -> bool {
        topology.migrations().iter().filter(|migration| migration.source == shard).any(|migration| {
            let target = self.hosted.get(migration.target);
            target.is_some_and(|target| target.history.snapshot().attach.id < migration.id)
        })
    }

    async fn start_missing(&self, topology: &Topology) -> Result<(), FatalError> {
        let starter = &self.bootstrapper.starter;
        let reviewed = self.founder.review_suspended(starter, topology).await;
        reviewed.map_err(|(shard, source)| FatalError::Replica { shard, source })?;
        for shard in topology.shards_on(self.node) {
            let failed = |source| FatalError::Replica { shard: shard.id, source };
            if mutants::is_on(Mutant::FoundShardAgain) && found_again(starter, shard).await.map_err(failed)? {
                continue;
            }
            if is_forming(shard) {
                self.founder.advance(starter, shard).await.map_err(failed)?;
                continue;
            }
            if self.hosted.get(shard.id).is_some() {
                continue;
            }
            let started = starter.start(shard.id).await.map_err(failed)?;
            let initial_members = self
                .bootstrapper
                .members(shard.id)
                .filter(|_| !shard.is_bootstrapped && self.directory.is_initial_member())
                .filter(|members| BTreeSet::from_iter(members) == BTreeSet::from_iter(&shard.replicas));
            if let (Some(replica), Some(initial_members)) = (started, initial_members) {
                replica.initialize(initial_members.into_iter().map(|node| ReplicaId::new(node, 0))).await;
            }
        }
        Ok(())
    }

    /// Deletes what this node has of shards that the cluster has removed. [`crate::node::disk_space`] deletes their history.
    async fn delete_removed(&self, topology: &Topology) {
        let mut shards = self.directory.known_shards();
        let damaged = self.hosted.damaged();
        shards.extend(self.hosted.all().iter().map(|replica| replica.shard()).chain(damaged.keys().copied()));
        // An inconsistent replica is kept for the operator.
        let is_kept = |shard: &ShardId| damaged.get(shard).is_some_and(|damage| damage.successor.is_none());
        for shard in shards.into_iter().filter(|shard| topology.is_shard_removed(*shard) && !is_kept(shard)) {
            self.hosted.stop(shard).await;
            if self.removals.permit(shard, Removal::Own { voters: None }).is_err() {
                continue;
            }
            tracing::info!(%shard, "removing the replica: its shard was removed from the cluster");
            self.hosted.forget_damage(shard);
            save_lost_writes(topology, &self.directory, shard).await;
            if let Err(error) = self.directory.remove_shard(shard).await {
                tracing::error!(%shard, %error, "cannot remove the replica's data");
            }
        }
    }

    /// Stops a replica that was removed from its shard, and deletes its data. If the shard returns to this node, its
    /// next replica has another number.
    async fn retire(&self, replica: &Replica) {
        let shard = replica.shard();
        let voters = replica.members().0.voters.first().map_or(0, BTreeSet::len);
        let Ok(permit) = self.removals.permit(shard, Removal::Own { voters: Some(voters) }) else { return };
        tracing::info!(%shard, "removing the replica: its shard has moved off this node");
        if let Err(error) =
            discard_replica(&self.hosted, &self.directory, shard, ReplicaNumbers::draw(), permit).await
        {
            tracing::error!(%shard, %error, "cannot remove the replica's data");
        }
    }
}

/// A membership change returns once it is applied. So it must not be awaited behind an Attach, whose source this task may have to
/// start first. A later round finishes it. In a shard that is removed meanwhile, it never commits.
async fn reconcile_placement(
    view: &ClusterView,
    removals: &Arc<RemovalGuard>,
    replica: &Replica,
    placed: &[NodeId],
) -> bool {
    let mut awaited_image = replica.history.awaited_image.subscribe();
    let mut topology = view.follow_topology();
    let may_replace =
        |before, after| removals.permit(replica.shard(), Removal::Voters { before, after }).is_ok();
    tokio::select! {
        biased;
        _ = awaited_image.wait_for(Option::is_some) => false,
        _ = topology.wait_for(|topology| topology.is_shard_removed(replica.shard())) => false,
        is_moving = replica.reconcile_placement(placed,  may_replace) => is_moving,
    }
}
