//! Plans a shard's membership changes.
//!
//! A voter leaves only in exchange for a successor, so that a write always needs a majority of the intended number of
//! replicas. There is only one change at a time, and a new leader first finishes any change that an earlier one began,
//! because a joint configuration needs a majority of each set of voters. Every step is idempotent.

use std::collections::BTreeSet;

use rivermark_types::{NodeId, ReplicaId};

use crate::type_config::Membership;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    /// One set, or two in a joint configuration. The last is the newer one.
    pub(crate) voters: Vec<BTreeSet<ReplicaId>>,
    pub(crate) learners: BTreeSet<ReplicaId>,
}

/// The next change that a leader makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// There are two sets of voters. Only the newer one stays.
    Finish,
    /// These replicas become the voters.
    Replace(BTreeSet<ReplicaId>),
    /// These learners leave.
    Remove(BTreeSet<ReplicaId>),
}

impl Members {
    pub(crate) fn of(membership: &Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            learners: membership.non_write_voter_ids().collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.voters.iter().chain([&self.learners]).all(BTreeSet::is_empty)
    }

    pub(crate) fn contains(&self, replica: ReplicaId) -> bool {
        self.learners.contains(&replica) || self.voters.iter().any(|voters| voters.contains(&replica))
    }

    /// Whether the node has a learner, which waits to replace the node's voter.
    pub(crate) fn has_successor_on(&self, node: NodeId) -> bool {
        self.learners.iter().any(|learner| learner.node() == node)
    }

    /// The learner on a voter's node, if there is one.
    pub(crate) fn learner_beside(&self, voter: ReplicaId) -> Option<ReplicaId> {
        let learner = self.learners.iter().copied().find(|learner| learner.node() == voter.node());
        learner.filter(|_| self.voters.iter().any(|voters| voters.contains(&voter)))
    }
}

/// Whether these replicas are a majority of each set of voters (Raft thesis, section 4.3).
pub(crate) fn is_majority(voters: &[BTreeSet<ReplicaId>], replicas: &BTreeSet<ReplicaId>) -> bool {
    voters.iter().all(|voters| voters.intersection(replicas).count() > voters.len() / 2)
}

/// Returns the next step towards one voter on each node that the shard is placed on, or `None` if there is nothing to change now.
///
/// A node's learner replaces the node's voter once the learner has caught up. Voters on other nodes stay until every
/// node that the shard is placed on has a voter.
pub(crate) fn next_step(
    members: &Members,
    placed: &BTreeSet<NodeId>,
    caught_up: &BTreeSet<ReplicaId>,
) -> Option<Step> {
    let voters = match &members.voters[..] {
        [voters] if !placed.is_empty() => voters,
        [] | [_] => return None,
        _ => return Some(Step::Finish),
    };
    let on = |node: NodeId| move |replica: &&ReplicaId| replica.node() == node;
    let best = |node| {
        members.learners.intersection(caught_up).find(on(node)).or_else(|| voters.iter().find(on(node)))
    };
    let mut wanted: BTreeSet<ReplicaId> = placed.iter().filter_map(|node| best(*node)).copied().collect();
    if wanted.len() < placed.len() {
        wanted.extend(voters.iter().filter(|voter| !placed.contains(&voter.node())));
    }
    if wanted != *voters {
        debug_assert!(
            wanted.difference(voters).all(|new| caught_up.contains(new)),
            "only a learner that has caught up becomes a voter"
        );
        debug_assert!(
            wanted.len() >= placed.len()
                || voters.iter().all(|voter| wanted.iter().any(|kept| kept.node() == voter.node())),
            "a voter leaves only in exchange for a successor"
        );
        return Some(Step::Replace(wanted));
    }
    let spare: BTreeSet<_> =
        members.learners.iter().filter(|learner| !placed.contains(&learner.node())).copied().collect();
    (!spare.is_empty()).then_some(Step::Remove(spare))
}

