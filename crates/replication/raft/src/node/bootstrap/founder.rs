//! Starts the shards that are added to a running cluster.
//!
//! One replica records its id in the topology as the shard's founder, and starts the group alone. The others join it like any new
//! replica. Once all of them vote, the shard is marked as bootstrapped.
//!
//! Only the process that recorded the id may act as the only voter. A later one cannot tell its directory from a copy that was
//! taken before the others joined, and would start a second group. It has the shard removed instead, which has no data yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_cluster::{Command, Outcome, Shard, Topology};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::offload;
use rivermark_types::{ReplicaId, ShardId};

use crate::error::ReplicaError;
use crate::node::metadata::MetadataProposer;
use crate::node::starter::ReplicaStarter;
use crate::replica::data::has_voted_alone;

/// Whether a shard was added to the running cluster, and not all its replicas vote yet.
pub(crate) fn is_forming(shard: &Shard) -> bool {
    shard.is_unused() && !shard.is_bootstrapped
}

pub(crate) struct Founder {
    metadata: Arc<MetadataProposer>,
    /// The replicas that this process has proposed as founders.
    claims: Mutex<BTreeMap<ShardId, ReplicaId>>,
    /// The replicas that were found on the disk as the only voters, and must not start until the topology allows it.
    suspended: Mutex<BTreeSet<ShardId>>,
}

impl Founder {
    pub(crate) fn new(metadata: Arc<MetadataProposer>) -> Self {
        Self { metadata, claims: Mutex::default(), suspended: Mutex::default() }
    }

    /// Takes the next step for a forming shard that is placed on this node. The topology must have caught up.
    pub(crate) async fn advance(&self, starter: &ReplicaStarter, shard: &Shard) -> Result<(), ReplicaError> {
        let node = starter.context.node;
        let id = shard.id;
        match shard.founder {
            None => self.claim(starter, shard).await?,
            Some(founder) if founder.node() != node => drop(starter.start(id).await?),
            Some(founder) => {
                let is_own = self.claims.lock().get(&id) == Some(&founder) && !starter.hosted.is_damaged(id);
                match starter.hosted.get(id).filter(|replica| is_own && replica.id == founder) {
                    Some(replica) => replica.initialize([founder]).await,
                    None if self.propose(&Command::RemoveShard(id)).await => {
                        tracing::info!(shard = %id, "removed a new shard that lost its founder before the other replicas joined");
                    }
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Every node starts its replica, so that it is ready to join. The first that is up proposes its own as the founder.
    async fn claim(&self, starter: &ReplicaStarter, shard: &Shard) -> Result<(), ReplicaError> {
        let node = starter.context.node;
        let id = shard.id;
        // After damage to unknown parts of the log, every shard counts as damaged at first. This one has never voted.
        if starter.hosted.get(id).is_none() && starter.context.log.shard(id).corruption().is_some() {
            starter.directory.remove_replica(id).await?;
            starter.hosted.forget_damage(id);
        }
        let Some(replica) = starter.start(id).await? else { return Ok(()) };
        if shard.replicas.iter().find(|placed| **placed == node || starter.view.peers.is_up(**placed))
            == Some(&node)
        {
            self.claims.lock().insert(id, replica.id);
            if self.propose(&Command::FoundShard { shard: id, replica: replica.id }).await {
                tracing::info!(shard = %id, "starting a new shard");
                replica.initialize([replica.id]).await;
            }
        }
        Ok(())
    }

    /// Returns whether the command was accepted. If it is still needed, the next round repeats it.
    async fn propose(&self, command: &Command) -> bool {
        let outcome = self.metadata.propose(command).await.map(Outcome::into_result);
        let is_accepted = matches!(outcome, Ok(Ok(_)));
        if !is_accepted {
            tracing::debug!(?command, ?outcome, "a command for a new shard was not accepted");
        }
        is_accepted
    }

    /// Must be called before a replica with data is started. Returns whether it has to wait for [`Self::review_suspended`].
    pub(crate) async fn suspend_if_alone(&self, starter: &ReplicaStarter, shard: ShardId) -> bool {
        let replica = starter.directory.replica_id(shard);
        if shard == ShardId::METADATA || replica.number() == 0 || starter.initial.replication == 1 {
            return false;
        }
        let log = starter.context.log.shard(shard);
        let snapshots = starter.context.snapshots.clone();
        // If it cannot be read, its start finds the damage.
        let is_alone =
            matches!(offload(move || has_voted_alone(&log, &snapshots, replica)).await, Ok(Ok(true)));
        is_alone && !mutants::is_on(Mutant::FoundShardAgain) && self.suspended.lock().insert(shard)
    }

    /// Starts the suspended replicas that are meant to be alone, and has those rebuilt whose shards have gone on without them. The
    /// topology must have caught up.
    pub(crate) async fn review_suspended(
        &self,
        starter: &ReplicaStarter,
        topology: &Topology,
    ) -> Result<(), (ShardId, ReplicaError)> {
        self.claims.lock().retain(|shard, _| !topology.is_shard_removed(*shard));
        self.suspended.lock().retain(|shard| !topology.is_shard_removed(*shard));
        let suspended = self.suspended.lock().clone();
        for shard in
            suspended.into_iter().filter_map(|id| topology.shard(id)).filter(|shard| !is_forming(shard))
        {
            if shard.replicas.len() > 1 && shard.founder == Some(starter.directory.replica_id(shard.id)) {
                let what = "it does not know the other voters of its shard: its data directory was restored from a copy";
                starter.hosted.quarantine(shard.id, what.to_owned());
            }
            self.suspended.lock().remove(&shard.id);
            starter.start(shard.id).await.map_err(|error| (shard.id, error))?;
        }
        Ok(())
    }
}

/// The defect of [`Mutant::FoundShardAgain`]. Returns whether it applies to the shard.
pub(crate) async fn found_again(starter: &ReplicaStarter, shard: &Shard) -> Result<bool, ReplicaError> {
    let Some(founder) = shard.founder.filter(|founder| founder.node() == starter.context.node) else {
        return Ok(false);
    };
    if starter.hosted.get(shard.id).is_none() && !starter.directory.holds_data(shard.id) {
        starter.directory.set_replica_number(shard.id, founder.number()).await?;
    }
    if let Some(replica) = starter.start(shard.id).await? {
        replica.initialize([founder]).await;
    }
    Ok(true)
}
