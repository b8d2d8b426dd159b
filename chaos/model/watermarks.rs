//! What replicas remember of each other, so that a folder put back from a copy is noticed.

use crate::invariants::Broken;
use crate::node::{Progress, Role};
use crate::state::State;
use crate::steps::Protocol;

impl Protocol {
    /// Whether a node has forgotten something that another remembers. Only searches in which folders are put
    /// back need this.
    pub fn forgot(&self, state: &State, node: usize, other: usize) -> bool {
        self.bounds.faults.restored > 0 && state.is_behind(node, state[other].disk.remembers[node])
    }

    /// Checks `Promise::NoFalseAlarm` when a replica learns that it forgot something: a folder must have been
    /// put back.
    pub fn check_alarm(&self, state: &State) -> Result<(), Broken> {
        let was_restored = state.faults_left.restored < self.bounds.faults.restored;
        if was_restored { Ok(()) } else { Err(Broken::FalseAlarm) }
    }
}

impl State {
    /// Whether the node knows less of itself than another node remembers. Then its folder went back in time.
    fn is_behind(&self, node: usize, remembered: Progress) -> bool {
        let disk = &self[node].disk;
        // A vote for itself proves nothing, because a node can campaign with any ballot.
        let vote = if self[node].role == Role::Candidate { self[node].vote_before } else { disk.vote };
        disk.number == 0 && Progress { ballot: vote, len: disk.log.len() } < remembered
    }

    /// The leader and the follower exchange what they remember of all nodes.
    pub fn remember(&mut self, leader: usize, follower: usize, held: u8) {
        let (ballot, len) = (self[leader].disk.vote, self[leader].disk.log.len());
        let note = |known: &mut Progress, told: Progress| *known = (*known).max(told);
        if self[follower].disk.number == 0 {
            note(&mut self[leader].disk.remembers[follower], Progress { ballot, len: held });
        }
        let told = self[leader].disk.remembers;
        for node in self.nodes().filter(|node| *node != follower) {
            note(&mut self[follower].disk.remembers[node], told[node]);
        }
        if self[leader].disk.number == 0 {
            note(&mut self[follower].disk.remembers[leader], Progress { ballot, len });
        }
    }

    /// Whether, for every other node, one of the two remembers more of the other than that one itself knows.
    /// If neither does, it is impossible to notice that the folder went back in time.
    pub fn can_be_noticed(&self, restored: usize) -> bool {
        self.nodes().filter(|other| *other != restored).all(|other| {
            self.is_behind(restored, self[other].disk.remembers[restored])
                || self.is_behind(other, self[restored].disk.remembers[other])
        })
    }
}
