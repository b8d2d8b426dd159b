//! Explores all reachable states.

use std::collections::VecDeque;

use crate::fingerprints::FingerprintSet;
use crate::invariants::{Invariant, Violation};
use crate::state::State;
use crate::steps::Protocol;
use crate::trace::{Origin, Trace};

/// The result of a search.
pub struct Outcome {
    pub states: usize,
    /// The greatest number of steps from the start to any state.
    pub depth: usize,
    /// Whether no state was left to visit.
    pub is_complete: bool,
    pub violation: Option<(Invariant, Trace)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Finds the shortest trace.
    BreadthFirst,
    /// Needs the least memory, but keeps no traces.
    DepthFirst,
}

struct QueuedState {
    state: State,
    depth: usize,
    /// The state's index among the origins.
    number: u32,
}

struct Explorer {
    protocol: Protocol,
    order: Order,
    seen: FingerprintSet,
    queue: VecDeque<QueuedState>,
    /// How each state was first reached.
    origins: Vec<Origin>,
    states: usize,
    violation: Option<Violation>,
}

/// The search for the shortest trace visits at most this many states, each of which takes a kilobyte while it is
/// queued.
const TRACED_STATES_MAX: usize = 2_000_000;

/// Searches until an invariant is violated, all states have been visited, or `states_max` is reached.
pub fn search(protocol: Protocol, order: Order, states_max: usize) -> Outcome {
    let mut state = State::start(&protocol.bounds);
    state.canonicalise();
    let mut explorer = Explorer {
        protocol,
        order,
        seen: FingerprintSet::new(),
        queue: VecDeque::from([QueuedState { state, depth: 0, number: 0 }]),
        origins: vec![Origin::START],
        states: 1,
        violation: None,
    };
    let mut depth = 0;
    while let Some(next) = explorer.next() {
        depth = depth.max(next.depth);
        explorer.expand(&next);
        if let Some(violation) = explorer.violation {
            if order == Order::DepthFirst {
                let traced = search(protocol, Order::BreadthFirst, TRACED_STATES_MAX);
                let violation = traced.violation.or(Some((violation.invariant(), Trace::too_long())));
                return Outcome { violation, ..traced };
            }
            let trace = Trace::to_last(&protocol, &explorer.origins, violation);
            let violation = Some((violation.invariant(), trace));
            return Outcome { states: explorer.states, depth: next.depth + 1, is_complete: false, violation };
        }
        if explorer.states >= states_max {
            break;
        }
    }
    let is_complete = explorer.queue.is_empty();
    Outcome { states: explorer.states, depth, is_complete, violation: None }
}

impl Explorer {
    fn next(&mut self) -> Option<QueuedState> {
        match self.order {
            Order::BreadthFirst => self.queue.pop_front(),
            Order::DepthFirst => self.queue.pop_back(),
        }
    }

    /// Takes every step from this state until one violates an invariant.
    fn expand(&mut self, from: &QueuedState) {
        let protocol = self.protocol;
        let mut step = 0;
        protocol.steps(&from.state, &mut |_, next, result| {
            if self.violation.is_none() {
                self.reach(from, step, next, result);
            }
            step += 1;
        });
    }

    fn reach(&mut self, from: &QueuedState, step: u16, mut state: State, result: Result<(), Violation>) {
        let is_old_leader = matches!(result, Err(Violation::TwoHistories(_)));
        if is_old_leader && self.protocol.bounds.only_new_leaders {
            return;
        }
        state.canonicalise();
        if result.is_ok() && !self.seen.insert(state.fingerprint()) {
            return;
        }
        self.states += 1;
        if self.order == Order::BreadthFirst {
            self.origins.push(Origin { before: from.number, step });
        }
        let heals = || if self.protocol.bounds.heals { self.protocol.check_healing(&state) } else { Ok(()) };
        match result.and_then(|()| heals()) {
            Ok(()) => {
                let number = self.origins.len() as u32 - 1;
                self.queue.push_back(QueuedState { state, depth: from.depth + 1, number });
            }
            Err(violation) => self.violation = Some(violation),
        }
    }
}
