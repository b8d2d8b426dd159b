//! The transitions of the model.
//!
//! A node that is slow, partitioned or dead needs no step of its own: it is a node to which nothing happens for a
//! while.

use crate::bounds::Bounds;
use crate::invariants::Violation;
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
    Rebuild { node: usize },
    RemoveData { node: usize },
    LoseDisk { node: usize },
    Damage { node: usize },
    Copy { node: usize },
    Restore { node: usize },
    Swap { node: usize },
    Move { from: usize, to: usize },
    Bootstrap { node: usize },
}

/// Called with every enabled step, the resulting state, and the violation that it causes, if any.
pub type StepSink<'a> = dyn FnMut(Step, State, Result<(), Violation>) + 'a;

/// The rules in force, and the limits on what may happen.
#[derive(Clone, Copy)]
pub struct Protocol {
    pub rules: Rules,
    pub bounds: Bounds,
}

impl Protocol {
    /// Enumerates the enabled steps, always in the same order, because traces refer to steps by their position.
    pub fn steps(&self, state: &State, emit: &mut StepSink<'_>) {
        for node in state.nodes() {
            self.campaign(state, node, emit);
            self.faults(state, node, emit);
            self.rebuild(state, node, emit);
            for other in state.nodes().filter(|other| *other != node) {
                self.vote(state, other, node, emit);
                self.append(state, node, other, emit);
            }
            if state[node].role == Role::Leader {
                self.write(state, node, emit);
                self.change_members(state, node, emit);
            }
        }
    }
}
