//! Spreads leaders over the nodes, each shard at its preferred leader where possible.
//!
//! Each node moves only shards that it leads itself, all at once, and only if nothing has changed for a while. All nodes
//! compute the same targets from the same topology, leaders and health, so they do not work against each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{NodeState, leader_targets};
use rivermark_tasks::Ticker;
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::failures::REPEAT_WITHIN;
use crate::node::leadership::handover::SLOW_OPERATION;
use crate::node::lifetime::Lifetime;
use crate::node::peers::node_info::NodeInfo;
use crate::replica::membership::lag_tracker::LAG_SAMPLE_INTERVAL;
use crate::replica::status::stall::HANDOVER_AFTER;

/// How long the cluster must be stable before a leader moves.
const STABLE_FOR: Duration = Duration::from_secs(2);

pub(crate) struct LeaderBalancer {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) hosted: Arc<HostedReplicas>,
    /// The info that this node reports to its peers.
    pub(crate) info: watch::Receiver<NodeInfo>,
    pub(crate) lifetime: Arc<Lifetime>,
}

/// The state that must be stable before a leader moves.
#[derive(PartialEq, Eq)]
struct Observation {
    epoch: u64,
    may_lead: BTreeSet<NodeId>,
    leaders: BTreeMap<ShardId, NodeId>,
}

/// Returns the reachable nodes that do not avoid leadership, or all reachable nodes if every one avoids it.
fn may_lead(reachable: BTreeSet<NodeId>, avoiding: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let fit: BTreeSet<NodeId> = reachable.difference(avoiding).copied().collect();
    if fit.is_empty() { reachable } else { fit }
}

impl LeaderBalancer {
    /// Runs until the node stops.
    pub(crate) async fn run(self, ticker: Ticker) {
        let stopping = self.lifetime.stopping();
        let mut observed = self.observe();
        let mut since = Instant::now();
        let mut targets = None;
        // A node that keeps failing does not say so while it is down, nor for a moment after that.
        let mut saw_failing_peer: Option<Instant> = None;
        let mut rounds = ticker.ticks(LAG_SAMPLE_INTERVAL);
        loop {
            tokio::select! {
                () = stopping.cancelled() => return,
                _ = rounds.tick() => {}
            }
            // These samples show which replicas have caught up, and so may lead or vote.
            for replica in &self.hosted.all() {
                replica.sample_log_end();
            }
            if self.has_failing_peer() {
                saw_failing_peer = Some(Instant::now());
            }
            let now = self.observe();
            if now != observed {
                observed = now;
                since = Instant::now();
                targets = None;
            } else if since.elapsed() >= STABLE_FOR {
                let targets = targets.get_or_insert_with(|| {
                    leader_targets(&self.view.topology(), &observed.leaders, &observed.may_lead)
                });
                let is_unsettled = since.elapsed() < REPEAT_WITHIN
                    && saw_failing_peer.is_some_and(|at| at.elapsed() < REPEAT_WITHIN);
                if self.move_all(targets, is_unsettled).await {
                    since = Instant::now();
                }
            }
        }
    }

    fn observe(&self) -> Observation {
        let topology = self.view.topology();
        let known = |shard: &ShardId| Some((*shard, self.view.leaders.leader_of(*shard)?));
        let leaders = topology.shards().keys().filter_map(known).collect();
        let mut conditions = self.view.peers.conditions();
        let own = self.info.borrow().condition.clone();
        conditions.retain(|node, _| !own.unreachable.contains(node));
        conditions.insert(self.node, own);
        let reachable = conditions.keys().copied().collect();
        let avoiding =
            conditions.into_iter().filter(|(_, of)| of.avoids_leadership).map(|(node, _)| node).collect();
        Observation { epoch: topology.epoch(), may_lead: may_lead(reachable, &avoiding), leaders }
    }

    fn has_failing_peer(&self) -> bool {
        self.view.peers.info().values().any(|peer| peer.condition.avoids_leadership)
    }

    /// Whether a move only evens out the load. While a node keeps failing, each of its failures would cost such moves too.
    fn is_optional(&self, shard: ShardId, target: NodeId) -> bool {
        let may_keep = !self.info.borrow().condition.avoids_leadership && self.is_active();
        may_keep && self.view.topology().replicas(shard).first() != Some(&target)
    }

    /// False for a node that is leaving.
    fn is_active(&self) -> bool {
        self.view.topology().node(self.node).is_some_and(|node| node.state == NodeState::Active)
    }

    /// Moves the shards that are led here and should be led elsewhere. Returns whether there were any.
    async fn move_all(&self, targets: &[(ShardId, NodeId)], skips_optional: bool) -> bool {
        if self.lifetime.is_draining() {
            return false;
        }
        let mut has_moved = false;
        let peers = self.view.peers.conditions();
        // A leader without a quorum does not count as the leader, and so may be its own target.
        for &(shard, target) in targets.iter().filter(|(_, target)| *target != self.node) {
            let Some(replica) = self.hosted.get(shard).filter(|replica| replica.is_leader()) else {
                continue;
            };
            if skips_optional && self.is_optional(shard, target) {
                continue;
            }
            // The transfer would time out before the target has stored its vote, and the shard would need an election.
            if peers.get(&target).is_some_and(|of| of.stalls.disk.recent >= SLOW_OPERATION)
                && self.is_active()
            {
                continue;
            }
            // A stalled leader hands over by itself, if that helps. Otherwise the stall would only begin again, and be reported later.
            let is_stalled = self.info.borrow().condition.stalls.of_shard(shard).current >= HANDOVER_AFTER;
            if is_stalled
                || peers.get(&target).is_some_and(|of| of.stalls.of_shard(shard).recent >= HANDOVER_AFTER)
            {
                continue;
            }
            match replica.transfer_leadership(target).await {
                Ok(()) => {
                    tracing::info!(%shard, %target, "transferring leadership to balance leaders");
                    has_moved = true;
                }
                Err(error) => tracing::debug!(%shard, %target, %error, "cannot transfer leadership yet"),
            }
        }
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_avoid_leadership_lead_only_if_there_is_no_other() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<BTreeSet<_>>();
        for (reachable, avoiding, expected) in [
            (&[1, 2, 3][..], &[][..], &[1, 2, 3][..]),
            (&[1, 2, 3], &[2], &[1, 3]),
            (&[1, 2], &[3], &[1, 2]),
            (&[1, 2], &[1, 2, 3], &[1, 2]),
        ] {
            assert_eq!(may_lead(nodes(reachable), &nodes(avoiding)), nodes(expected));
        }
    }
}
