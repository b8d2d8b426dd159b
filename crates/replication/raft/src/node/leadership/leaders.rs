//! Tracks the leader of each shard: from the local replica for shards that this node hosts, and from other nodes'
//! reports for the rest. The result is only a hint: a node that receives a request and does not lead says so.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use rivermark_types::{NodeId, ReplicaId, ShardId, Term};
use tokio::sync::watch;

use crate::replica::leadership::Leadership;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownLeader {
    pub(crate) term: Term,
    pub(crate) leader: NodeId,
    /// The replicas in the committed membership if the leader itself reported them, otherwise empty.
    pub(crate) members: BTreeSet<ReplicaId>,
}

type LeaderMap = BTreeMap<ShardId, KnownLeader>;

#[derive(Debug)]
pub(crate) struct Leaders {
    own: NodeId,
    /// Leaders of shards hosted here. These are reported to other nodes.
    local: watch::Sender<LeaderMap>,
    /// Shards that this node believes it leads, but without contact to a quorum.
    cut_off: Mutex<BTreeSet<ShardId>>,
    /// Leaders that other nodes have reported.
    remote: Mutex<LeaderMap>,
    /// Each shard's leader in the greatest known term. The local replica wins ties.
    latest: watch::Sender<BTreeMap<ShardId, NodeId>>,
}

