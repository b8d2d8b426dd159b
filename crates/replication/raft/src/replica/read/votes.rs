//! Confirms a read by the votes that followers have saved, which takes neither heartbeats nor the followers' engines.
//!
//! A replica saves a vote before it grants it, or accepts anything from that leader. So if a majority still had its vote for this leader
//! at some time after a read began, no later leader had been elected when it began. A node that forwards a read sends its vote along.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{NodeId, ReplicaId, Term};

use crate::replica::membership::members::is_majority;
use crate::type_config::{LeaderId, StoredMembership};

/// The last vote that a replica had saved, at some time after a read began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerVote {
    pub replica: ReplicaId,
    pub term: Term,
    /// The replica that it voted for.
    pub leader: ReplicaId,
}

impl FollowerVote {
    pub(super) fn is_for(&self, leader: LeaderId) -> bool {
        (self.term.get(), self.leader) == (leader.term, leader.node_id)
    }
}

/// A leader, and the replicas that can confirm it.
#[derive(Clone)]
pub(super) struct Electorate {
    pub(super) leader: LeaderId,
    pub(super) membership: Arc<StoredMembership>,
}

impl Electorate {
    pub(super) fn voters(&self) -> &[BTreeSet<ReplicaId>] {
        self.membership.membership().get_joint_config()
    }

    /// Whether the leader and those who voted for it are a majority of each set of voters.
    pub(super) fn is_confirmed_by(&self, votes: &[FollowerVote]) -> bool {
        let counts =
            |vote: &&FollowerVote| vote.is_for(self.leader) || mutants::is_on(Mutant::TrustStaleVote);
        let followers = votes.iter().filter(counts).map(|vote| vote.replica);
        is_majority(self.voters(), &followers.chain([self.leader.node_id]).collect())
    }

    /// The nodes of the voters that are not among `votes`, unless those are enough.
    pub(super) fn missing(&self, votes: &[FollowerVote]) -> Vec<NodeId> {
        if self.is_confirmed_by(votes) {
            return Vec::new();
        }
        let is_missing = |voter: &ReplicaId| {
            *voter != self.leader.node_id && votes.iter().all(|vote| vote.replica != *voter)
        };
        self.membership.membership().voter_ids().filter(is_missing).map(ReplicaId::node).collect()
    }
}

#[cfg(test)]
mod tests {
    use openraft::Membership;

    use super::*;

    fn replica(node: u64, number: u64) -> ReplicaId {
        ReplicaId::new(NodeId::new(node), number)
    }

    /// Node 1 leads in term 5.
    fn electorate(sets: &[&[u64]]) -> Electorate {
        let sets = sets.iter().map(|set| set.iter().map(|node| replica(*node, 0)).collect()).collect();
        let membership = Membership::new_with_defaults(sets, [replica(9, 0)]);
        let leader = LeaderId { term: 5, node_id: replica(1, 0) };
        Electorate { leader, membership: Arc::new(StoredMembership::new(None, membership)) }
    }

    fn vote(node: u64) -> FollowerVote {
        FollowerVote { replica: replica(node, 0), term: Term::new(5), leader: replica(1, 0) }
    }

    #[test]
    fn only_a_voters_vote_for_this_leader_in_this_term_counts() {
        let three = electorate(&[&[1, 2, 3]]);
        assert!(three.is_confirmed_by(&[vote(2)]));
        for (case, vote) in [
            ("the leader's own", vote(1)),
            ("a learner's", vote(9)),
            ("that of a voter's successor", FollowerVote { replica: replica(2, 7), ..vote(2) }),
            ("an earlier term", FollowerVote { term: Term::new(4), ..vote(2) }),
            ("a later term", FollowerVote { term: Term::new(6), ..vote(2) }),
            ("another candidate of the term", FollowerVote { leader: replica(3, 0), ..vote(2) }),
        ] {
            assert!(!three.is_confirmed_by(&[vote]), "{case}");
        }
    }

    #[test]
    fn each_set_of_voters_needs_a_majority() {
        let one: &[u64] = &[1];
        let three: &[u64] = &[1, 2, 3];
        let five: &[u64] = &[1, 2, 3, 4, 5];
        for (sets, votes, missing) in [
            (vec![one], vec![], vec![]),
            (vec![three], vec![], vec![2, 3]),
            (vec![five], vec![2, 2], vec![3, 4, 5]),
            (vec![five], vec![2, 5], vec![]),
            (vec![three, &[1, 3, 4]], vec![2], vec![3, 4]),
            (vec![three, &[1, 3, 4]], vec![3], vec![]),
            (vec![&[2, 3, 4]], vec![2], vec![3, 4]),
        ] {
            let votes: Vec<_> = votes.into_iter().map(vote).collect();
            let found: Vec<_> = electorate(&sets).missing(&votes).into_iter().map(NodeId::get).collect();
            assert_eq!(found, missing, "{sets:?}, {votes:?}");
        }
    }
}
