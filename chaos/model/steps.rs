//! What can happen next, in any state.
//!
//! A node that is slow, cut off or dead needs no step of its own: it is a node to which nothing happens for a
//! while.

use crate::bounds::Bounds;
use crate::invariants::Broken;
use crate::node::Role;
use crate::rules::Rules;
use crate::state::State;

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Campaign { node: usize, ballot: u8 },
    Vote { voter: usize, candidate: usize },
    Append { leader: usize, follower: usize },
    Write { leader: usize },
    AddLearner { leader: usize, node: usize },
    RemoveLearner { leader: usize, node: usize },
    ChangeVoters { leader: usize },
    FinishChange { leader: usize },
    Release { leader: usize, node: usize },
    BeginAnew { node: usize },
    RemoveData { node: usize },
    LoseDisk { node: usize },
    Damage { node: usize },
    Copy { node: usize },
    Restore { node: usize },
    Swap { node: usize },
    Move { from: usize, to: usize },
    Found { node: usize },
}

/// Called with every step that can happen, the state after it, and the promise that it breaks, if any.
pub type Take<'a> = dyn FnMut(Step, State, Result<(), Broken>) + 'a;

/// The rules in force, and the limits on what may happen.
#[derive(Clone, Copy)]
pub struct Protocol {
    pub rules: Rules,
    pub bounds: Bounds,
}

impl Protocol {
    /// Everything that can happen next, always in the same order, because traces refer to steps by their
    /// position.
    pub fn steps(&self, state: &State, take: &mut Take<'_>) {
        for node in state.nodes() {
            self.campaign(state, node, take);
            self.faults(state, node, take);
            self.begin_anew(state, node, take);
            for other in state.nodes().filter(|other| *other != node) {
                self.vote(state, other, node, take);
                self.append(state, node, other, take);
            }
            if state[node].role == Role::Leader {
                self.write(state, node, take);
                self.change_members(state, node, take);
            }
        }
    }
}
