//! Rebuilds damaged replicas automatically.
//!
//! A replica whose log or snapshot is damaged may have lost votes that it cast and log entries that it acknowledged. If
//! it continued as the same voter, it could vote twice in a term, or count towards a quorum for log entries that it has
//! lost. So it is retired permanently, and its node starts a successor, in this order:
//!
//! 1. The shard's leader adds the successor as a learner, and checks that a majority responds without the old replica
//!    ([`crate::replica::membership`]).
//! 2. The successor's number is persisted, and then the old replica's data is removed. After a crash in between, the
//!    successor has the old log. That is safe: learners are in no quorum, and the leader compares the log entry by entry.
//! 3. The successor catches up, and takes over the old replica's vote.
//!
//! A replica that is found damaged at startup does not run in the meantime. One whose disk was corrupted while it ran
//! still has all its state in memory, and verifies what it reads. It runs until its removal is approved, so that
//! scrubbing never costs a shard its majority. Every step may be repeated after a crash.
//!
//! A replica that is inconsistent with others has damage of unknown origin, and its data may be the correct one. It
//! stops, and is not rebuilt.
//!
//! A replica that has diverged from its leader ([`crate::replica::divergence`]) takes the same steps, and saves its entries
//! before the second. The first one proves that a majority has the leader's history.
//!
//! The leader refuses a removal that would leave too few voters. If a shard's only replica, or a majority of its
//! replicas, is damaged at startup, there is no leader to approve it: the shard refuses all requests rather than guess,
//! and the status says why.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_store::{DropReason, ReplicaNumbers};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{Ticker, spawn};
use rivermark_types::{NodeId, ShardId};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::ReplicaError;
use crate::node::bootstrap::founder::is_forming;
use crate::node::bootstrap::join::{FORMING_INTERVAL, JoinArgs, Joiner};
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::transfer::transfer_one;
use crate::node::recovery::fence;
use crate::node::repair::damage::ScrubCounters;
use crate::node::repair::image_wait;
use crate::node::repair::removal::{Permit, Removal, RemovalGuard};
use crate::replica::Replica;
use crate::replica::divergence::lineage::Divergence;
use crate::replica::election_clock::Suspension;

/// How often to look for replicas that are damaged or have not joined their shards.
const INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait before the leader is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A leadership transfer to a replica that has caught up needs no election timeout, and finishes within this time.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the leader's permission to remove a replica is valid. After that, the other replicas may have failed.
const REMOVAL_APPROVAL_TTL: Duration = Duration::from_secs(1);

pub(crate) struct ReplicaRebuilder {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) joiner: Arc<Joiner>,
    pub(crate) counters: Arc<ScrubCounters>,
    pub(crate) removals: Arc<RemovalGuard>,
}

