//! Two processes, at two addresses, have the same node id. Either may start and crash at any time. Two peers follow one of them
//! each, and learn of a new address late.
//!
//! A process holds the id from the moment at which it runs alone, and it and every peer know its address as the recorded one.

use super::{Invariant, Outcome, Rule, Setup, Step, search};

const NAMES: [&str; 2] = ["A", "B"];

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Process {
    is_running: bool,
    /// The recorded address, as far as it knows. The address of a process is its index.
    known: usize,
    /// Whether its probe found nobody. The other process may have started since.
    may_claim: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Peer {
    known: usize,
    follows: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    recorded: usize,
    processes: [Process; 2],
    peers: [Peer; 2],
    holder: Option<usize>,
}

impl State {
    fn stop(mut self, process: usize) -> Self {
        self.processes[process] = Process { is_running: false, may_claim: false, ..self.processes[process] };
        for followed in self.peers.iter_mut().map(|peer| &mut peer.follows).chain([&mut self.holder]) {
            *followed = followed.filter(|followed| *followed != process);
        }
        self
    }

    fn with_holder(self) -> Self {
        let at = self.recorded;
        let peers = self.peers;
        let is_alone = self.processes[at].is_running && !self.processes[1 - at].is_running;
        let is_known = self.processes[at].known == at && peers.iter().all(|peer| peer.known == at);
        Self { holder: (is_alone && is_known).then_some(at).or(self.holder), ..self }
    }

    fn breaks_if_held_by(&self, process: usize) -> Option<Invariant> {
        (self.holder == Some(process)).then_some(Invariant::KeepsId)
    }
}

pub(super) fn run(setup: Setup) -> Outcome {
    let process = Process { is_running: false, known: 0, may_claim: false };
    let peer = Peer { known: 0, follows: None };
    let start = State { recorded: 0, processes: [process; 2], peers: [peer; 2], holder: None };
    search(&[start], |state| {
        let mut steps = Vec::new();
        for index in 0..2 {
            process_steps(setup, state, index, &mut steps);
            peer_steps(state, index, &mut steps);
            for peer in 0..2 {
                messages(setup, state, index, peer, &mut steps);
            }
        }
        steps.into_iter().map(|(step, next, violation)| (step, next.with_holder(), violation)).collect()
    })
}

fn process_steps(setup: Setup, state: &State, index: usize, steps: &mut Vec<Step<State>>) {
    let name = NAMES[index];
    let own = state.processes[index];
    let changed = |own: Process| {
        let mut next = *state;
        next.processes[index] = own;
        next
    };
    let finds_other =
        setup.has(Rule::Probe) && !setup.is_partitioned && state.processes[1 - index].is_running;
    if !own.is_running {
        if own.known == index || !finds_other {
            steps.push((format!("{name} starts"), changed(Process { is_running: true, ..own }), None));
        }
        return;
    }
    steps.push((format!("{name} crashes"), state.stop(index), None));
    steps.push((
        format!("{name} learns the topology"),
        changed(Process { known: state.recorded, ..own }),
        None,
    ));
    if own.known != index && finds_other {
        steps.push((format!("{name} probes, and stops"), state.stop(index), state.breaks_if_held_by(index)));
    } else if own.known != index {
        steps.push((format!("{name} finds its id free"), changed(Process { may_claim: true, ..own }), None));
    }
}

/// A peer prefers the process at the address that it knows as the recorded one.
fn peer_steps(state: &State, index: usize, steps: &mut Vec<Step<State>>) {
    let known = state.peers[index].known;
    let mut learned = *state;
    let mut following = *state;
    learned.peers[index].known = state.recorded;
    following.peers[index].follows =
        [known, 1 - known].into_iter().find(|at| state.processes[*at].is_running);
    steps.push((format!("peer {} learns the topology", index + 1), learned, None));
    steps.push((format!("peer {} follows whoever answers", index + 1), following, None));
}

fn messages(setup: Setup, state: &State, index: usize, peer: usize, steps: &mut Vec<Step<State>>) {
    let name = NAMES[index];
    let own = state.processes[index];
    let other = 1 - index;
    let Peer { known, follows } = state.peers[peer];
    if !own.is_running {
        return;
    }
    if follows == Some(other) && known == other {
        let step = format!("peer {} tells {name} of the other process, and {name} stops", peer + 1);
        steps.push((step, state.stop(index), state.breaks_if_held_by(index)));
    }
    if follows == Some(other) && setup.has(Rule::RefuseDuplicates) {
        return;
    }
    if follows == Some(other) {
        steps.push((
            format!("peer {} accepts a vote request of {name}", peer + 1),
            *state,
            state.breaks_if_held_by(other),
        ));
    }
    if own.may_claim {
        let mut next = State { recorded: index, ..*state };
        next.processes[index] = Process { known: index, may_claim: false, ..own };
        let step = format!("peer {} commits the address of {name}", peer + 1);
        steps.push((step, next, state.breaks_if_held_by(other)));
    }
}