/// Whether a node may discard its replica's state. A majority of every set of voters must respond without this replica,
/// and without those that may be discarded at any moment because a successor is waiting on their node.
pub(crate) fn can_remove(members: &Members, requester: NodeId, responsive: &BTreeSet<ReplicaId>) -> bool {
    let stays = |voter: &&ReplicaId| voter.node() != requester && !members.has_successor_on(voter.node());
    is_majority(&members.voters, &responsive.iter().filter(stays).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses replicas as `docs/decisions/0015-a-lost-disk-is-a-dead-voter.md` writes them: `2` is the initial replica on node 2, and
    /// `2'` came later.
    fn ids(text: &str) -> BTreeSet<ReplicaId> {
        let id = |word: &str| {
            let node = word.trim_end_matches('\'');
            ReplicaId::new(NodeId::new(node.parse().expect("a node")), (word.len() - node.len()) as u64)
        };
        text.split_whitespace().map(id).collect()
    }

    fn nodes(text: &str) -> BTreeSet<NodeId> {
        ids(text).into_iter().map(ReplicaId::node).collect()
    }

    /// Parses sets of voters, separated by `+`, and learners after a `|`.
    fn members(text: &str) -> Members {
        let (voters, learners) = text.split_once('|').unwrap_or((text, ""));
        Members { voters: voters.split('+').map(ids).collect(), learners: ids(learners) }
    }

    #[test]
    fn a_leader_takes_one_step_after_the_other() {
        let replace = |voters| Some(Step::Replace(ids(voters)));
        let remove = |learners| Some(Step::Remove(ids(learners)));
        for (case, now, placed, caught_up, step) in [
            ("as it should be", "1 2 3", "1 2 3", "", None),
            ("an earlier leader died", "1 2 3 + 1 2' 3 | 2'", "1 2 3", "", Some(Step::Finish)),
            ("and the topology is not known", "1 2 3 + 1 2' 3", "", "", Some(Step::Finish)),
            ("not known", "1 2 3 | 4", "", "4", None),
            ("node 2 lost its disk", "1 2 3 | 2'", "1 2 3", "", None),
            ("and is filled again", "1 2 3 | 2'", "1 2 3", "2'", replace("1 2' 3")),
            ("so are two of five", "1 2 3 4 5 | 2' 3'", "1 2 3 4 5", "2' 3'", replace("1 2' 3' 4 5")),
            ("one of them", "1 2 3 4 5 | 2' 3'", "1 2 3 4 5", "3'", replace("1 2 3' 4 5")),
            ("the shard moves", "1 2 3", "1 2 4", "", None),
            ("to an empty replica", "1 2 3 | 4", "1 2 4", "", None),
            ("that is filled now", "1 2 3 | 4", "1 2 4", "4", replace("1 2 4")),
            ("both move, one is filled", "1 2 3 | 4 5", "1 4 5", "4", replace("1 2 3 4")),
            ("a place less", "1 2 3", "1 2", "", replace("1 2")),
            ("a place more", "1 2 3 | 4", "1 2 3 4", "4", replace("1 2 3 4")),
            ("it moved back meanwhile", "1 2 3 | 4", "1 2 3", "4", remove("4")),
            ("the only one moves", "1 | 2", "2", "2", replace("2")),
        ] {
            assert_eq!(next_step(&members(now), &nodes(placed), &ids(caught_up)), step, "{case}: {now}");
        }
    }

    #[test]
    fn only_a_voter_has_a_learner_beside_it() {
        let beside = |now, replica| members(now).learner_beside(ids(replica).pop_first().expect("one"));
        assert_eq!(beside("1 2 3 | 2' 4", "2"), ids("2'").pop_first());
        assert_eq!(beside("1 2 3 | 2' 4", "3"), None);
        assert_eq!(beside("1 2 3 | 2'", "2'"), None);
        assert_eq!(beside("1 2 3 | 2'", "2''"), None, "it takes that learner's place when it joins");
    }

    #[test]
    fn two_sets_of_voters_take_two_majorities() {
        let voters = members("1 2 3 + 3 4 5 6").voters;
        assert!(is_majority(&voters, &ids("2 3 4 5")));
        assert!(!is_majority(&voters, &ids("1 2 3 4")), "two of four are none");
        assert!(!is_majority(&voters, &ids("3 4 5 6")));
        assert!(
            !is_majority(&members("1 2 3").voters, &ids("1 2' 3'")),
            "a successor does not count for its voter"
        );
    }

    #[test]
    fn no_replica_is_removed_if_the_majority_needs_it() {
        for (case, now, requester, responsive, may) in [
            ("one of three", "1 2 3", 2, "1 2 3", true),
            ("its successor waits already", "1 2 3 | 2'", 2, "1 2 3", true),
            ("another is away", "1 2 3", 2, "1 2", false),
            ("another may go at any moment", "1 2 3 | 3'", 2, "1 2 3", false),
            ("one of two", "1 2", 2, "1 2", false),
            ("the only one", "1", 1, "1", false),
            ("two of five", "1 2 3 4 5 | 3'", 2, "1 2 3 4 5", true),
            ("two of five, and one is away", "1 2 3 4 5 | 3'", 2, "1 2 3 4", false),
            ("three of five", "1 2 3 4 5 | 3' 4'", 2, "1 2 3 4 5", false),
            ("both sets count", "1 2 3 + 1 4 5", 3, "1 2 3", false),
            ("a learner gives up nothing", "1 2 3 | 4", 4, "1 2 3", true),
        ] {
            let result = can_remove(&members(now), NodeId::new(requester), &ids(responsive));
            assert_eq!(result, may, "{case}: {now}");
        }
    }
}