impl ReplicaRebuilder {
    /// Rebuilds damaged replicas and joins new ones to their shards, each in its own task, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, ticker: Ticker, stopping: CancellationToken) {
        let mut tasks: BTreeMap<ShardId, JoinHandle<()>> = BTreeMap::new();
        let mut rounds = ticker.ticks(INTERVAL);
        let mut topology = self.view.follow_topology();
        loop {
            // Here, because the reconciler may be waiting for the very replica that has to stop.
            fence::stop_fenced(&self.view.topology(), &self.directory, &self.hosted).await;
            tasks.retain(|_, task| !task.is_finished());
            let damaged = self.hosted.damaged();
            for (shard, _) in damaged.into_iter().filter(|(_, damaged)| damaged.successor.is_some()) {
                tasks.entry(shard).or_insert_with(|| spawn(Arc::clone(&self).rebuild(shard)));
            }
            for replica in self.hosted.all().into_iter().filter(|replica| replica.divergence().is_some()) {
                let shard = replica.shard();
                tasks.entry(shard).or_insert_with(|| spawn(Arc::clone(&self).resolve_divergence(replica)));
            }
            for replica in self.joiner.unjoined() {
                let shard = replica.shard();
                tasks.entry(shard).or_insert_with(|| spawn(Arc::clone(&self.joiner).request_join(replica)));
            }
            for (replica, learner) in self.joiner.abandoned() {
                let shard = replica.shard();
                tasks
                    .entry(shard)
                    .or_insert_with(|| spawn(Arc::clone(&self.joiner).remove_abandoned(replica, learner)));
            }
            for replica in self.hosted.all() {
                if let Some(awaited) = image_wait::overdue(&replica) {
                    let view = Arc::clone(&self.view);
                    tasks
                        .entry(replica.shard())
                        .or_insert_with(|| spawn(image_wait::resolve(view, replica, awaited)));
                }
            }
            let is_joining = topology.borrow_and_update().shards_on(self.node).any(is_forming);
            tokio::select! {
                () = stopping.cancelled() => break,
                _ = rounds.tick() => {}
                // This cannot fail, because `view` holds the sender.
                _ = topology.changed() => {}
                () = tokio::time::sleep(FORMING_INTERVAL), if is_joining => {}
            }
        }
        for task in tasks.into_values() {
            task.abort();
        }
    }

    async fn rebuild(self: Arc<Self>, shard: ShardId) {
        // The replica may have been found inconsistent in the meantime, and then its data must be kept.
        let Some(successor) = self.hosted.successor(shard) else { return };
        match self.replace(shard, self.view.topology().tag_number(shard, successor)).await {
            Ok(()) => {
                tracing::info!(%shard, "removed the damaged replica's data; rebuilding it from its peers");
                self.counters.rebuilt.fetch_add(1, Ordering::Relaxed);
                self.hosted.forget_damage(shard);
            }
            Err(obstacle) => {
                self.hosted.note_obstacle(shard, obstacle);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn resolve_divergence(self: Arc<Self>, replica: Arc<Replica>) {
        let Some(divergence) = replica.divergence() else { return };
        if let Err(obstacle) = self.replace_diverged(&replica, divergence).await {
            replica.note_divergence_obstacle(obstacle);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn replace_diverged(&self, replica: &Replica, divergence: Divergence) -> Result<(), String> {
        let shard = replica.shard();
        let Divergence { leader, index, .. } = divergence;
        let purged = replica.log.shard(shard).state().map_err(|error| error.to_string())?.purged;
        if purged.is_some_and(|purged| purged.index >= index) {
            return Err("some of these entries exist only in its snapshot, so its data is kept".to_owned());
        }
        let permit = self.removals.permit(shard, Removal::Own { voters: None })?;
        // With a new number, the leader has to commit an entry. Another diverged replica responds to its heartbeats
        // until it detects the divergence, but never accepts its entries.
        let successor = self.view.topology().tag_number(shard, ReplicaNumbers::draw());
        let args = JoinArgs { successor, replaces_replica: true, abandoned: None };
        self.joiner.send_join(shard, leader.replica.node(), args).await?;
        if replica.divergence().is_none_or(|now| now.leader != leader) {
            return Ok(());
        }
        // This prevents the replica from restarting meanwhile, and permanently if its entries cannot be saved.
        self.hosted.fence(shard, format!("it has diverged from its leader at log entry {index}")).await;
        let rebuilt = async {
            let saved = replica.save_entries(index, DropReason::Lost).await;
            match saved.map_err(|error| format!("cannot save its entries: {error}"))? {
                Some(file) => tracing::error!(%shard, file = %file.display(),
                    "the shard has lost acknowledged writes; saved them for `rivermark lost-writes`"),
                None => tracing::warn!(%shard, "the entries that the shard has lost contain no writes"),
            }
            discard_replica(&self.hosted, &self.directory, shard, successor, permit)
                .await
                .map_err(|error| error.to_string())
        };
        match rebuilt.await {
            Ok(()) => self.hosted.forget_damage(shard),
            Err(error) => {
                let what =
                    format!("it has diverged from its leader, and {error}. Restart the node to try again");
                self.hosted.fence(shard, what).await;
            }
        }
        Ok(())
    }

    async fn replace(&self, shard: ShardId, successor: u64) -> Result<(), String> {
        let permit = self.removals.permit(shard, Removal::Own { voters: None })?;
        let is_placed_here = self.view.placement(shard).contains(&self.node);
        let may_count = is_placed_here || !self.hosted.is_removed(shard, self.directory.replica_id(shard));
        if may_count && !mutants::is_on(Mutant::SkipLeave) {
            self.request_removal(shard, successor).await?;
        }
        if self.hosted.successor(shard).is_none() {
            return Err("its data must be kept".to_owned());
        }
        fence::save_lost_writes(&self.view.topology(), &self.directory, shard).await;
        discard_replica(&self.hosted, &self.directory, shard, successor, permit)
            .await
            .map_err(|error| error.to_string())
    }

    /// Returns once the leader has approved the replica's removal, which must then follow immediately. If the replica
    /// leads, it first transfers its leadership.
    async fn request_removal(&self, shard: ShardId, successor: u64) -> Result<(), String> {
        let running = self.hosted.get(shard);
        if let Some(replica) = &running {
            replica.suspend_elections(Suspension::Rebuilding);
            transfer_one(replica, &self.view.peers, Instant::now() + TRANSFER_TIMEOUT).await;
        }
        let requested_at = Instant::now();
        let mut approval =
            self.joiner.join(shard, JoinArgs { successor, replaces_replica: true, abandoned: None }).await;
        if approval.is_ok() && requested_at.elapsed() > REMOVAL_APPROVAL_TTL {
            approval = Err("the leader's response arrived too late".to_owned());
        }
        if let (Some(replica), Err(_)) = (running, &approval) {
            replica.resume_elections(Suspension::Rebuilding);
        }
        approval
    }
}

/// Permanently retires this node's replica of a shard. The next one starts with an empty log, and its number is durable
/// before the old log is removed.
pub(crate) async fn discard_replica(
    hosted: &HostedReplicas,
    directory: &Arc<DataDirectory>,
    shard: ShardId,
    successor: u64,
    _: Permit,
) -> Result<(), ReplicaError> {
    hosted.stop(shard).await;
    if mutants::is_on(Mutant::RemoveLogFirst) {
        directory.remove_replica(shard).await?;
    }
    directory.set_replica_number(shard, successor).await?;
    directory.remove_replica(shard).await
}
