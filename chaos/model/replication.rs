//! Replication, one log entry at a time.

use crate::invariants::Broken;
use crate::log::{Content, LogEntry};
use crate::members::Replicas;
use crate::node::{Health, Role};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, Take};

impl Protocol {
    /// The leader takes a client's write.
    pub fn write(&self, state: &State, leader: usize, take: &mut Take<'_>) {
        if state.written < self.bounds.writes && !self.is_log_full(state, leader) {
            let mut next = *state;
            next.written += 1;
            let result = next.propose(leader, Content::Write);
            take(Step::Write { leader }, next, result);
        }
    }

    pub fn is_log_full(&self, state: &State, node: usize) -> bool {
        state[node].disk.log.len() >= self.bounds.log_entries
    }

    /// The leader sends the first log entry that the follower lacks, and what it remembers. The reply arrives
    /// in the same step.
    pub fn append(&self, state: &State, leader: usize, follower: usize, take: &mut Take<'_>) {
        let (sending, hearing) = (&state[leader], &state[follower]);
        let is_heard = sending.role == Role::Leader && hearing.health != Health::Out;
        if !is_heard || hearing.disk.vote > sending.disk.vote {
            return;
        }
        let step = Step::Append { leader, follower };
        for counted in self.reached(state, follower, state.members_of(leader).all()) {
            let mut next = *state;
            if self.rules.has(Rule::TellVoters) && self.forgot(state, follower, leader) {
                next[follower].stand_aside();
                take(step, next, self.check_alarm(state));
                continue;
            }
            if hearing.disk.vote < sending.disk.vote {
                next[follower].follow(sending.disk.vote);
            }
            let mut held = sending.disk.log.matching(&hearing.disk.log);
            if let Some(entry) = sending.disk.log.entries().get(held as usize) {
                let log = &mut next[follower].disk.log;
                log.truncate(held);
                log.push(*entry);
                held += 1;
            }
            next[leader].acknowledged.set(counted, held);
            let result = next.commit(leader);
            if self.bounds.faults.restored > 0 {
                next.remember(leader, follower, held);
            }
            take(step, next, result);
        }
    }
}

impl State {
    pub fn propose(&mut self, leader: usize, content: Content) -> Result<(), Broken> {
        let disk = &mut self[leader].disk;
        disk.log.push(LogEntry { ballot: disk.vote, content });
        self.commit(leader)
    }

    /// Commits what a quorum has acknowledged to the leader.
    pub fn commit(&mut self, leader: usize) -> Result<(), Broken> {
        let (log, ballot) = (self[leader].disk.log, self[leader].disk.vote);
        let members = self.members_of(leader);
        let own = self.replica(leader);
        self[leader].acknowledged.set(own, log.len());
        let acknowledged = self[leader].acknowledged;
        // A leader counts acknowledgements only for its own log entries; those before them are committed with
        // them.
        for len in (1..=log.len()).rev().take_while(|len| log.entries()[*len as usize - 1].ballot == ballot) {
            let held: Replicas =
                members.all().iter().filter(|replica| acknowledged.by(*replica) >= len).collect();
            if !members.is_quorum(held) {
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
