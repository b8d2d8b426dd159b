//! Checks whether the shard tolerates the loss of any minority of its nodes: now, and again once it has healed.
//!
//! The check runs the protocol without further faults, in one fixed order. If that order fails, so can a real run.

use crate::invariants::Violation;
use crate::log::{Content, LOG_ENTRIES_MAX, Log, LogEntry};
use crate::members::Replicas;
use crate::node::{Health, Role};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::Protocol;

/// More steps than any shard needs to heal.
const STEPS_MAX: usize = 60;
/// Greater than any ballot in a search.
const BALLOT: u8 = 16;

impl Protocol {
    /// Checks `Invariant::Heals` and, if the search asks for it, `Invariant::Survives`.
    pub fn check_healing(&self, state: &State) -> Result<(), Violation> {
        if self.bounds.survives {
            self.survive(state)?;
        }
        let mut state = *state;
        let leader = self.heal(&mut state)?;
        let members = state.members_of(leader);
        for dead in state.sets_of_nodes().filter(|dead| state.count(*dead) <= state.minority()) {
            if !members.is_quorum(state.participants() - dead) {
                return Err(Violation::NoQuorumWithout(members, dead));
            }
        }
        Ok(())
    }

    /// Any minority may die now, and the others must be able to elect a leader. Lost replicas count towards
    /// the minority.
    fn survive(&self, state: &State) -> Result<(), Violation> {
        let lost = state.nodes().filter(|node| state.is_lost(*node));
        let lost = lost.fold(Replicas::NONE, |all, node| all | Replicas::on(node));
        for dead in state.sets_of_nodes().filter(|dead| !dead.is_empty()) {
            if state.count(dead | lost) > state.minority() || !self.majority_remains(state, dead) {
                continue;
            }
            let mut left = *state;
            let dead_nodes = state.nodes().filter(|node| dead.has_one_on(*node));
            for node in dead_nodes {
                left[node].health = Health::Fenced;
            }
            if self.elect(&mut left, BALLOT).is_none() {
                return Err(Violation::NoLeaderWithout(dead));
            }
        }
        Ok(())
    }

    /// Runs until there is nothing left to do. Returns the last leader.
    fn heal(&self, state: &mut State) -> Result<usize, Violation> {
        let mut unbounded = *self;
        unbounded.bounds.log_entries = LOG_ENTRIES_MAX as u8;
        for node in state.nodes() {
            let is_detected = state.nodes().any(|other| self.is_rolled_back(state, node, other));
            if self.rules.has(Rule::WatermarksToVoters) && is_detected {
                state[node].fence();
            }
        }
        let mut ballot = BALLOT;
        let mut elect = |state: &mut State| {
            ballot += 1;
            self.elect(state, ballot).ok_or(Violation::NoLeader)
        };
        let mut leader = elect(state)?;
        for _ in 0..STEPS_MAX {
            state.replicate_all(leader);
            match unbounded.first_change(state, leader) {
                Some(next) => *state = next,
                None if state.is_placed(leader) => break,
                None => state[leader].role = Role::Follower,
            }
            // The leader was rebuilt, left the shard, or transferred leadership to a replica that stays.
            if state[leader].role != Role::Leader {
                leader = elect(state)?;
            }
        }
        Ok(leader)
    }

    fn first_change(&self, state: &State, leader: usize) -> Option<State> {
        let mut first = None;
        let mut emit = |_, next, result: Result<(), Violation>| {
            if first.is_none() && result.is_ok() {
                first = Some(next);
            }
        };
        for node in state.nodes() {
            self.rebuild(state, node, &mut emit);
        }
        self.change_members(state, leader, &mut emit);
        first
    }

    /// Elects the node with the newest log among those that can win.
    fn elect(&self, state: &mut State, ballot: u8) -> Option<usize> {
        let end = |node: usize| state[node].disk.log.end();
        let voters = state.participants();
        let mut candidates: Vec<usize> = voters.iter().map(|replica| replica.node()).collect();
        candidates.sort_by_key(|node| std::cmp::Reverse((end(*node), state.is_placed(*node))));
        let wins = |node: &usize| {
            let votes = voters.iter().filter(|voter| end(voter.node()) <= end(*node));
            self.is_electable(state, *node) && state.members_of(*node).is_quorum(votes.collect())
        };
        let leader = candidates.into_iter().find(wins)?;
        state[leader].follow(ballot);
        state[leader].role = Role::Leader;
        state[leader].disk.log.push(LogEntry { ballot, content: Content::Blank });
        Some(leader)
    }
}

impl State {
    /// How many nodes are in the set.
    fn count(&self, set: Replicas) -> usize {
        self.nodes().filter(|node| set.has_one_on(*node)).count()
    }

    /// Whether the node's replica is being rebuilt and is not a voter yet, or is fenced.
    fn is_lost(&self, node: usize) -> bool {
        let own = self.replica(node);
        let members = self.members;
        let votes = members.voters.contains(own) && (!members.is_joint() || members.next.contains(own));
        self[node].health == Health::Fenced || self[node].disk.number > 0 && self.is_placed(node) && !votes
    }

    /// Brings all members up to date with a snapshot that holds only the membership, which frees space in their logs.
    fn replicate_all(&mut self, leader: usize) {
        let ballot = self[leader].disk.vote;
        let members = self.members_of(leader);
        let changed_by = self[leader].disk.log.changes().next().map_or(ballot, |(_, by, _)| by);
        let mut log = Log::default();
        log.push(LogEntry { ballot: changed_by, content: Content::Change(members) });
        log.push(LogEntry { ballot, content: Content::Blank });
        self[leader].disk.log = log;
        for follower in
            (self.participants() & members.all()).iter().filter(|replica| replica.node() != leader)
        {
            self[follower.node()].follow(ballot);
            self[follower.node()].disk.log = log;
            self[leader].acknowledged.set(follower, log.len());
        }
        self.committed = [0; LOG_ENTRIES_MAX];
        // No committed log entry is left that this commit could contradict.
        let _ = self.commit(leader);
    }
}
