//! What a leader tells a replica that wants to answer reads itself (Raft thesis, section 6.4).

use rivermark_commands::Outcome;
use rivermark_raft::Replica;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::{Stamp, UnixMillis};

#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadIndex {
    term: u64,
    applied_next: u64,
    /// Keys expire by the leader's time, wherever they are read.
    pub stamp: Stamp,
}

impl ReadIndex {
    /// Call this behind a read barrier.
    pub fn of(leader: &Replica) -> Option<Self> {
        Some(Self {
            term: leader.saved_vote()?.term.get(),
            applied_next: leader.applied_next(),
            stamp: leader.stamp(),
        })
    }

    /// Whether a replica shows all that the leader did. One that has diverged from its leader has no vote.
    pub fn is_reached_by(self, replica: &Replica) -> bool {
        let follows_leader = replica.saved_vote().is_some_and(|vote| vote.term.get() == self.term);
        follows_leader
            && (replica.applied_next() >= self.applied_next || mutants::is_on(Mutant::IgnoreReadIndex))
    }

    pub fn to_outcome(self) -> Outcome {
        let numbers = [self.term, self.applied_next, self.stamp.epoch.into(), self.stamp.at.get()];
        Outcome::Integers(numbers.map(u64::cast_signed).into())
    }

    pub fn from_outcome(outcome: &Outcome) -> Option<Self> {
        let Outcome::Integers(numbers) = outcome else { return None };
        let [term, applied_next, epoch, at] =
            <[i64; 4]>::try_from(&numbers[..]).ok()?.map(i64::cast_unsigned);
        Some(Self {
            term,
            applied_next,
            stamp: Stamp { epoch: epoch.try_into().ok()?, at: UnixMillis::new(at) },
        })
    }
}
