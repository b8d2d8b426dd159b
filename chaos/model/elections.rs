//! Elections, vote by vote. A candidate may campaign long before any other node hears of it.

use crate::invariants::Broken;
use crate::log::{Content, LogEntry};
use crate::members::{Members, ReplicaId, Replicas};
use crate::node::{Health, Role};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, Take};

impl Protocol {
    pub fn campaign(&self, state: &State, node: usize, take: &mut Take<'_>) {
        let found = &state[node];
        if found.health == Health::Out || !self.is_electable(state, node) {
            return;
        }
        for ballot in found.disk.vote + 1..=self.bounds.ballots {
            if state.ballots_used & 1 << ballot != 0 {
                continue;
            }
            let mut next = *state;
            next.ballots_used |= 1 << ballot;
            let candidate = &mut next[node];
            candidate.follow(ballot);
            candidate.role = Role::Candidate;
            candidate.vote_before = found.disk.vote;
            candidate.votes = state.replica(node).into();
            if let Some(result) = self.count_votes(&mut next, node) {
                take(Step::Campaign { node, ballot }, next, result);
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
        let (latest, before) = (changes.next(), changes.next());
        let members = |change: Option<(usize, u8, Members)>| {
            change.map_or(state.first_members(), |(.., members)| members)
        };
        members(latest).is_voter(replica) || members(before).is_voter(replica)
    }

    pub fn vote(&self, state: &State, voter: usize, candidate: usize, take: &mut Take<'_>) {
        let (asked, asking) = (&state[voter], &state[candidate]);
        let is_asked = asking.role == Role::Candidate && asked.health != Health::Out;
        if !is_asked || asked.disk.vote >= asking.disk.vote || asking.disk.log.end() < asked.disk.log.end() {
            return;
        }
        let step = Step::Vote { voter, candidate };
        let members = state.members_of(candidate);
        for counted in self.reached(state, voter, members.voters | members.next) {
            let mut next = *state;
            if self.rules.has(Rule::TellVoters) && self.forgot(state, voter, candidate) {
                next[voter].stand_aside();
                take(step, next, self.check_alarm(state));
                continue;
            }
            if self.rules.has(Rule::TellCandidates) && self.forgot(state, candidate, voter) {
                next[candidate].stand_aside();
                take(step, next, self.check_alarm(state));
                continue;
            }
            next[voter].follow(asking.disk.vote);
            next[candidate].votes = asking.votes | counted.into();
            if let Some(result) = self.count_votes(&mut next, candidate) {
                take(step, next, result);
            }
        }
    }

    /// Makes the candidate the leader if it has a quorum. `None` if its log has no room for that.
    fn count_votes(&self, next: &mut State, candidate: usize) -> Option<Result<(), Broken>> {
        if !next.members_of(candidate).is_quorum(next[candidate].votes) {
            return Some(Ok(()));
        }
        next[candidate].role = Role::Leader;
        (next[candidate].vote_before, next[candidate].votes) = (0, Replicas::NONE);
        if let Err(broken) = next.check_new_leader(candidate) {
            return Some(Err(broken));
        }
        if self.is_log_full(next, candidate) {
            return None;
        }
        let disk = &mut next[candidate].disk;
        disk.log.push(LogEntry { ballot: disk.vote, content: Content::Blank });
        Some(next.commit(candidate))
    }

    /// Which of the wanted replicas the node's reply counts for. Without addresses, the replicas of one node
    /// cannot be told apart.
    pub fn reached(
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
