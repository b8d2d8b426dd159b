//! Has replicas that cannot be trusted any more begin anew, without anyone's help.
//!
//! A replica whose log or snapshot is damaged may have forgotten votes that it gave and log entries that it acknowledged. If it
//! continued as the same voter, it could vote twice in a term, or be counted for log entries that it has lost. So it ends for
//! good, and its node begins another one, in this order:
//!
//! 1. The shard's leader takes the successor in as a learner, and makes sure that a majority answers without the old replica
//!    ([`crate::replica::membership`]).
//! 2. The successor's number is written down, and then the old replica's data is removed. After a crash in between, the
//!    successor has the old log. That does no harm: nobody counts a learner, and the leader compares its log entry by entry.
//! 3. The successor is filled, and takes over the old replica's vote.
//!
//! A replica found damaged when it starts does not run in the meantime. One whose disk decayed while it ran still knows
//! everything, and verifies what it reads. It runs until it may go, so that looking for damage never costs a shard its majority.
//! Every step may be repeated after a crash.
//!
//! A replica that contradicts others is damaged in a way that nobody can name, and its data may be right. It stops, and does not
//! begin anew.
//!
//! A replica that has diverged from its leader ([`crate::replica::divergence`]) takes the same steps, and saves its entries
//! before the second. The first one proves that a majority has the leader's history.
//!
//! The leader does not let a replica go if too few voters would be left. If the only replica of a shard is damaged when it
//! starts, or a majority of them, nobody can let them go: the shard refuses everything rather than guess, and the status says
//! why.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_store::{DropReason, ReplicaNumbers};
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::error::ReplicaError;
use crate::mutants::{self, Mutant};
use crate::node::bootstrap::join::{Joiner, Joining, ask};
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataFolder;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::transfer::hand_over;
use crate::node::repair::damage::ScrubCounters;
use crate::replica::Replica;
use crate::replica::divergence::history::Divergence;
use crate::runtime::spawn;
use crate::ticker::Beat;

/// How often to look for damaged replicas and for those outside their shards.
const INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait before the leader is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Without an election, another replica takes over this quickly if it has caught up.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
/// How long the leader's permission counts. Later, the other replicas may have failed.
const LEAVE_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Healer {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) folder: Arc<DataFolder>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) joiner: Arc<Joiner>,
    pub(crate) counters: Arc<ScrubCounters>,
}

