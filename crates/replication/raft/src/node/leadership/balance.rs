//! Spreads leaders over the nodes, each shard at its preferred leader where possible.
//!
//! Each node moves only shards that it leads itself, all at once, and only if nothing has changed for a while. All nodes
//! compute the same targets from the same topology, leaders and health, so they do not work against each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::leader_targets;
use rivermark_tasks::Ticker;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clocks::{CLOCK_DIFFERENCE_MAX_MS, Clocks};
use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::handover::HANDOVER_AFTER;
use crate::node::lifetime::Lifetime;
use crate::node::peers::node_info::NodeInfo;
use crate::replica::membership::lag_tracker::LAG_SAMPLE_INTERVAL;
use crate::replica::status::stall::STALL_REPORTED_AFTER;
use crate::transport::Peers;

/// How long the cluster must be stable before a leader moves.
const STABLE_FOR: Duration = Duration::from_secs(2);

/// How long a node keeps avoiding leadership after the reason is gone. Otherwise leaders would move each time a flaky
/// link fails or recovers.
const AVOIDANCE_HOLD: Duration = Duration::from_secs(10);

pub(crate) struct LeaderBalancer {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) hosted: Arc<HostedReplicas>,
    /// The info that this node reports to its peers. Only `avoids_leadership` is changed here.
    pub(crate) info: watch::Sender<NodeInfo>,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) peers: Arc<Peers>,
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
        let mut last_reason: Option<Instant> = None;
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
            if self.should_avoid_leadership() {
                last_reason = Some(Instant::now());
            }
            self.set_avoids_leadership(last_reason.is_some_and(|at| at.elapsed() < AVOIDANCE_HOLD));
            let now = self.observe();
            if now != observed {
                observed = now;
                since = Instant::now();
                targets = None;
            } else if since.elapsed() >= STABLE_FOR {
                let targets = targets.get_or_insert_with(|| {
                    leader_targets(&self.view.topology(), &observed.leaders, &observed.may_lead)
                });
                if self.move_all(targets).await {
                    since = Instant::now();
                }
            }
        }
    }

    fn observe(&self) -> Observation {
        let topology = self.view.topology();
        let known = |shard: &ShardId| Some((*shard, self.view.leaders.leader_of(*shard)?));
        let leaders = topology.shards().keys().filter_map(known).collect();
        let mut reachable = self.view.peers.up().borrow().clone();
        reachable.insert(self.node);
        let mut info = self.view.peers.info();
        info.insert(self.node, self.info.borrow().clone());
        let avoiding =
            info.into_iter().filter(|(_, info)| info.avoids_leadership).map(|(node, _)| node).collect();
        Observation { epoch: topology.epoch(), may_lead: may_lead(reachable, &avoiding), leaders }
    }

    /// Whether this node's messages are relayed, its clock is skewed, its disk hangs, or its machine is overloaded. It could
    /// still lead, but other nodes would do better.
    fn should_avoid_leadership(&self) -> bool {
        let clock_is_wrong = self.clocks.ahead_ms().unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS;
        let disk_hangs = self.info.borrow().stalls.disk.current >= STALL_REPORTED_AFTER;
        clock_is_wrong
            || (disk_hangs && !mutants::is_on(Mutant::LeadWhileStalled))
            || self.lifetime.avoids_leadership()
            || !self.peers.relay().relayed_peers().is_empty()
    }

    fn set_avoids_leadership(&self, avoids_leadership: bool) {
        if self.info.send_if_modified(|reported| {
            std::mem::replace(&mut reported.avoids_leadership, avoids_leadership) != avoids_leadership
        }) {
            if avoids_leadership {
                tracing::info!(yields = avoids_leadership, "avoiding leadership");
            } else {
                tracing::info!(yields = avoids_leadership, "accepting leadership again");
            }
        }
    }

    /// Moves the shards that are led here and should be led elsewhere. Returns whether there were any.
    async fn move_all(&self, targets: &[(ShardId, NodeId)]) -> bool {
        if self.lifetime.is_draining() {
            return false;
        }
        let mut has_moved = false;
        let stalls = self.view.peers.stalls();
        // A leader without a quorum does not count as the leader, and so may be its own target.
        for &(shard, target) in targets.iter().filter(|(_, target)| *target != self.node) {
            let Some(replica) = self.hosted.get(shard).filter(|replica| replica.is_leader()) else {
                continue;
            };
            // A stalled leader hands over by itself, if that helps. Otherwise the stall would only begin again, and be reported later.
            let is_stalled = self.info.borrow().stalls.of_shard(shard).current >= HANDOVER_AFTER;
            if is_stalled || stalls.get(&target).is_some_and(|of| of.of_shard(shard).recent >= HANDOVER_AFTER)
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
