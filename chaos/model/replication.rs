//! Replication, one log entry at a time.

use crate::invariants::Violation;
use crate::log::{Content, LogEntry};
use crate::members::Replicas;
use crate::node::{Health, Role};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, StepSink};

impl Protocol {
    /// The leader accepts a client's write.
    pub fn write(&self, state: &State, leader: usize, emit: &mut StepSink<'_>) {
        if state.written < self.bounds.writes && !self.is_log_full(state, leader) {
            let mut next = *state;
            next.written += 1;
            let result = next.propose(leader, Content::Write);
            emit(Step::Write { leader }, next, result);
        }
    }

    pub fn is_log_full(&self, state: &State, node: usize) -> bool {
        state[node].disk.log.len() >= self.bounds.log_entries
    }

    /// The leader sends the first log entry that the follower lacks, and its watermarks. The reply arrives in the same
    /// step.
    pub fn append(&self, state: &State, leader: usize, follower: usize, emit: &mut StepSink<'_>) {
        let sender = &state[leader];
        let receiver = &state[follower];
        let is_delivered = sender.role == Role::Leader && receiver.health != Health::Fenced;
        if !is_delivered || receiver.disk.vote > sender.disk.vote {
            return;
        }
        let step = Step::Append { leader, follower };
        for counted in self.credited_replicas(state, follower, state.members_of(leader).all()) {
            let mut next = *state;
            if self.rules.has(Rule::WatermarksToVoters) && self.is_rolled_back(state, follower, leader) {
                next[follower].fence();
                emit(step, next, self.check_alarm(state));
                continue;
            }
            if receiver.disk.vote < sender.disk.vote {
                next[follower].follow(sender.disk.vote);
            }
            let mut matched = sender.disk.log.matching(&receiver.disk.log);
            if let Some(entry) = sender.disk.log.entries().get(matched as usize) {
                let log = &mut next[follower].disk.log;
                log.truncate(matched);
                log.push(*entry);
                matched += 1;
            }
            next[leader].acknowledged.set(counted, matched);
            let result = next.commit(leader);
            if self.bounds.faults.restored > 0 {
                next.exchange_watermarks(leader, follower, matched);
            }
            emit(step, next, result);
        }
    }
}

impl State {
    pub fn propose(&mut self, leader: usize, content: Content) -> Result<(), Violation> {
        let disk = &mut self[leader].disk;
        disk.log.push(LogEntry { ballot: disk.vote, content });
        self.commit(leader)
    }

    /// Commits what a quorum has acknowledged to the leader.
    pub fn commit(&mut self, leader: usize) -> Result<(), Violation> {
        let log = self[leader].disk.log;
        let ballot = self[leader].disk.vote;
        let members = self.members_of(leader);
        let own = self.replica(leader);
        self[leader].acknowledged.set(own, log.len());
        let acknowledged = self[leader].acknowledged;
        // A leader counts acknowledgements only for its own log entries; those before them are committed with
        // them.
        for len in (1..=log.len()).rev().take_while(|len| log.entries()[*len as usize - 1].ballot == ballot) {
            let matched: Replicas =
                members.all().iter().filter(|replica| acknowledged.by(*replica) >= len).collect();
            if !members.is_quorum(matched) {
                continue;
            }
            self.check_one_history(&log.entries()[..len as usize])?;
            for (at, entry) in log.entries()[..len as usize].iter().enumerate() {
                self.committed[at] = entry.ballot;
            }
            self.committed_by = self.committed_by.max(ballot);
            if let Some((.., members)) = log.changes().find(|(at, ..)| *at < len as usize) {
                self.members = members;
            }
            break;
        }
        Ok(())
    }
}