impl Healer {
    /// Replaces damaged replicas and takes others into their shards, each in its own task, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, beat: Beat, mut stopping: watch::Receiver<bool>) {
        let mut healing: BTreeMap<ShardId, JoinHandle<()>> = BTreeMap::new();
        let mut rounds = beat.ticks(INTERVAL);
        loop {
            healing.retain(|_, task| !task.is_finished());
            let damaged = self.hosted.damaged();
            for (shard, _) in damaged.into_iter().filter(|(_, damaged)| damaged.successor.is_some()) {
                healing.entry(shard).or_insert_with(|| spawn(Arc::clone(&self).heal(shard)));
            }
            for replica in self.hosted.all().into_iter().filter(|replica| replica.divergence().is_some()) {
                let shard = replica.shard();
                healing.entry(shard).or_insert_with(|| spawn(Arc::clone(&self).resolve_divergence(replica)));
            }
            for replica in self.joiner.outside() {
                let shard = replica.shard();
                healing.entry(shard).or_insert_with(|| spawn(Arc::clone(&self.joiner).enter(replica)));
            }
            for (replica, learner) in self.joiner.abandoned() {
                let shard = replica.shard();
                healing
                    .entry(shard)
                    .or_insert_with(|| spawn(Arc::clone(&self.joiner).withdraw(replica, learner)));
            }
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => break,
                _ = rounds.tick() => {}
            }
        }
        healing.into_values().for_each(|task| task.abort());
    }

    async fn heal(self: Arc<Self>, shard: ShardId) {
        // The replica may have contradicted others in the meantime, and then its data must be kept.
        let Some(successor) = self.hosted.successor(shard) else { return };
        match self.replace(shard, successor).await {
            Ok(()) => {
                tracing::info!(%shard, "the damaged replica's data is removed; its peers fill it again");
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
        let (shard, Divergence { leader, index, .. }) = (replica.shard(), divergence);
        let purged = replica.log.shard(shard).state().map_err(|error| error.to_string())?.purged;
        if purged.is_some_and(|purged| purged.index >= index) {
            return Err("some of these entries exist only in its snapshot, so its data is kept".to_owned());
        }
        self.view.peers.know_numbers()?;
        // With a new number, the leader has to commit an entry. Another replica that has diverged answers its heartbeats until it
        // finds out, but never takes its entries.
        let successor = ReplicaNumbers::draw();
        let joining = Joining { successor, gives_up: true, abandoned: None };
        ask(&self.joiner.caller, shard, leader.replica.node(), joining).await?;
        if replica.divergence().is_none_or(|now| now.leader != leader) {
            return Ok(());
        }
        // This keeps the replica from being started again meanwhile, and for good if its entries cannot be saved.
        self.hosted.keep_out(shard, format!("it has diverged from its leader at log entry {index}")).await;
        let rebuilt = async {
            let saved = replica.save_entries(index, DropReason::Lost).await;
            match saved.map_err(|error| format!("cannot save its entries: {error}"))? {
                Some(file) => tracing::error!(%shard, file = %file.display(),
                    "the shard has lost acknowledged writes; saved them for `rivermark lost-writes`"),
                None => tracing::warn!(%shard, "the entries that the shard has lost contain no writes"),
            }
            begin_anew(&self.hosted, &self.folder, shard, successor).await.map_err(|error| error.to_string())
        };
        match rebuilt.await {
            Ok(()) => self.hosted.forget_damage(shard),
            Err(error) => {
                let what =
                    format!("it has diverged from its leader, and {error}. Restart the node to try again");
                self.hosted.keep_out(shard, what).await;
            }
        }
        Ok(())
    }

    async fn replace(&self, shard: ShardId, successor: u64) -> Result<(), String> {
        self.view.peers.know_numbers()?;
        let is_placed_here = self.view.placement(shard).contains(&self.node);
        let may_count = is_placed_here || !self.hosted.is_dismissed(shard, self.folder.replica_id(shard));
        if may_count && !mutants::is_on(Mutant::SkipLeave) {
            self.get_leave(shard, successor).await?;
        }
        begin_anew(&self.hosted, &self.folder, shard, successor).await.map_err(|error| error.to_string())
    }

    /// Returns once the replica may go. It must then go at once. If it leads, it first hands its leadership over.
    async fn get_leave(&self, shard: ShardId, successor: u64) -> Result<(), String> {
        let running = self.hosted.get(shard);
        if let Some(replica) = &running {
            replica.raft.runtime_config().elect(false);
            hand_over(replica, &self.view.peers, Instant::now() + HAND_OVER_MAX).await;
        }
        let asked = Instant::now();
        let mut leave = self.joiner.join(shard, Joining { successor, gives_up: true, abandoned: None }).await;
        if leave.is_ok() && asked.elapsed() > LEAVE_MAX {
            leave = Err("the answer came too late".to_owned());
        }
        if let (Some(replica), Err(_)) = (running, &leave) {
            replica.raft.runtime_config().elect(true);
        }
        leave
    }
}

/// Ends this node's replica of a shard for good. The next one begins with an empty log, and its number is durable before the old
/// log is removed.
pub(crate) async fn begin_anew(
    hosted: &HostedReplicas,
    folder: &Arc<DataFolder>,
    shard: ShardId,
    successor: u64,
) -> Result<(), ReplicaError> {
    hosted.stop(shard).await;
    if mutants::is_on(Mutant::RemoveLogFirst) {
        folder.remove_replica(shard).await?;
    }
    folder.set_replica_number(shard, successor).await?;
    folder.remove_replica(shard).await
}
