//! Four members of one cluster crash, lose their disks, or start with the directory of a cluster that has other addresses. The
//! first one, two or three of them are the initial nodes.
//!
//! The bootstrap delay is modelled by its purpose: it ends once every member that has been running all along has
//! called.

use super::{Invariant, Outcome, Rule, Setup, Step, search};

const NODES: usize = 4;
const FAULTS: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Directory {
    Empty,
    Original,
    /// Belongs to a cluster that the initial nodes have bootstrapped since. It lists only them.
    Second,
    /// Belongs to a cluster that has this node at another address.
    Misplaced,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Node {
    directory: Directory,
    is_running: bool,
    /// The members that have been running since this node started empty.
    witnesses: [bool; NODES],
    /// The members that have called it since then.
    callers: [bool; NODES],
}

impl Node {
    fn started(directory: Directory) -> Self {
        Self { directory, is_running: true, witnesses: [false; NODES], callers: [false; NODES] }
    }

    fn runs_with(self, directory: Directory) -> bool {
        self.is_running && self.directory == directory
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    nodes: [Node; NODES],
    initial: usize,
    faults: u8,
}

impl State {
    fn stop(mut self, node: usize) -> Self {
        self.nodes[node] = Node { is_running: false, ..Node::started(self.nodes[node].directory) };
        for other in &mut self.nodes {
            other.witnesses[node] = false;
        }
        self
    }

    fn start(mut self, node: usize, directory: Directory) -> Self {
        self.nodes[node] = Node::started(directory);
        if directory == Directory::Empty {
            self.nodes[node].witnesses = self.nodes.map(|other| other.runs_with(Directory::Original));
        }
        self
    }

    fn count(&self, nodes: usize, directory: Directory) -> usize {
        self.nodes[..nodes].iter().filter(|node| node.runs_with(directory)).count()
    }
}

pub(super) fn run(setup: Setup) -> Outcome {
    let starts = [1, 2, 3].map(|initial| State {
        nodes: [Node::started(Directory::Original); NODES],
        initial,
        faults: FAULTS,
    });
    search(&starts, |state| {
        let mut steps: Vec<_> = bootstrap(setup, state).into_iter().collect();
        for node in 0..NODES {
            faults(state, node, &mut steps);
            contacts(setup, state, node, &mut steps);
            steps.extend(stop_for_second_cluster(setup, state, node));
        }
        steps
    })
}

fn faults(state: &State, node: usize, steps: &mut Vec<Step<State>>) {
    let name = node + 1;
    let own = state.nodes[node];
    if !own.is_running {
        steps.push((format!("{name} starts"), state.start(node, own.directory), None));
    }
    let Some(faults) = state.faults.checked_sub(1) else { return };
    let stopped = State { faults, ..state.stop(node) };
    steps.push((format!("{name} crashes"), stopped, None));
    steps.push((format!("{name} loses its disk"), stopped.start(node, Directory::Empty), None));
    steps.push((
        format!("{name} starts with a misplaced directory"),
        stopped.start(node, Directory::Misplaced),
        None,
    ));
}

/// An empty node is called, or joins the cluster of a caller or of an initial node.
fn contacts(setup: Setup, state: &State, node: usize, steps: &mut Vec<Step<State>>) {
    let own = state.nodes[node];
    if !own.runs_with(Directory::Empty) {
        return;
    }
    for (peer, other) in state.nodes.iter().enumerate().filter(|(_, other)| other.is_running) {
        if other.directory == Directory::Original {
            let mut next = *state;
            next.nodes[node].callers[peer] = true;
            steps.push((format!("{} calls {}", peer + 1, node + 1), next, None));
        }
        let is_distrusted = other.directory == Directory::Misplaced && setup.has(Rule::DistrustDisplaced);
        if (peer < state.initial || own.callers[peer])
            && other.directory != Directory::Empty
            && !is_distrusted
        {
            let violation = (other.directory == Directory::Misplaced).then_some(Invariant::OwnCluster);
            steps.push((
                format!("{} joins the cluster of {}", node + 1, peer + 1),
                state.start(node, other.directory),
                violation,
            ));
        }
    }
}

fn bootstrap(setup: Setup, state: &State) -> Option<Step<State>> {
    let Node { witnesses, callers, .. } = state.nodes[0];
    let has_listened = setup.is_partitioned || (0..NODES).all(|peer| !witnesses[peer] || callers[peer]);
    let must_wait =
        setup.has(Rule::Listen) && !has_listened || setup.has(Rule::HeedCallers) && callers.contains(&true);
    if must_wait || state.count(state.initial, Directory::Empty) < state.initial {
        return None;
    }
    let next = (0..state.initial).fold(*state, |state, node| state.start(node, Directory::Second));
    let violation = witnesses.contains(&true).then_some(Invariant::OneCluster);
    Some((format!("the {} initial nodes bootstrap a cluster", state.initial), next, violation))
}

/// A member of the original cluster finds that most of its initial nodes belong to the second one.
fn stop_for_second_cluster(setup: Setup, state: &State, node: usize) -> Option<Step<State>> {
    let is_outvoted = state.count(state.initial, Directory::Second) * 2 > state.initial;
    let is_listed = node < state.initial;
    let stops = is_outvoted && (is_listed || !setup.has(Rule::StopOnlyIfListed));
    let violation = (!is_listed).then_some(Invariant::KeepsRunning);
    (stops && state.nodes[node].runs_with(Directory::Original))
        .then(|| (format!("{} stops because of the second cluster", node + 1), state.stop(node), violation))
}
