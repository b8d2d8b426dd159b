//! Spreads leaders over the nodes, each shard at its preferred leader where possible.
//!
//! Each node moves only shards that it leads itself, one at a time, and only if nothing has changed for a while. All nodes
//! compute the same targets from the same topology, leaders and health, so they do not work against each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::leader_targets;
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clocks::{CLOCK_DIFFERENCE_MAX_MS, Clocks};
use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::node::lifetime::Lifetime;
use crate::node::peers::node_info::NodeNews;
use crate::replica::membership::lag_tracker::NOTED_EVERY;
use crate::ticker::Beat;
use crate::transport::Peers;

/// How long nothing must have changed before a leader moves.
const STABLE_FOR: Duration = Duration::from_secs(2);

/// How long a node goes on yielding after the reason for it is gone. Otherwise leaders would move each time that an unreliable
/// link fails or recovers.
const YIELDS_FOR: Duration = Duration::from_secs(10);

pub(crate) struct Balance {
    pub(crate) node: NodeId,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) hosted: Arc<HostedReplicas>,
    /// What this node tells its peers. Only `yields` is changed here.
    pub(crate) news: watch::Sender<NodeNews>,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) lifetime: Arc<Lifetime>,
}

/// What must not change for a while before a leader moves.
#[derive(PartialEq, Eq)]
struct Seen {
    epoch: u64,
    may_lead: BTreeSet<NodeId>,
    leaders: BTreeMap<ShardId, NodeId>,
}

/// The nodes that answer and do not yield. If all of them yield, those that answer.
fn may_lead(answering: BTreeSet<NodeId>, yielding: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let fit: BTreeSet<NodeId> = answering.difference(yielding).copied().collect();
    if fit.is_empty() { answering } else { fit }
}

impl Balance {
    /// Runs until the node stops.
    pub(crate) async fn run(self, beat: Beat) {
        let mut stopping = self.lifetime.stopping();
        let mut seen = self.look();
        let mut since = Instant::now();
        let mut targets = None;
        let mut last_reason: Option<Instant> = None;
        let mut rounds = beat.ticks(NOTED_EVERY);
        loop {
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => return,
                _ = rounds.tick() => {}
            }
            // These notes tell who has caught up, and so who may lead or vote.
            self.hosted.all().iter().for_each(|replica| replica.note_end());
            if self.should_yield() {
                last_reason = Some(Instant::now());
            }
            self.set_yields(last_reason.is_some_and(|at| at.elapsed() < YIELDS_FOR));
            let now = self.look();
            if now != seen {
                (seen, since, targets) = (now, Instant::now(), None);
            } else if since.elapsed() >= STABLE_FOR {
                let targets = targets.get_or_insert_with(|| {
                    leader_targets(&self.view.topology(), &seen.leaders, &seen.may_lead)
                });
                if self.move_one(targets).await {
                    since = Instant::now();
                }
            }
        }
    }

    fn look(&self) -> Seen {
        let topology = self.view.topology();
        let known = |shard: &ShardId| Some((*shard, self.view.leaders.leader_of(*shard)?));
        let leaders = topology.shards().keys().filter_map(known).collect();
        let mut answering = self.view.peers.up().borrow().clone();
        answering.insert(self.node);
        let mut news = self.view.peers.news();
        news.insert(self.node, self.news.borrow().clone());
        let yielding = news.into_iter().filter(|(_, news)| news.yields).map(|(node, _)| node).collect();
        Seen { epoch: topology.epoch(), may_lead: may_lead(answering, &yielding), leaders }
    }

    /// Whether messages from this node take a detour, its clock is wrong, or its machine falls behind. It could lead all the
    /// same, but other nodes would do it better.
    fn should_yield(&self) -> bool {
        let clock_is_wrong = self.clocks.ahead_ms().unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS;
        clock_is_wrong || self.lifetime.stands_back() || !self.peers.roads().detours().is_empty()
    }

    fn set_yields(&self, yields: bool) {
        if self.news.send_if_modified(|told| std::mem::replace(&mut told.yields, yields) != yields) {
            tracing::info!(yields, "whether this node leaves leading to others has changed");
        }
    }

    /// Moves the first shard that is led here and should be led elsewhere. Returns whether there was one.
    async fn move_one(&self, targets: &[(ShardId, NodeId)]) -> bool {
        if self.lifetime.is_handing_over() {
            return false;
        }
        // A leader that is cut off does not count as one, and so may be its own target.
        for &(shard, target) in targets.iter().filter(|(_, target)| *target != self.node) {
            let Some(replica) = self.hosted.get(shard).filter(|replica| replica.is_leader()) else {
                continue;
            };
            match replica.transfer_leadership(target).await {
                Ok(()) => {
                    tracing::info!(%shard, %target, "leadership handed to where it belongs");
                    return true;
                }
                Err(error) => tracing::debug!(%shard, %target, %error, "leadership stays for now"),
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_yield_lead_only_if_there_is_no_other() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<BTreeSet<_>>();
        for (answering, yielding, expected) in [
            (&[1, 2, 3][..], &[][..], &[1, 2, 3][..]),
            (&[1, 2, 3], &[2], &[1, 3]),
            (&[1, 2], &[3], &[1, 2]),
            (&[1, 2], &[1, 2, 3], &[1, 2]),
        ] {
            assert_eq!(may_lead(nodes(answering), &nodes(yielding)), nodes(expected));
        }
    }
}
