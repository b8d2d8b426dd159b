//! The invariants, which must hold in every state.

use crate::log::{Content, LogEntry};
use crate::members::{Members, Replicas};
use crate::state::State;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invariant {
    /// A new leader's log has everything that was committed before.
    NothingLost,
    /// No two different log entries are committed at one index.
    OneHistory,
    /// A replica is reported as rolled back only if it is.
    NoFalseAlarm,
    /// Any minority may die, and the others can elect a leader at once.
    Survives,
    /// If nothing else goes wrong, the shard reaches a state in which any minority may die.
    Heals,
}

/// How an invariant was violated.
#[derive(Clone, Copy, Debug)]
pub enum Violation {
    WriteLost,
    EntryLost,
    /// The index of the log entry, from 0.
    TwoHistories(usize),
    FalseAlarm,
    /// These nodes die, and the others cannot elect a leader.
    NoLeaderWithout(Replicas),
    /// No node dies, and yet none can win an election.
    NoLeader,
    /// The protocol has run to completion without faults, and these members still have no quorum without those nodes.
    NoQuorumWithout(Members, Replicas),
}

impl Violation {
    pub fn invariant(self) -> Invariant {
        match self {
            Self::WriteLost | Self::EntryLost => Invariant::NothingLost,
            Self::TwoHistories(_) => Invariant::OneHistory,
            Self::FalseAlarm => Invariant::NoFalseAlarm,
            Self::NoLeaderWithout(_) => Invariant::Survives,
            Self::NoLeader | Self::NoQuorumWithout(..) => Invariant::Heals,
        }
    }
}

impl State {
    /// Checks `Invariant::NothingLost`. Votes may arrive so late that a newer leader has committed something.
    /// The old leader lacks that, which does no harm: it cannot commit any more.
    pub fn check_new_leader(&self, leader: usize) -> Result<(), Violation> {
        let disk = &self[leader].disk;
        let next = self.committed.get(self.committed_of(leader) as usize);
        if disk.vote <= self.committed_by || next.is_none_or(|ballot| *ballot == 0) {
            return Ok(());
        }
        let has_write = disk.log.entries().iter().any(|entry| entry.content == Content::Write);
        Err(if self.written > 0 && !has_write { Violation::WriteLost } else { Violation::EntryLost })
    }

    /// Checks `Invariant::OneHistory`, before these log entries are committed.
    pub fn check_one_history(&self, entries: &[LogEntry]) -> Result<(), Violation> {
        let differs = |(entry, committed): (&LogEntry, &u8)| *committed != 0 && *committed != entry.ballot;
        match entries.iter().zip(&self.committed).position(differs) {
            Some(index) => Err(Violation::TwoHistories(index)),
            None => Ok(()),
        }
    }
}
