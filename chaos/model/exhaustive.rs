//! The breadth-first search of the small models, `identity`, `resharding` and `recovery`. It keeps whole states, so a model needs
//! nothing but its steps.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

/// A description, the next state, and the invariant that the step violates.
pub type Step<S, I> = (String, S, Option<I>);

pub struct Outcome<I> {
    states: usize,
    violation: Option<(I, Vec<String>)>,
}

/// The reachable states, in the order of their distance from a start.
struct Graph<S> {
    states: Vec<S>,
    numbers: HashMap<S, usize>,
    /// The state from which each was reached first, and the step.
    parents: Vec<Option<(usize, String)>>,
    /// The states from which each is reached without a disturbance.
    predecessors: Vec<Vec<usize>>,
}

impl<S: Copy + Eq + Hash> Graph<S> {
    fn explore<I>(
        starts: &[S],
        steps: impl Fn(&S) -> Vec<Step<S, I>>,
        disturbances: impl Fn(&S) -> Vec<Step<S, I>>,
    ) -> (Self, Outcome<I>) {
        let mut graph = Self {
            states: Vec::new(),
            numbers: HashMap::new(),
            parents: Vec::new(),
            predecessors: Vec::new(),
        };
        for start in starts {
            graph.add(*start, None);
        }
        let mut at = 0;
        while let Some(&state) = graph.states.get(at) {
            let own = steps(&state).into_iter().map(|step| (step, true));
            for ((step, next, violation), is_own) in
                own.chain(disturbances(&state).into_iter().map(|step| (step, false)))
            {
                if let Some(invariant) = violation {
                    let outcome = graph.violated(invariant, at, step);
                    return (graph, outcome);
                }
                let next = graph.add(next, Some((at, step)));
                if is_own {
                    graph.predecessors[next].push(at);
                }
            }
            at += 1;
        }
        (graph, Outcome { states: at, violation: None })
    }

    fn add(&mut self, state: S, parent: Option<(usize, String)>) -> usize {
        *self.numbers.entry(state).or_insert_with(|| {
            self.states.push(state);
            self.parents.push(parent);
            self.predecessors.push(Vec::new());
            self.states.len() - 1
        })
    }

    fn violated<I>(&self, invariant: I, at: usize, last: String) -> Outcome<I> {
        let earlier =
            std::iter::successors(self.parents[at].as_ref(), |(parent, _)| self.parents[*parent].as_ref());
        let mut trace: Vec<String> =
            [last].into_iter().chain(earlier.map(|(_, step)| step.clone())).collect();
        trace.reverse();
        Outcome { states: self.states.len(), violation: Some((invariant, trace)) }
    }

    /// The first state from which no finished one is reached without a disturbance.
    fn first_stuck(&self, is_finished: impl Fn(&S) -> bool) -> Option<usize> {
        let mut can_finish: Vec<bool> = self.states.iter().map(is_finished).collect();
        let mut pending: Vec<usize> = (0..can_finish.len()).filter(|at| can_finish[*at]).collect();
        while let Some(at) = pending.pop() {
            for &before in &self.predecessors[at] {
                if !std::mem::replace(&mut can_finish[before], true) {
                    pending.push(before);
                }
            }
        }
        can_finish.iter().position(|can_finish| !can_finish)
    }
}

/// Checks every step. A trace is a shortest one.
pub fn search<S: Copy + Eq + Hash, I>(starts: &[S], steps: impl Fn(&S) -> Vec<Step<S, I>>) -> Outcome<I> {
    Graph::explore(starts, steps, |_| Vec::new()).1
}

/// Like [`search`], and `progress` is violated by a state from which `steps` alone lead to no finished one.
/// `disturbances` are what may happen but cannot be relied on, such as a crash that happens to free a stuck node.
pub fn search_for_progress<S: Copy + Eq + Hash, I>(
    starts: &[S],
    steps: impl Fn(&S) -> Vec<Step<S, I>>,
    disturbances: impl Fn(&S) -> Vec<Step<S, I>>,
    (progress, is_finished): (I, impl Fn(&S) -> bool),
) -> Outcome<I> {
    let (graph, outcome) = Graph::explore(starts, steps, disturbances);
    match outcome.violation.is_none().then(|| graph.first_stuck(is_finished)).flatten() {
        Some(stuck) => graph.violated(progress, stuck, "from here on, it can never finish".to_owned()),
        None => outcome,
    }
}

/// A search with its expected result.
pub struct Check {
    pub name: String,
    run: Box<dyn Fn(&str) -> bool>,
}

impl Check {
    pub fn new<I: Copy + Debug + Eq + 'static>(
        name: String,
        breaks: Option<I>,
        search: impl Fn() -> Outcome<I> + 'static,
    ) -> Self {
        let run = move |name: &str| {
            let Outcome { states, violation } = search();
            let (found, trace) = violation.unzip();
            let verdict = found.map_or("holds".to_owned(), |invariant| format!("violates {invariant:?}"));
            println!("{name}: {verdict}; {states} states");
            for (number, step) in (1..).zip(trace.unwrap_or_default()) {
                println!("{number:4}. {step}");
            }
            if found != breaks {
                println!("   UNEXPECTED: the expected violation is {breaks:?}");
            }
            found == breaks
        };
        Self { name, run: Box::new(run) }
    }

    /// Prints the result, and returns whether it was the expected one.
    pub fn run(&self) -> bool {
        (self.run)(&self.name)
    }
}
