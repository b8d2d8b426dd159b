//! The ack watermarks that replicas keep for each other, to detect a directory that was restored from a copy.

use crate::invariants::Violation;
use crate::node::{Role, Watermark};
use crate::state::State;
use crate::steps::Protocol;

impl Protocol {
    /// Whether a node is behind the watermark that another node has for it. Only searches that restore directories need
    /// this.
    pub fn is_rolled_back(&self, state: &State, node: usize, other: usize) -> bool {
        self.bounds.faults.restored > 0 && state.is_behind(node, state[other].disk.watermarks[node])
    }

    /// Checks `Invariant::NoFalseAlarm` when a replica learns that it is rolled back: a directory must have been
    /// restored.
    pub fn check_alarm(&self, state: &State) -> Result<(), Violation> {
        let was_restored = state.faults_left.restored < self.bounds.faults.restored;
        if was_restored { Ok(()) } else { Err(Violation::FalseAlarm) }
    }
}

impl State {
    /// Whether the node's own state is behind a watermark, which means that its directory was rolled back.
    fn is_behind(&self, node: usize, watermark: Watermark) -> bool {
        let disk = &self[node].disk;
        // A vote for itself proves nothing, because a node can campaign with any ballot.
        let vote = if self[node].role == Role::Candidate { self[node].vote_before } else { disk.vote };
        disk.number == 0 && Watermark { ballot: vote, len: disk.log.len() } < watermark
    }

    /// The leader and the follower exchange their watermarks for all nodes.
    pub fn exchange_watermarks(&mut self, leader: usize, follower: usize, held: u8) {
        let ballot = self[leader].disk.vote;
        let len = self[leader].disk.log.len();
        let advance = |known: &mut Watermark, reported: Watermark| *known = (*known).max(reported);
        if self[follower].disk.number == 0 {
            advance(&mut self[leader].disk.watermarks[follower], Watermark { ballot, len: held });
        }
        let reported = self[leader].disk.watermarks;
        for node in self.nodes().filter(|node| *node != follower) {
            advance(&mut self[follower].disk.watermarks[node], reported[node]);
        }
        if self[leader].disk.number == 0 {
            advance(&mut self[follower].disk.watermarks[leader], Watermark { ballot, len });
        }
    }

    /// Whether, for every other node, one of the two is behind the other's watermark for it. Otherwise the rollback
    /// cannot be detected.
    pub fn is_rollback_detectable(&self, restored: usize) -> bool {
        self.nodes().filter(|other| *other != restored).all(|other| {
            self.is_behind(restored, self[other].disk.watermarks[restored])
                || self.is_behind(other, self[restored].disk.watermarks[other])
        })
    }
}