impl Leaders {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            local: watch::Sender::new(LeaderMap::new()),
            cut_off: Mutex::default(),
            remote: Mutex::default(),
            latest: watch::Sender::new(BTreeMap::new()),
        }
    }

    /// Records the leadership that a local replica sees. `members` is the committed membership.
    pub(crate) fn record_local(
        &self,
        shard: ShardId,
        leadership: &Leadership,
        members: &BTreeSet<ReplicaId>,
    ) {
        let members = if leadership.is_local_leader { members.clone() } else { BTreeSet::new() };
        let known = leadership.leader.map(|leader| KnownLeader { term: leadership.term, leader, members });
        self.local.send_if_modified(|leaders| {
            let before = match known.clone() {
                Some(known) => leaders.insert(shard, known),
                None => leaders.remove(&shard),
            };
            before != known
        });
        self.recompute(shard);
    }

    /// Forgets the leadership that the local replica saw, because it has stopped.
    pub(crate) fn forget(&self, shard: ShardId) {
        self.local.send_if_modified(|leaders| leaders.remove(&shard).is_some());
        self.recompute(shard);
    }

    /// Forgets what other nodes have reported about shards that no longer exist.
    pub(crate) fn forget_removed(&self, is_removed: impl Fn(ShardId) -> bool) {
        let removed: Vec<_> = self.remote.lock().extract_if(.., |shard, _| is_removed(*shard)).collect();
        for (shard, _) in removed {
            self.cut_off.lock().remove(&shard);
            self.recompute(shard);
        }
    }

    /// Records the leaders that another node reports, except those of stale terms.
    pub(crate) fn record_remote(&self, reported: impl Iterator<Item = (ShardId, KnownLeader)>) {
        for (shard, known) in reported {
            {
                let mut remote = self.remote.lock();
                let is_old = |old: &KnownLeader| {
                    old.term > known.term
                        || old.term == known.term && known.members.is_empty() && !old.members.is_empty()
                };
                if remote.get(&shard).is_some_and(is_old) {
                    continue;
                }
                remote.insert(shard, known);
            }
            self.recompute(shard);
        }
    }

    /// Records whether this node, as a shard's leader, has lost its quorum. While it has, the shard's leader is
    /// unknown.
    pub(crate) fn set_cut_off(&self, shard: ShardId, is_cut_off: bool) {
        let changed = {
            let mut cut_off = self.cut_off.lock();
            if is_cut_off { cut_off.insert(shard) } else { cut_off.remove(&shard) }
        };
        if changed {
            if is_cut_off {
                tracing::info!(%shard, is_cut_off, "leader lost its quorum");
            } else {
                tracing::info!(%shard, is_cut_off, "leader regained its quorum or stepped down");
            }
            self.recompute(shard);
        }
    }

    fn recompute(&self, shard: ShardId) {
        self.latest.send_if_modified(|latest| {
            let own = self.local.borrow().get(&shard).cloned();
            // Only this node knows whether it leads. A leader that transferred leadership to it and then stopped will
            // always believe that it does.
            let reported =
                self.remote.lock().get(&shard).filter(|reported| reported.leader != self.own).cloned();
            let known = match (own, reported) {
                (Some(own), Some(reported)) if reported.term > own.term => Some(reported),
                (Some(own), _) => (!self.cut_off.lock().contains(&shard)).then_some(own),
                (None, reported) => reported,
            };
            let leader = known.map(|known| known.leader);
            let before = match leader {
                Some(leader) => latest.insert(shard, leader),
                None => latest.remove(&shard),
            };
            before != leader
        });
    }

    /// Whether the shard's leader in this term or a later one says that a replica is not a member.
    pub(crate) fn is_removed(&self, shard: ShardId, term: Term, replica: ReplicaId) -> bool {
        self.remote.lock().get(&shard).is_some_and(|known| {
            known.term >= term && !known.members.is_empty() && !known.members.contains(&replica)
        })
    }

    /// Whether the shard's leader reports a member on a node that is not `placed`, and no earlier replica on this one.
    pub(crate) fn is_moving_here(&self, shard: ShardId, placed: &[NodeId]) -> bool {
        self.remote.lock().get(&shard).is_some_and(|known| {
            let nodes = || known.members.iter().map(|member| member.node());
            nodes().any(|node| !placed.contains(&node))
                && nodes().filter(|node| *node == self.own).count() <= 1
        })
    }

    pub(crate) fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        self.latest.borrow().get(&shard).copied()
    }

    /// Subscribes to the leaders of all shards.
    pub(crate) fn latest(&self) -> watch::Receiver<BTreeMap<ShardId, NodeId>> {
        self.latest.subscribe()
    }

    /// Subscribes to the leaders that the local replicas see.
    pub(crate) fn local(&self) -> watch::Receiver<LeaderMap> {
        self.local.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(term: u64, leader: u64) -> KnownLeader {
        KnownLeader { term: Term::new(term), leader: NodeId::new(leader), members: BTreeSet::new() }
    }

    #[test]
    fn the_greatest_term_wins_and_the_local_replica_wins_ties() {
        let leaders = Leaders::new(NodeId::new(3));
        let shard = ShardId::new(1);
        assert_eq!(leaders.leader_of(shard), None);
        leaders.record_remote([(shard, known(3, 2))].into_iter());
        leaders.record_remote([(shard, known(2, 1))].into_iter());
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(2)));
        let own = Leadership { term: Term::new(3), leader: Some(NodeId::new(3)), is_local_leader: true };
        leaders.record_local(shard, &own, &BTreeSet::new());
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(3)));
        leaders.record_remote([(shard, known(4, 1))].into_iter());
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(1)));
        leaders.forget(shard);
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(1)));
    }

    #[test]
    fn reports_that_this_node_leads_are_ignored() {
        let leaders = Leaders::new(NodeId::new(3));
        let shard = ShardId::new(1);
        leaders.record_remote([(shard, known(4, 3))].into_iter());
        assert_eq!(leaders.leader_of(shard), None);
    }

    #[test]
    fn only_the_leader_can_report_a_removal() {
        let leaders = Leaders::new(NodeId::new(3));
        let shard = ShardId::new(1);
        let removed = |term| leaders.is_removed(shard, Term::new(term), ReplicaId::from(3));
        leaders.record_remote([(shard, known(3, 1))].into_iter());
        assert!(!removed(3), "a follower does not know");
        let members = [1.into(), 2.into()].into();
        leaders.record_remote([(shard, KnownLeader { members, ..known(3, 1) })].into_iter());
        leaders.record_remote([(shard, known(3, 1))].into_iter());
        assert!(removed(3), "what a follower says afterwards takes nothing back");
        assert!(!removed(4), "an earlier leader does not count");
        let members = [1.into(), 3.into()].into();
        leaders.record_remote([(shard, KnownLeader { members, ..known(4, 1) })].into_iter());
        assert!(!removed(4));
    }

    #[test]
    fn a_replica_that_lost_an_election_learns_of_its_removal() {
        let leaders = Leaders::new(NodeId::new(3));
        let shard = ShardId::new(1);
        let members = [1.into(), 2.into()].into();
        leaders.record_remote([(shard, KnownLeader { members, ..known(3, 1) })].into_iter());
        let removed = |leader, of_last_log_entry| {
            let own = Leadership { term: Term::new(4), leader, is_local_leader: false };
            leaders.is_removed(shard, own.followed_term(Term::new(of_last_log_entry)), ReplicaId::from(3))
        };
        assert!(removed(None, 3));
        assert!(!removed(None, 4), "a later leader has sent it entries");
        assert!(!removed(Some(NodeId::new(2)), 3), "a later leader is filling it");
    }
}
