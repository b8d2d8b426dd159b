//! What must be true in every state, whatever happened before.

use crate::log::{Content, LogEntry};
use crate::members::{Members, Replicas};
use crate::state::State;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Promise {
    /// A new leader's log has everything that was committed before.
    NothingLost,
    /// No two different log entries are committed at one index.
    OneHistory,
    /// No replica is told that it forgot something unless it did.
    NoFalseAlarm,
    /// Any minority may die, and the others can elect a leader at once.
    Survives,
    /// If nothing else goes wrong, the shard reaches a state in which any minority may die.
    Heals,
}

/// How a promise was broken.
#[derive(Clone, Copy, Debug)]
pub enum Broken {
    WriteLost,
    EntryLost,
    /// The index of the log entry, from 0.
    TwoHistories(usize),
    FalseAlarm,
    /// These nodes die, and the others cannot go on.
    NoLeaderWithout(Replicas),
    /// No node dies, and yet none can win an election.
    NoLeader,
    /// Everything has gone on undisturbed, and these members still cannot do without those nodes.
    NoQuorumWithout(Members, Replicas),
}

impl Broken {
    pub fn promise(self) -> Promise {
        match self {
            Self::WriteLost | Self::EntryLost => Promise::NothingLost,
            Self::TwoHistories(_) => Promise::OneHistory,
            Self::FalseAlarm => Promise::NoFalseAlarm,
            Self::NoLeaderWithout(_) => Promise::Survives,
            Self::NoLeader | Self::NoQuorumWithout(..) => Promise::Heals,
        }
    }
}

impl State {
    /// Checks `Promise::NothingLost`. Votes may arrive so late that a newer leader has committed something.
    /// The old leader lacks that, which does no harm: it cannot commit any more.
    pub fn check_new_leader(&self, leader: usize) -> Result<(), Broken> {
        let disk = &self[leader].disk;
        let next = self.committed.get(self.committed_of(leader) as usize);
        if disk.vote <= self.committed_by || next.is_none_or(|ballot| *ballot == 0) {
            return Ok(());
        }
        let has_write = disk.log.entries().iter().any(|entry| entry.content == Content::Write);
        Err(if self.written > 0 && !has_write { Broken::WriteLost } else { Broken::EntryLost })
    }

    /// Checks `Promise::OneHistory`, before these log entries are committed.
    pub fn check_one_history(&self, entries: &[LogEntry]) -> Result<(), Broken> {
        let differs = |(entry, committed): (&LogEntry, &u8)| *committed != 0 && *committed != entry.ballot;
        match entries.iter().zip(&self.committed).position(differs) {
            Some(index) => Err(Broken::TwoHistories(index)),
            None => Ok(()),
        }
    }
}
