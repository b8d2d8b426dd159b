//! The protocol without the rules: a node keeps one replica id forever. The leader removes a damaged replica from the
//! membership, and adds it again under the same id once it is empty. Searches show which invariants that violates.

use crate::members::{Members, ReplicaId, Replicas};
use crate::node::Health;
use crate::state::State;
use crate::steps::{Protocol, Step, StepSink};

fn only_replica(node: usize) -> ReplicaId {
    ReplicaId::new(node, 0)
}

impl Protocol {
    pub fn change_members_of_one_id(
        &self,
        state: &State,
        leader: usize,
        members: Members,
        change: &mut impl FnMut(Step, Members),
    ) {
        let placed = || state.nodes().filter(|node| state.is_placed(*node)).map(only_replica);
        let all: Replicas = placed().collect();
        let all_caught_up =
            (all - members.all()).is_empty() && placed().all(|replica| state.has_caught_up(leader, replica));
        for node in state.nodes() {
            let own = only_replica(node);
            let is_member = members.all().contains(own);
            let is_learner = members.learners.contains(own);
            let is_damaged = state[node].health == Health::Damaged;
            if is_damaged && is_member && leader != node {
                let voters = members.voters - own.into();
                if is_learner {
                    let learners = members.learners - own.into();
                    change(Step::Release { leader, node }, Members { learners, ..members });
                } else if voters.len() > state.nodes().len() / 2 {
                    change(Step::Release { leader, node }, Members { next: voters, ..members });
                }
            }
            if !is_damaged && !is_member && state.is_placed(node) {
                let learners = members.learners | own.into();
                change(Step::AddLearner { leader, node }, Members { learners, ..members });
            }
            if is_learner && all_caught_up && all.contains(only_replica(leader)) {
                let learners = Replicas::NONE;
                change(Step::ChangeVoters { leader }, Members { next: all, learners, ..members });
            }
        }
    }

    /// A damaged replica removes its data once it has left the membership.
    pub fn rebuild_with_one_id(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let is_released = !state.members.all().contains(only_replica(node)) && !state.members.is_joint();
        if state[node].health == Health::Damaged && is_released {
            let mut next = *state;
            next[node].remove_log();
            next[node].health = Health::Healthy;
            emit(Step::Rebuild { node }, next, Ok(()));
        }
    }
}
