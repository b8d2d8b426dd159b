//! A model of the rules by which a node knows its cluster and its id (decision 0026). It is separate from the model of a shard,
//! because these rules act before any replica does.
//!
//! The rules rely on responses, so they guarantee nothing about an unreachable process. One search for each part shows
//! that limit.

mod bootstrap;
mod duplicates;

use crate::exhaustive::{self, Check, search};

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

type Step<S> = exhaustive::Step<S, Invariant>;
type Outcome = exhaustive::Outcome<Invariant>;
type Part = (&'static str, fn(Setup) -> Outcome);

/// All of them are quick.
pub fn searches() -> Vec<Check> {
    let bootstrap: Part = ("disks are lost or misplaced", bootstrap::run);
    let duplicates: Part = ("two processes have one id", duplicates::run);
    let search = |(part, run): Part, without: Option<Rule>, is_partitioned, breaks| {
        let rules = without.map_or("all rules".to_owned(), |rule| format!("without {rule:?}"));
        let network = if is_partitioned { ", and the network is partitioned" } else { "" };
        let name = format!("identity, {rules}, {part}{network}");
        Check::new(name, breaks, move || run(Setup { without, is_partitioned }))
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
