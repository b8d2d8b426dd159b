//! A model of the rules by which a node knows its cluster and its id (decision 0026). It is separate from the model of a shard,
//! because these rules act before any replica does.
//!
//! The rules rely on responses, so they guarantee nothing about an unreachable process. One search for each part shows
//! that limit.

mod bootstrap;
mod duplicates;

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invariant {
    /// No second cluster is bootstrapped while a member of the first one is running.
    OneCluster,
    /// A node with an empty directory does not join the cluster of a misplaced directory.
    OwnCluster,
    /// A new cluster that does not list a node never makes that node stop.
    KeepsRunning,
    /// While a process runs as a node, no other process takes its address, has messages accepted under its id, or makes
    /// it stop.
    KeepsId,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// An empty node waits for calls before it bootstraps.
    Listen,
    /// A call from a member prevents the bootstrap.
    HeedCallers,
    /// A node that is not at its recorded address is no evidence of a cluster.
    DistrustDisplaced,
    /// A node stops only for a cluster that lists it.
    StopOnlyIfListed,
    /// A process that is not at its recorded address probes that address first.
    Probe,
    /// A node refuses messages from a second process with a peer's id.
    RefuseDuplicates,
}

#[derive(Clone, Copy)]
struct Setup {
    without: Option<Rule>,
    /// Whether the network may hide a running process from the others.
    is_partitioned: bool,
}

impl Setup {
    fn has(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

/// A description, the next state, and the invariant that the step violates.
type Step<S> = (String, S, Option<Invariant>);

struct Outcome {
    states: usize,
    violation: Option<(Invariant, Vec<String>)>,
}

/// Searches breadth first, so that a trace is a shortest one.
fn search<S: Copy + Eq + Hash>(starts: &[S], steps: impl Fn(&S) -> Vec<Step<S>>) -> Outcome {
    let mut parents: HashMap<S, Option<(S, String)>> = starts.iter().map(|start| (*start, None)).collect();
    let mut queue: VecDeque<S> = starts.iter().copied().collect();
    while let Some(state) = queue.pop_front() {
        for (step, next, violation) in steps(&state) {
            if let Some(invariant) = violation {
                let earlier =
                    std::iter::successors(parents[&state].as_ref(), |(parent, _)| parents[parent].as_ref());
                let mut trace: Vec<String> =
                    [step].into_iter().chain(earlier.map(|(_, step)| step.clone())).collect();
                trace.reverse();
                return Outcome { states: parents.len(), violation: Some((invariant, trace)) };
            }
            parents.entry(next).or_insert_with(|| {
                queue.push_back(next);
                Some((state, step))
            });
        }
    }
    Outcome { states: parents.len(), violation: None }
}

pub struct Search {
    part: (&'static str, fn(Setup) -> Outcome),
    setup: Setup,
    breaks: Option<Invariant>,
}

/// All of them are quick.
pub fn searches() -> Vec<Search> {
    let bootstrap: (_, fn(Setup) -> Outcome) = ("disks are lost or misplaced", bootstrap::run);
    let duplicates: (_, fn(Setup) -> Outcome) = ("two processes have one id", duplicates::run);
    let search = |part, without, is_partitioned, breaks| Search {
        part,
        setup: Setup { without, is_partitioned },
        breaks,
    };
    vec![
        search(bootstrap, None, false, None),
        search(bootstrap, Some(Rule::Listen), false, Some(Invariant::OneCluster)),
        search(bootstrap, Some(Rule::HeedCallers), false, Some(Invariant::OneCluster)),
        search(bootstrap, Some(Rule::DistrustDisplaced), false, Some(Invariant::OwnCluster)),
        search(bootstrap, Some(Rule::StopOnlyIfListed), false, Some(Invariant::KeepsRunning)),
        search(bootstrap, None, true, Some(Invariant::OneCluster)),
        search(duplicates, None, false, None),
        search(duplicates, Some(Rule::Probe), false, Some(Invariant::KeepsId)),
        search(duplicates, Some(Rule::RefuseDuplicates), false, Some(Invariant::KeepsId)),
        search(duplicates, None, true, Some(Invariant::KeepsId)),
    ]
}

impl Search {
    pub fn name(&self) -> String {
        let rules = self.setup.without.map_or("all rules".to_owned(), |rule| format!("without {rule:?}"));
        let network = if self.setup.is_partitioned { ", and the network is partitioned" } else { "" };
        format!("identity, {rules}, {}{network}", self.part.0)
    }

    /// Prints the result, and returns whether it was the expected one.
    pub fn run(&self) -> bool {
        let Outcome { states, violation } = (self.part.1)(self.setup);
        let (found, trace) = violation.unzip();
        let verdict = found.map_or("holds".to_owned(), |invariant| format!("violates {invariant:?}"));
        println!("{}: {verdict}; {states} states", self.name());
        for (number, step) in (1..).zip(trace.unwrap_or_default()) {
            println!("{number:4}. {step}");
        }
        if found != self.breaks {
            println!("   UNEXPECTED: the expected violation is {:?}", self.breaks);
        }
        found == self.breaks
    }
}
