//! The replicas that this node hosts: those that run, those that are damaged, and those that wait outside their shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rivermark_store::ReplicaNumbers;
use rivermark_types::{ReplicaId, ShardId, Term};

use crate::error::ReplicaError;
use crate::node::leadership::leaders::Leaders;
use crate::node::repair::damage::Damaged;
use crate::replica::Replica;
use crate::replica::status::ReplicaStatus;

pub(crate) struct HostedReplicas {
    running: RwLock<BTreeMap<ShardId, Arc<Replica>>>,
    /// A damaged replica may still run, see [`crate::node::repair::rebuild`].
    damaged: RwLock<BTreeMap<ShardId, Damaged>>,
    /// Why replicas of this node are not members of their shards yet.
    outside: Mutex<BTreeMap<ShardId, String>>,
    leaders: Arc<Leaders>,
}

impl HostedReplicas {
    pub(crate) fn new(leaders: Arc<Leaders>) -> Self {
        Self { running: RwLock::default(), damaged: RwLock::default(), outside: Mutex::default(), leaders }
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

    pub(crate) fn damaged(&self) -> BTreeMap<ShardId, Damaged> {
        self.damaged.read().clone()
    }

    pub(crate) fn is_damaged(&self, shard: ShardId) -> bool {
        self.damaged.read().contains_key(&shard)
    }

    /// The number of the replica that will replace a damaged one.
    pub(crate) fn successor(&self, shard: ShardId) -> Option<u64> {
        self.damaged.read().get(&shard)?.successor
    }

    /// Declares a replica damaged, so that [`crate::node::repair::rebuild`] has it begin anew.
    pub(crate) fn quarantine(&self, shard: ShardId, what: String) {
        let mut damaged = self.damaged.write();
        damaged.entry(shard).or_insert_with(|| {
            tracing::error!(%shard, what, "the replica is damaged and will be rebuilt");
            Damaged { what, successor: Some(ReplicaNumbers::draw()), obstacle: None }
        });
    }

    /// Stops a replica that contradicts others, until somebody has looked at it. Its data stays.
    pub(crate) async fn keep_out(&self, shard: ShardId, what: String) {
        tracing::error!(%shard, what, "the replica contradicts others: it stops, and its data is kept");
        self.damaged.write().insert(shard, Damaged { what, successor: None, obstacle: None });
        self.stop(shard).await;
    }

    /// Records why a damaged replica cannot be rebuilt yet.
    pub(crate) fn note_obstacle(&self, shard: ShardId, obstacle: String) {
        if let Some(damaged) = self.damaged.write().get_mut(&shard)
            && damaged.obstacle.as_ref() != Some(&obstacle)
        {
            tracing::warn!(%shard, obstacle, "the damaged replica cannot be rebuilt yet, trying again");
            damaged.obstacle = Some(obstacle);
        }
    }

    /// A damaged replica has been removed.
    pub(crate) fn forget_damage(&self, shard: ShardId) {
        self.damaged.write().remove(&shard);
    }

    /// Records why a replica is not a member of its shard yet. Returns whether the reason is new.
    pub(crate) fn note_outside(&self, shard: ShardId, reason: &str) -> bool {
        self.outside.lock().insert(shard, reason.to_owned()).is_none_or(|known| known != reason)
    }

    /// Forgets the reasons for shards that `is_outside` does not confirm.
    pub(crate) fn retain_outside(&self, is_outside: impl Fn(ShardId) -> bool) {
        self.outside.lock().retain(|shard, _| is_outside(*shard));
    }

    /// Whether the members of a shard have removed `replica`, the latest one of this node. That is known from the replica's
    /// own log or from the shard's leader, because a follower that was removed is not sent the log entry that says so.
    pub(crate) fn is_dismissed(&self, shard: ShardId, replica: ReplicaId) -> bool {
        let running = self.get(shard);
        let term = running.as_ref().map_or(Term::default(), |replica| replica.followed_term());
        running.is_some_and(|replica| replica.is_dismissed())
            || self.leaders.is_dismissed(shard, term, replica)
    }

    /// The status of each replica, beginning with that of the metadata shard.
    pub(crate) fn statuses(&self) -> Vec<ReplicaStatus> {
        let mut statuses: Vec<_> = self.all().iter().map(|replica| replica.status()).collect();
        let outside = self.outside.lock().clone();
        let outside = outside.into_iter().map(|(shard, reason)| (shard, ReplicaError::Outside(reason)));
        let damaged = self.damaged();
        let damaged = damaged.iter().map(|(shard, damaged)| (*shard, damaged.error()));
        for (shard, failure) in outside.chain(damaged) {
            match statuses.iter_mut().find(|status| status.shard == shard) {
                Some(status) => status.failure = Some(failure),
                None => statuses.push(ReplicaStatus::stopped(shard, failure)),
            }
        }
        statuses.sort_by_key(|status| status.shard);
        statuses
    }
}
