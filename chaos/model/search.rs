//! Visits all states that can be reached.

use std::collections::VecDeque;

use crate::fingerprints::Seen;
use crate::invariants::{Broken, Promise};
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
    pub broken: Option<(Promise, Trace)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Finds the shortest trace.
    NearestFirst,
    /// Needs the least memory, but keeps no traces.
    FurthestFirst,
}

struct Waiting {
    state: State,
    depth: usize,
    /// Its index among the origins.
    number: u32,
}

struct Explorer {
    protocol: Protocol,
    order: Order,
    seen: Seen,
    waiting: VecDeque<Waiting>,
    /// How each state was first reached.
    origins: Vec<Origin>,
    states: usize,
    broken: Option<Broken>,
}

/// The shortest trace is looked for among this many states, each of which takes a kilobyte while it waits.
const TRACED_STATES_MAX: usize = 2_000_000;

/// Searches until a promise is broken, all states have been visited, or `states_max` is reached.
pub fn search(protocol: Protocol, order: Order, states_max: usize) -> Outcome {
    let mut state = State::start(&protocol.bounds);
    state.canonicalise();
    let mut explorer = Explorer {
        protocol,
        order,
        seen: Seen::new(),
        waiting: VecDeque::from([Waiting { state, depth: 0, number: 0 }]),
        origins: vec![Origin::START],
        states: 1,
        broken: None,
    };
    let mut depth = 0;
    while let Some(next) = explorer.next() {
        depth = depth.max(next.depth);
        explorer.expand(&next);
        if let Some(broken) = explorer.broken {
            if order == Order::FurthestFirst {
                let traced = search(protocol, Order::NearestFirst, TRACED_STATES_MAX);
                let broken = traced.broken.or(Some((broken.promise(), Trace::too_long())));
                return Outcome { broken, ..traced };
            }
            let trace = Trace::to_last(&protocol, &explorer.origins, broken);
            let broken = Some((broken.promise(), trace));
            return Outcome { states: explorer.states, depth: next.depth + 1, is_complete: false, broken };
        }
        if explorer.states >= states_max {
            break;
        }
    }
    let is_complete = explorer.waiting.is_empty();
    Outcome { states: explorer.states, depth, is_complete, broken: None }
}

impl Explorer {
    fn next(&mut self) -> Option<Waiting> {
        match self.order {
            Order::NearestFirst => self.waiting.pop_front(),
            Order::FurthestFirst => self.waiting.pop_back(),
        }
    }

    /// Takes every step from this state until one breaks a promise.
    fn expand(&mut self, from: &Waiting) {
        let protocol = self.protocol;
        let mut step = 0;
        protocol.steps(&from.state, &mut |_, next, result| {
            if self.broken.is_none() {
                self.reach(from, step, next, result);
            }
            step += 1;
        });
    }

    fn reach(&mut self, from: &Waiting, step: u16, mut state: State, result: Result<(), Broken>) {
        let is_old_leader = matches!(result, Err(Broken::TwoHistories(_)));
        if is_old_leader && self.protocol.bounds.only_new_leaders {
            return;
        }
        state.canonicalise();
        if result.is_ok() && !self.seen.insert(state.fingerprint()) {
            return;
        }
        self.states += 1;
        if self.order == Order::NearestFirst {
            self.origins.push(Origin { before: from.number, step });
        }
        let heals = || if self.protocol.bounds.heals { self.protocol.check_healing(&state) } else { Ok(()) };
        match result.and_then(|()| heals()) {
            Ok(()) => {
                let number = self.origins.len() as u32 - 1;
                self.waiting.push_back(Waiting { state, depth: from.depth + 1, number });
            }
            Err(broken) => self.broken = Some(broken),
        }
    }
}
