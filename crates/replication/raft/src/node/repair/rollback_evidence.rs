//! Maintains the evidence that exposes a data directory restored from a copy: the ack watermarks of other replicas
//! ([`crate::replica::watermarks`]), and which leaders wrote this node's logs ([`crate::replica::divergence::lineages`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rivermark_commands::PartBuilder;
use rivermark_raft_log::LeaderId;
use rivermark_tasks::{Ticker, offload};
use rivermark_types::{LogIndex, ReplicaId, SessionId, ShardId};
use tokio_util::sync::CancellationToken;

use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::replica::Replica;
use crate::replica::convert::leader_to_log;
use crate::replica::divergence::lineages::Lineages;
use crate::replica::propose::queue::EncodedPart;
use crate::replica::watermarks::Acknowledged;
use crate::type_config::LogId;

const INTERVAL: Duration = Duration::from_secs(1);

/// Records the replication progress of the shards led here, and persists the evidence, until the node stops.
pub(crate) async fn run(
    hosted: Arc<HostedReplicas>,
    directory: Arc<DataDirectory>,
    view: Arc<ClusterView>,
    ticker: Ticker,
    stopping: CancellationToken,
) {
    let mut interval = ticker.ticks(INTERVAL);
    let watermarks = &directory.watermarks;
    let mut saved = watermarks.encode();
    let mut log_ends = BTreeMap::new();
    loop {
        tokio::select! {
            () = stopping.cancelled() => return,
            _ = interval.tick() => {}
        }
        let replicas = hosted.all();
        log_ends.retain(|shard, _| hosted.get(*shard).is_some());
        for replica in &replicas {
            if let Some((leader, matched)) = replica.acknowledged() {
                watermarks.learn(replica.shard(), leader, matched);
                commit_marker_if_degraded(replica, &view, &mut log_ends);
            }
        }
        let now = watermarks.encode();
        if now != saved && directory.save_watermarks(now.clone()).await {
            saved = now;
        }
        update_histories(&directory.lineages, &replicas).await;
    }
}

/// Commits an empty entry on an idle leader while one of its voters is down.
///
/// A write can then be lost with a single directory, and if the power fails right after it, no replica may know that it was
/// committed. These entries ensure that a copy which is more than a moment old also lacks something that is known to be.
fn commit_marker_if_degraded(
    leader: &Replica,
    view: &ClusterView,
    log_ends: &mut BTreeMap<ShardId, Option<LogIndex>>,
) {
    let is_down = |voter: &ReplicaId| *voter != leader.id && !view.peers.is_up(voter.node());
    if leader.shard == ShardId::METADATA || !leader.voter_ids().iter().any(is_down) {
        log_ends.remove(&leader.shard);
        return;
    }
    let status = leader.status();
    let is_idle = log_ends.get(&leader.shard).is_none_or(|end| status.last_log <= *end);
    let mut end = status.last_log;
    if is_idle && status.committed == end && leader.has_quorum_contact() {
        drop(leader.submit(EncodedPart::new(&PartBuilder::new(SessionId::NONE, 0, 0).finish())));
        end = end.map(|index| LogIndex::new(index.get() + 1));
    }
    log_ends.insert(leader.shard, end);
}

async fn update_histories(lineages: &Arc<Lineages>, replicas: &[Arc<Replica>]) {
    let logs = replicas.iter().map(|replica| (replica.id, replica.log.shard(replica.shard)));
    let outdated: Vec<_> = logs.filter(|(replica, log)| lineages.is_behind(*replica, log)).collect();
    let has_losses = !lineages.dropped.lost().is_empty();
    // An idle node should not wake a thread.
    if outdated.is_empty() && !has_losses {
        return;
    }
    let lineages = Arc::clone(lineages);
    let update = move || {
        if has_losses && let Err(error) = lineages.dropped.rescan() {
            tracing::warn!(%error, "cannot check for files of lost writes");
        }
        lineages.update(&outdated)
    };
    if let Ok(Err(error)) = offload(update).await {
        tracing::warn!(%error, "cannot save the history of the logs");
    }
}

impl Replica {
    /// Returns how much of this leader's log each member has on its disk, or `None` if this replica does not lead.
    fn acknowledged(&self) -> Option<(LeaderId, Acknowledged)> {
        if !self.is_leader() {
            return None;
        }
        let own = self.log.shard(self.shard).last_durable().ok().flatten().map(|id| id.index);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = |(id, matched): (&ReplicaId, &Option<LogId>)| {
            (*id, if *id == self.id { own } else { matched.map(|id| LogIndex::new(id.index)) })
        };
        let matched = metrics.replication.as_ref()?.iter().map(matched).collect();
        Some((leader_to_log(metrics.vote.leader_id), matched))
    }
}
