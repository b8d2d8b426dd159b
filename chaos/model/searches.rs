//! The searches, and what each is expected to show.

use std::fmt;

use crate::bounds::Bounds;
use crate::invariants::Invariant::{self, Heals, NothingLost, OneHistory, Survives};
use crate::rules::{Rule, Rules};

/// When to run a search.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Length {
    /// With every change to the repository. All of them together take seconds.
    Quick,
    /// With every change to the model. All of them together take minutes.
    Usual,
    /// Before a new rule is relied on. All of them together take half an hour and a gigabyte of memory.
    Long,
}
use Length::{Long, Quick, Usual};

#[derive(Clone, Copy)]
pub struct Search {
    pub what: &'static str,
    pub length: Length,
    pub rules: Rules,
    pub bounds: Bounds,
    /// The invariant that is expected to be violated; `None` if all hold.
    pub breaks: Option<Invariant>,
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} nodes, {}", self.rules, self.bounds.nodes, self.what)
    }
}

const fn without_rules(what: &'static str, breaks: Invariant, bounds: Bounds) -> Search {
    Search { what, length: Quick, rules: Rules::None, bounds, breaks: Some(breaks) }
}

/// Shows what a rule is for. With the rule, everything must hold within the same bounds; `chosen` adds that
/// search.
const fn without(rule: Rule, what: &'static str, breaks: Invariant, bounds: Bounds) -> Search {
    Search { what, length: Quick, rules: Rules::AllBut(rule), bounds, breaks: Some(breaks) }
}

const fn holds(length: Length, what: &'static str, bounds: Bounds) -> Search {
    Search { what, length, rules: Rules::All, bounds, breaks: None }
}

const SEARCHES: &[Search] = &[
    Search { breaks: None, ..without_rules("no faults", NothingLost, Bounds::of(3, 4)) },
    without_rules("a disk is lost", NothingLost, Bounds::of(3, 3).lost(1)),
    without_rules("one is damaged, and the leader dies", Heals, Bounds::of(3, 5).damaged(1).heals()),
    without_rules("two are damaged", NothingLost, Bounds::of(5, 6).damaged(2).ballots(2).only_new_leaders()),
    without_rules("one is damaged", OneHistory, Bounds::of(5, 6).damaged(1).ballots(2)),
    without_rules("a directory is restored", NothingLost, Bounds::of(3, 4).restored(1)),
    without_rules("a directory of another cluster", NothingLost, Bounds::of(3, 3).swapped(1)),
    Search {
        rules: Rules::Only(Rule::FinishChanges),
        ..without_rules("the shard moves", Survives, Bounds::of(4, 6).moved(1).survives())
    },
    without(Rule::FreshIds, "a disk is lost", NothingLost, Bounds::of(3, 3).lost(1)),
    without(Rule::FreshIds, "the shard moves twice", NothingLost, Bounds::of(4, 6).moved(2).ballots(2)),
    without(Rule::Addresses, "a disk is lost", NothingLost, Bounds::of(3, 3).lost(1)),
    without(Rule::NumberFirst, "one is damaged", NothingLost, Bounds::of(3, 6).damaged(1)),
    without(Rule::AskFirst, "two are damaged", Heals, Bounds::of(3, 6).damaged(2).heals()),
    without(Rule::SpareMajority, "two are damaged", Heals, Bounds::of(3, 6).damaged(2).heals()),
    without(Rule::FinishChanges, "a lost disk is replaced", Heals, Bounds::of(3, 6).lost(1).heals()),
    without(Rule::LearnersCampaign, "the shard moves", Survives, Bounds::of(4, 6).moved(1).survives()),
    without(Rule::WatermarksToVoters, "a directory is restored", NothingLost, Bounds::of(3, 4).restored(1)),
    without(
        Rule::WatermarksToCandidates,
        "a directory is restored",
        NothingLost,
        Bounds::of(3, 4).restored(1),
    ),
    without(Rule::KnowCluster, "a directory of another cluster", NothingLost, Bounds::of(3, 3).swapped(1)),
    without(Rule::BootstrapAllEmpty, "two disks are lost", NothingLost, Bounds::of(3, 3).lost(2).bootstrap()),
    // The limit of the rules: a rollback that no watermark covers cannot be detected.
    Search {
        breaks: Some(NothingLost),
        ..holds(Quick, "an undetectable restore", Bounds::of(3, 3).restored(1).undetectable_restores())
    },
    holds(Quick, "all directories are restored", Bounds::of(3, 3).restored(3).ballots(2)),
    holds(Quick, "a directory of another cluster, and a lost disk", Bounds::of(3, 5).swapped(1).lost(1)),
    holds(Quick, "two disks are lost, with bootstrap", Bounds::of(3, 5).lost(2).bootstrap()),
    holds(Usual, "three disks are lost", Bounds::of(3, 8).lost(3)),
    holds(Usual, "two are damaged, a disk is lost", Bounds::of(3, 8).damaged(2).lost(1)),
    holds(Usual, "everything heals", Bounds::of(3, 8).damaged(3).lost(2).survives()),
    holds(Usual, "the shard moves, a disk is lost", Bounds::of(4, 5).moved(1).lost(1)),
    holds(Usual, "everything heals", Bounds::of(4, 7).moved(1).lost(1).survives()),
    holds(Usual, "two disks are lost", Bounds::of(5, 8).lost(2).ballots(2)),
    holds(Usual, "everything heals", Bounds::of(5, 6).lost(2).survives()),
    holds(Long, "four elections", Bounds::of(3, 6).lost(2).damaged(1).ballots(4)),
    holds(Long, "a directory is restored, a disk is lost", Bounds::of(3, 5).restored(1).lost(1).survives()),
    holds(Long, "the shard moves, one is damaged", Bounds::of(4, 7).moved(1).damaged(1).survives()),
    holds(Long, "three elections", Bounds::of(5, 4).lost(2)),
    holds(Long, "three disks are lost", Bounds::of(5, 6).lost(3).ballots(2)),
    holds(Long, "one is damaged, a disk is lost", Bounds::of(5, 6).damaged(1).lost(1).survives()),
    holds(Long, "two are damaged", Bounds::of(5, 8).damaged(2).ballots(2)),
];

/// The wanted searches. Each one that lacks a rule is followed by one that has it.
pub fn chosen(is_wanted: impl Fn(&Search) -> bool) -> Vec<Search> {
    let mut chosen: Vec<Search> = Vec::new();
    for search in SEARCHES.iter().filter(|search| is_wanted(search)) {
        chosen.push(*search);
        let with_it = Search { rules: Rules::All, breaks: None, ..*search };
        let is_there = |other: &Search| other.rules == Rules::All && other.bounds == search.bounds;
        if matches!(search.rules, Rules::AllBut(_)) && !chosen.iter().any(is_there) {
            chosen.push(with_it);
        }
    }
    chosen
}

/// A rule whose absence breaks nothing is not needed, so this compiles only if some search shows what each
/// rule is for.
const _: () = {
    let mut at = 0;
    while at < Rule::ALL.len() {
        assert!(has_search(Rule::ALL[at]), "add a search `without` the new rule");
        at += 1;
    }
};

const fn has_search(rule: Rule) -> bool {
    let mut at = 0;
    while at < SEARCHES.len() {
        if matches!(SEARCHES[at].rules, Rules::AllBut(missing) if missing as u8 == rule as u8) {
            return true;
        }
        at += 1;
    }
    false
}
