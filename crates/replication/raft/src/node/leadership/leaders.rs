//! Who leads which shard, as far as this node knows. It knows this first-hand for shards that it hosts, and from other nodes for
//! the rest. The result is never more than a hint: a node that is asked and does not lead says so.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use rivermark_types::{NodeId, ReplicaId, ShardId, Term};
use tokio::sync::watch;

use crate::replica::leadership::Leadership;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownLeader {
    pub(crate) term: Term,
    pub(crate) leader: NodeId,
    /// The replicas in the committed membership if the leader itself told them, otherwise empty.
    pub(crate) members: BTreeSet<ReplicaId>,
}

type Known = BTreeMap<ShardId, KnownLeader>;

#[derive(Debug)]
pub(crate) struct Leaders {
    own: NodeId,
    /// Leaders of shards hosted here. Other nodes are told about these.
    first_hand: watch::Sender<Known>,
    /// Shards that this node leads as far as it knows, although no majority answers it.
    cut_off: Mutex<BTreeSet<ShardId>>,
    /// What other nodes have told.
    hearsay: Mutex<Known>,
    /// Each shard's leader in the greatest term known. First-hand knowledge wins ties.
    latest: watch::Sender<BTreeMap<ShardId, NodeId>>,
}

impl Leaders {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            first_hand: watch::Sender::new(Known::new()),
            cut_off: Mutex::default(),
            hearsay: Mutex::default(),
            latest: watch::Sender::new(BTreeMap::new()),
        }
    }

    /// Takes over what a replica on this node knows. `members` is the committed membership.
    pub(crate) fn observed(&self, shard: ShardId, leadership: &Leadership, members: &BTreeSet<ReplicaId>) {
        let members = if leadership.is_local_leader { members.clone() } else { BTreeSet::new() };
        let known = leadership.leader.map(|leader| KnownLeader { term: leadership.term, leader, members });
        self.first_hand.send_if_modified(|leaders| {
            let before = match known.clone() {
                Some(known) => leaders.insert(shard, known),
                None => leaders.remove(&shard),
            };
            before != known
        });
        self.settle(shard);
    }

    /// Forgets what the replica on this node knew, because it has stopped.
    pub(crate) fn forget(&self, shard: ShardId) {
        self.first_hand.send_if_modified(|leaders| leaders.remove(&shard).is_some());
        self.settle(shard);
    }

    /// Takes over what another node says about its replicas, except for terms that are out of date.
    pub(crate) fn heard(&self, told: impl Iterator<Item = (ShardId, KnownLeader)>) {
        for (shard, known) in told {
            {
                let mut hearsay = self.hearsay.lock();
                let is_old = |old: &KnownLeader| {
                    old.term > known.term
                        || old.term == known.term && known.members.is_empty() && !old.members.is_empty()
                };
                if hearsay.get(&shard).is_some_and(is_old) {
                    continue;
                }
                hearsay.insert(shard, known);
            }
            self.settle(shard);
        }
    }

    /// Records whether no majority answers this node as the leader of a shard. While that is so, the shard's leader is unknown.
    pub(crate) fn set_cut_off(&self, shard: ShardId, is_cut_off: bool) {
        let changed = {
            let mut cut_off = self.cut_off.lock();
            if is_cut_off { cut_off.insert(shard) } else { cut_off.remove(&shard) }
        };
        if changed {
            tracing::info!(%shard, is_cut_off, "whether a majority answers this leader has changed");
            self.settle(shard);
        }
    }

    fn settle(&self, shard: ShardId) {
        self.latest.send_if_modified(|latest| {
            let own = self.first_hand.borrow().get(&shard).cloned();
            // Nobody knows better than this node whether it leads. A leader that handed over to it and then stopped will always
            // believe that it does.
            let told = self.hearsay.lock().get(&shard).filter(|told| told.leader != self.own).cloned();
            let known = match (own, told) {
                (Some(own), Some(told)) if told.term > own.term => Some(told),
                (Some(own), _) => Some(own).filter(|_| !self.cut_off.lock().contains(&shard)),
                (None, told) => told,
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
    pub(crate) fn is_dismissed(&self, shard: ShardId, term: Term, replica: ReplicaId) -> bool {
        self.hearsay.lock().get(&shard).is_some_and(|known| {
            known.term >= term && !known.members.is_empty() && !known.members.contains(&replica)
        })
    }

    pub(crate) fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        self.latest.borrow().get(&shard).copied()
    }

    /// Follows the leaders of all shards.
    pub(crate) fn latest(&self) -> watch::Receiver<BTreeMap<ShardId, NodeId>> {
        self.latest.subscribe()
    }

    /// Follows what the replicas on this node know.
    pub(crate) fn first_hand(&self) -> watch::Receiver<Known> {
        self.first_hand.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(term: u64, leader: u64) -> KnownLeader {
        KnownLeader { term: Term::new(term), leader: NodeId::new(leader), members: BTreeSet::new() }
    }

    #[test]
    fn the_greatest_term_wins_and_first_hand_wins_ties() {
        let (leaders, shard) = (Leaders::new(NodeId::new(3)), ShardId::new(1));
        assert_eq!(leaders.leader_of(shard), None);
        leaders.heard([(shard, known(3, 2))].into_iter());
        leaders.heard([(shard, known(2, 1))].into_iter());
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(2)));
        let own = Leadership { term: Term::new(3), leader: Some(NodeId::new(3)), is_local_leader: true };
        leaders.observed(shard, &own, &BTreeSet::new());
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(3)));
        leaders.heard([(shard, known(4, 1))].into_iter());
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(1)));
        leaders.forget(shard);
        assert_eq!(leaders.leader_of(shard), Some(NodeId::new(1)));
    }

    #[test]
    fn nobody_is_told_that_it_leads() {
        let (leaders, shard) = (Leaders::new(NodeId::new(3)), ShardId::new(1));
        leaders.heard([(shard, known(4, 3))].into_iter());
        assert_eq!(leaders.leader_of(shard), None);
    }

    #[test]
    fn only_the_leader_dismisses() {
        let (leaders, shard) = (Leaders::new(NodeId::new(3)), ShardId::new(1));
        let dismissed = |term| leaders.is_dismissed(shard, Term::new(term), ReplicaId::from(3));
        leaders.heard([(shard, known(3, 1))].into_iter());
        assert!(!dismissed(3), "a follower does not know");
        let members = [1.into(), 2.into()].into();
        leaders.heard([(shard, KnownLeader { members, ..known(3, 1) })].into_iter());
        leaders.heard([(shard, known(3, 1))].into_iter());
        assert!(dismissed(3), "what a follower says afterwards takes nothing back");
        assert!(!dismissed(4), "an earlier leader does not count");
        let members = [1.into(), 3.into()].into();
        leaders.heard([(shard, KnownLeader { members, ..known(4, 1) })].into_iter());
        assert!(!dismissed(4));
    }

    #[test]
    fn a_replica_that_campaigned_in_vain_is_dismissed_too() {
        let (leaders, shard) = (Leaders::new(NodeId::new(3)), ShardId::new(1));
        let members = [1.into(), 2.into()].into();
        leaders.heard([(shard, KnownLeader { members, ..known(3, 1) })].into_iter());
        let dismissed = |leader, of_last_log_entry| {
            let own = Leadership { term: Term::new(4), leader, is_local_leader: false };
            leaders.is_dismissed(shard, own.followed_term(Term::new(of_last_log_entry)), ReplicaId::from(3))
        };
        assert!(dismissed(None, 3));
        assert!(!dismissed(None, 4), "a later leader has sent it entries");
        assert!(!dismissed(Some(NodeId::new(2)), 3), "a later leader is filling it");
    }
}
