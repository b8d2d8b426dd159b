//! The replicas that this node hosts: running, damaged, or waiting to join their shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rivermark_store::ReplicaNumbers;
use rivermark_types::{ReplicaId, ShardId, Term};

use crate::error::ReplicaError;
use crate::node::leadership::leaders::Leaders;
use crate::node::repair::damage::ReplicaDamage;
use crate::replica::Replica;
use crate::replica::status::ReplicaStatus;

pub(crate) struct HostedReplicas {
    running: RwLock<BTreeMap<ShardId, Arc<Replica>>>,
    /// A damaged replica may still run, see [`crate::node::repair::rebuild`].
    damaged: RwLock<BTreeMap<ShardId, ReplicaDamage>>,
    /// Why replicas of this node are not members of their shards yet.
    unjoined: Mutex<BTreeMap<ShardId, String>>,
    /// The survivors of recoveries that have yet to start.
    revived: Mutex<BTreeSet<ShardId>>,
    leaders: Arc<Leaders>,
}

impl HostedReplicas {
    pub(crate) fn new(leaders: Arc<Leaders>) -> Self {
        Self {
            running: Default::default(),
            damaged: Default::default(),
            unjoined: Default::default(),
            revived: Default::default(),
            leaders,
        }
    }

    /// The running replica of a shard. The metadata shard counts as well.
    pub(crate) fn get(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.running.read().get(&shard).cloned()
    }

    /// All running replicas, beginning with that of the metadata shard.
    pub(crate) fn all(&self) -> Vec<Arc<Replica>> {
        self.running.read().values().cloned().collect()
    }

    pub(crate) fn add(&self, replica: Arc<Replica>) {
        self.running.write().insert(replica.shard(), replica);
    }

    /// Stops a replica. Its data stays.
    pub(crate) async fn stop(&self, shard: ShardId) {
        let replica = self.running.write().remove(&shard);
        if let Some(replica) = replica {
            replica.stop().await;
            self.leaders.forget(shard);
        }
    }

    pub(crate) async fn stop_all(&self) {
        let replicas = std::mem::take(&mut *self.running.write());
        futures_util::future::join_all(replicas.values().map(|replica| replica.stop())).await;
    }

    pub(crate) fn damaged(&self) -> BTreeMap<ShardId, ReplicaDamage> {
        self.damaged.read().clone()
    }

    pub(crate) fn is_damaged(&self, shard: ShardId) -> bool {
        self.damaged.read().contains_key(&shard)
    }

    /// The number of the replica that will replace a damaged one.
    pub(crate) fn successor(&self, shard: ShardId) -> Option<u64> {
        self.damaged.read().get(&shard)?.successor
    }

    /// Marks a replica as damaged, so that [`crate::node::repair::rebuild`] rebuilds it.
    pub(crate) fn quarantine(&self, shard: ShardId, what: String) {
        let mut damaged = self.damaged.write();
        damaged.entry(shard).or_insert_with(|| {
            tracing::error!(%shard, what, "the replica is damaged and will be rebuilt");
            ReplicaDamage { what, successor: Some(ReplicaNumbers::draw()), obstacle: None }
        });
    }

    /// Stops a replica that is inconsistent with others, until an operator has inspected it. Its data is kept.
    pub(crate) async fn fence(&self, shard: ShardId, what: String) {
        tracing::error!(%shard, what, "the replica is inconsistent with other replicas; stopping it and keeping its data");
        self.set_aside(shard, what).await;
    }

    /// Stops a replica, and keeps it from being started or rebuilt.
    pub(crate) async fn set_aside(&self, shard: ShardId, what: String) {
        self.damaged.write().insert(shard, ReplicaDamage { what, successor: None, obstacle: None });
        self.stop(shard).await;
    }

    /// Has a replica that was set aside started, whatever the topology says.
    pub(crate) fn revive(&self, shard: ShardId) {
        self.forget_damage(shard);
        self.revived.lock().insert(shard);
    }

    pub(crate) fn take_revived(&self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.revived.lock())
    }

    /// Records why a damaged replica cannot be rebuilt yet.
    pub(crate) fn note_obstacle(&self, shard: ShardId, obstacle: String) {
        if let Some(damaged) = self.damaged.write().get_mut(&shard)
            && damaged.obstacle.as_ref() != Some(&obstacle)
        {
            tracing::warn!(%shard, obstacle, "the damaged replica cannot be rebuilt yet; retrying");
            damaged.obstacle = Some(obstacle);
        }
    }

    /// Clears the record of a damaged replica that has been removed.
    pub(crate) fn forget_damage(&self, shard: ShardId) {
        self.damaged.write().remove(&shard);
    }

    /// Records why a replica is not a member of its shard yet. Returns whether the reason is new.
    pub(crate) fn note_unjoined(&self, shard: ShardId, reason: &str) -> bool {
        self.unjoined.lock().insert(shard, reason.to_owned()).is_none_or(|known| known != reason)
    }

    /// Forgets the reasons for shards that `is_unjoined` does not confirm.
    pub(crate) fn retain_unjoined(&self, is_unjoined: impl Fn(ShardId) -> bool) {
        self.unjoined.lock().retain(|shard, _| is_unjoined(*shard));
    }

    /// Whether `replica`, this node's latest one, has been removed from its shard's membership. That is known from the
    /// replica's own log or from the shard's leader, because a removed follower is not sent the log entry that removes
    /// it.
    pub(crate) fn is_removed(&self, shard: ShardId, replica: ReplicaId) -> bool {
        let running = self.get(shard);
        let term = running.as_ref().map_or(Term::default(), |replica| replica.followed_term());
        running.is_some_and(|replica| replica.is_removed()) || self.leaders.is_removed(shard, term, replica)
    }

    /// The status of each replica, beginning with that of the metadata shard.
    pub(crate) fn statuses(&self) -> Vec<ReplicaStatus> {
        let mut statuses: Vec<_> = self.all().iter().map(|replica| replica.status()).collect();
        let unjoined = self.unjoined.lock().clone();
        let unjoined = unjoined.into_iter().map(|(shard, reason)| (shard, ReplicaError::NotJoined(reason)));
        let damaged = self.damaged();
        let damaged = damaged.iter().map(|(shard, damaged)| (*shard, damaged.error()));
        for (shard, failure) in unjoined.chain(damaged) {
            match statuses.iter_mut().find(|status| status.shard == shard) {
                Some(status) => status.failure = Some(failure),
                None => statuses.push(ReplicaStatus::stopped(shard, failure)),
            }
        }
        statuses.sort_by_key(|status| status.shard);
        statuses
    }
}
