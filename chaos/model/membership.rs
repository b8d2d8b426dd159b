//! The leader's membership changes: it follows the topology, and replaces lost and damaged replicas with their
//! successors.

use crate::log::Content;
use crate::members::{Members, ReplicaId, Replicas};
use crate::node::Health;
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, StepSink};

impl Protocol {
    /// A leader starts no change before the last one is committed.
    pub fn change_members(&self, state: &State, leader: usize, emit: &mut StepSink<'_>) {
        if !state.is_membership_committed(leader) || self.is_log_full(state, leader) {
            return;
        }
        let members = state.members_of(leader);
        let mut change = |step, members| {
            let mut next = *state;
            let result = next.propose(leader, Content::Change(members));
            emit(step, next, result);
        };
        if members.is_joint() {
            let began = state[leader].disk.log.changes().next().map(|(_, ballot, _)| ballot);
            if self.rules.has(Rule::FinishChanges) || began == Some(state[leader].disk.vote) {
                let finished = Members { voters: members.next, next: Replicas::NONE, ..members };
                change(Step::FinishChange { leader }, finished);
            }
            return;
        }
        if self.rules.keep_one_id() {
            return self.change_members_of_one_id(state, leader, members, &mut change);
        }
        for node in state.nodes().filter(|node| state.is_placed(*node)) {
            let offered =
                state[node].successor.map_or(state.replica(node), |number| ReplicaId::new(node, number));
            if !members.all().contains(offered) && self.may_discard(state, node, members) {
                let learners = (members.learners - Replicas::on(node)) | offered.into();
                change(Step::AddLearner { leader, node }, Members { learners, ..members });
            }
            // The leader removes a learner that its node neither runs nor offers.
            let abandoned =
                (members.learners & Replicas::on(node)) - offered.into() - state.replica(node).into();
            if !abandoned.is_empty() {
                let learners = members.learners - abandoned;
                change(Step::RemoveLearner { leader, node }, Members { learners, ..members });
            }
        }
        let next = self.wanted_voters(state, leader, members);
        if next != members.voters && next.contains(state.replica(leader)) {
            let learners = members.learners - next;
            change(Step::ChangeVoters { leader }, Members { next, learners, ..members });
        }
    }

    /// For each node on which the shard is placed: its learner if that has caught up, otherwise its current voter.
    /// Voters on other nodes stay as long as one of those nodes has neither.
    fn wanted_voters(&self, state: &State, leader: usize, members: Members) -> Replicas {
        let of = |node: usize| {
            let replica = state.replica(node);
            let is_ready = members.learners.contains(replica) && state.has_caught_up(leader, replica);
            if is_ready { replica.into() } else { members.voters & Replicas::on(node) }
        };
        let each = state.nodes().filter(|node| state.is_placed(*node)).map(of);
        let (all, are_complete) = each.fold((Replicas::NONE, true), |(all, complete), voter| {
            (all | voter, complete && !voter.is_empty())
        });
        if are_complete { all } else { all | (members.voters - state.placed) }
    }

    /// Whether the node may discard its replica. A fenced replica is no loss.
    pub fn may_discard(&self, state: &State, node: usize, members: Members) -> bool {
        let is_replaced = |replica: &ReplicaId| members.learners.has_one_on(replica.node());
        let staying =
            state.participants().iter().filter(|replica| replica.node() != node && !is_replaced(replica));
        state[node].health != Health::Damaged
            || !self.rules.has(Rule::SpareMajority)
            || members.is_quorum(staying.collect())
    }
}

impl State {
    /// Whether the leader's latest membership is committed, so that it may propose another.
    fn is_membership_committed(&self, leader: usize) -> bool {
        let latest = self[leader].disk.log.changes().next();
        latest.is_none_or(|(at, ballot, _)| self.committed[at] == ballot)
    }

    /// Whether the replica holds every committed log entry.
    pub fn has_caught_up(&self, leader: usize, replica: ReplicaId) -> bool {
        self[leader].acknowledged.by(replica) >= self.committed_of(leader)
    }
}
