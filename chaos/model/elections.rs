//! Elections, vote by vote. A candidate may campaign long before any other node hears of it.

use crate::invariants::Violation;
use crate::log::{Content, LogEntry};
use crate::members::{Members, ReplicaId, Replicas};
use crate::node::{Health, Role};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, StepSink};

impl Protocol {
    pub fn campaign(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let own = &state[node];
        if own.health == Health::Fenced || !self.is_electable(state, node) {
            return;
        }
        for ballot in own.disk.vote + 1..=self.bounds.ballots {
            if state.ballots_used & 1 << ballot != 0 {
                continue;
            }
            let mut next = *state;
            next.ballots_used |= 1 << ballot;
            let candidate = &mut next[node];
            candidate.follow(ballot);
            candidate.role = Role::Candidate;
            candidate.vote_before = own.disk.vote;
            candidate.votes = state.replica(node).into();
            if let Some(result) = self.count_votes(&mut next, node) {
                emit(Step::Campaign { node, ballot }, next, result);
            }
        }
    }

    /// Whether the node may campaign: as a voter of its latest membership or the one before, or as a learner.
    pub fn is_electable(&self, state: &State, node: usize) -> bool {
        let replica = state.replica(node);
        if self.rules.has(Rule::LearnersCampaign) && state.members_of(node).learners.contains(replica) {
            return true;
        }
        let mut changes = state[node].disk.log.changes();
        let latest = changes.next();
        let before = changes.next();
        let members = |change: Option<(usize, u8, Members)>| {
            change.map_or(state.first_members(), |(.., members)| members)
        };
        members(latest).is_voter(replica) || members(before).is_voter(replica)
    }

    pub fn vote(&self, state: &State, voter: usize, candidate: usize, emit: &mut StepSink<'_>) {
        let receiver = &state[voter];
        let sender = &state[candidate];
        let is_delivered = sender.role == Role::Candidate && receiver.health != Health::Fenced;
        if !is_delivered
            || receiver.disk.vote >= sender.disk.vote
            || sender.disk.log.end() < receiver.disk.log.end()
        {
            return;
        }
        let step = Step::Vote { voter, candidate };
        let members = state.members_of(candidate);
        for counted in self.credited_replicas(state, voter, members.voters | members.next) {
            let mut next = *state;
            if self.rules.has(Rule::WatermarksToVoters) && self.is_rolled_back(state, voter, candidate) {
                next[voter].fence();
                emit(step, next, self.check_alarm(state));
                continue;
            }
            if self.rules.has(Rule::WatermarksToCandidates) && self.is_rolled_back(state, candidate, voter) {
                next[candidate].fence();
                emit(step, next, self.check_alarm(state));
                continue;
            }
            next[voter].follow(sender.disk.vote);
            next[candidate].votes = sender.votes | counted.into();
            if let Some(result) = self.count_votes(&mut next, candidate) {
                emit(step, next, result);
            }
        }
    }

    /// Makes the candidate the leader if it has a quorum. `None` if its log is full.
    fn count_votes(&self, next: &mut State, candidate: usize) -> Option<Result<(), Violation>> {
        if !next.members_of(candidate).is_quorum(next[candidate].votes) {
            return Some(Ok(()));
        }
        next[candidate].role = Role::Leader;
        (next[candidate].vote_before, next[candidate].votes) = (0, Replicas::NONE);
        if let Err(violation) = next.check_new_leader(candidate) {
            return Some(Err(violation));
        }
        if self.is_log_full(next, candidate) {
            return None;
        }
        let disk = &mut next[candidate].disk;
        disk.log.push(LogEntry { ballot: disk.vote, content: Content::Blank });
        Some(next.commit(candidate))
    }

    /// Which of the wanted replicas the node's reply counts for. Without replica ids in messages, the replicas of one
    /// node are indistinguishable.
    pub fn credited_replicas(
        &self,
        state: &State,
        node: usize,
        wanted: Replicas,
    ) -> impl Iterator<Item = ReplicaId> + use<> {
        let here =
            if self.rules.has(Rule::Addresses) { state.replica(node).into() } else { Replicas::on(node) };
        (here & wanted).iter()
    }
}
