//! What a tool that copies data has left out. Its last lines, its JSON and its exit code all come from [`Gaps::conclude`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

use crate::{human, result};

/// One cause can affect millions of keys, so each kind of gap has no more lines than this.
const LINES_MAX: usize = 100;

/// A kind of gap. `docs/reference/exit-codes.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    Values,
    Types,
    Entries,
    Keys,
    Policies,
    Functions,
    Permissions,
    Queues,
    Members,
    Groups,
    Shards,
    UnfinishedRestore,
    IncompleteCopy,
}

impl Gap {
    pub const ALL: [Self; 13] = [
        Self::Values,
        Self::Types,
        Self::Entries,
        Self::Keys,
        Self::Policies,
        Self::Functions,
        Self::Permissions,
        Self::Queues,
        Self::Members,
        Self::Groups,
        Self::Shards,
        Self::UnfinishedRestore,
        Self::IncompleteCopy,
    ];

    /// The name in JSON and after `--accept`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Values => "values",
            Self::Types => "types",
            Self::Entries => "entries",
            Self::Keys => "keys",
            Self::Policies => "policies",
            Self::Functions => "functions",
            Self::Permissions => "permissions",
            Self::Queues => "queues",
            Self::Members => "members",
            Self::Groups => "groups",
            Self::Shards => "shards",
            Self::UnfinishedRestore => "unfinished-restore",
            Self::IncompleteCopy => "incomplete-copy",
        }
    }

    /// Returns a parser for the `--accept` of a tool that takes these kinds.
    pub fn one_of(kinds: &'static [Self]) -> impl Fn(&str) -> Result<Self, String> + Clone + use<> {
        move |text| {
            let found = kinds.iter().find(|kind| kind.name().eq_ignore_ascii_case(text.trim()));
            let names = || Vec::from_iter(kinds.iter().map(|kind| kind.name())).join(", ");
            found.copied().ok_or_else(|| format!("this command can accept only {}", names()))
        }
    }

    fn describe(self, count: u64) -> String {
        let counted = |one, many| human::counted(count, one, many);
        match self {
            Self::Values => counted("value", "values"),
            Self::Types => {
                counted("key of a type that Rivermark lacks", "keys of types that Rivermark lacks")
            }
            Self::Entries => counted("entry", "entries"),
            Self::Keys => format!("all or part of {}", counted("key", "keys")),
            Self::Policies => counted("policy or its jobs", "policies or their jobs"),
            Self::Functions => counted("library of functions", "libraries of functions"),
            Self::Permissions => "what a user lacks the permission for".to_owned(),
            Self::Queues => counted("queue", "queues"),
            Self::Members => format!(
                "saved members, which may be jobs, of {}",
                counted("key that exists", "keys that exist")
            ),
            Self::Groups => {
                format!("jobs of {}", counted("group that has read on", "groups that have read on"))
            }
            Self::Shards => format!("all or part of {}", counted("shard", "shards")),
            Self::UnfinishedRestore => "what an unfinished restore had yet to restore".to_owned(),
            Self::IncompleteCopy => "whatever an incomplete copy lacks".to_owned(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Gaps {
    found: BTreeMap<Gap, Found>,
    accepted: BTreeSet<Gap>,
}

#[derive(Clone, Debug, Default)]
struct Found {
    count: u64,
    is_lower_bound: bool,
    lines: Vec<String>,
    /// How many of `count` the lines describe.
    described: u64,
    advice: Vec<String>,
}

/// Something is missing that no flag has accepted.
#[derive(Debug)]
pub struct Incomplete(String);

impl fmt::Display for Incomplete {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "left out {}", self.0)
    }
}

impl std::error::Error for Incomplete {}

impl Gaps {
    /// Such gaps are still listed, but do not fail the command.
    pub fn accept(&mut self, kinds: impl IntoIterator<Item = Gap>) {
        self.accepted.extend(kinds);
    }

    /// Adds one thing that is left out. The line names it.
    pub fn add(&mut self, kind: Gap, line: impl FnOnce() -> String) {
        self.add_many(kind, 1, line);
    }

    pub fn add_many(&mut self, kind: Gap, count: u64, line: impl FnOnce() -> String) {
        let found = self.found.entry(kind).or_default();
        found.count += count;
        if found.lines.len() < LINES_MAX {
            found.lines.push(line());
            found.described += count;
        }
    }

    /// For a tool that has stopped before it has seen all that it leaves out.
    pub fn add_at_least(&mut self, kind: Gap, count: u64, line: impl FnOnce() -> String) {
        self.add_many(kind, count, line);
        self.found.entry(kind).or_default().is_lower_bound = true;
    }

    /// Says how to close the gaps of a kind that have been added, if there are any.
    pub fn advise(&mut self, kind: Gap, advice: impl Into<String>) {
        if let Some(found) = self.found.get_mut(&kind) {
            found.advice.push(advice.into());
        }
    }

    pub fn count(&self, kind: Gap) -> u64 {
        self.found.get(&kind).map_or(0, |found| found.count)
    }

    pub fn lines(&self, kind: Gap) -> &[String] {
        self.found.get(&kind).map_or(&[], |found| &found.lines)
    }

    /// Whether nothing is left out, not even with a flag's consent.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub fn json(&self) -> Value {
        let describe = |(kind, found): (&Gap, &Found)| {
            let is_accepted = self.accepted.contains(kind);
            json!({ "kind": kind.name(), "count": found.count, "is_lower_bound": found.is_lower_bound, "is_accepted": is_accepted, "lines": found.lines })
        };
        self.found.iter().map(describe).collect()
    }

    /// Prints the gaps, and records them in the result.
    ///
    /// # Errors
    /// A gap is not accepted.
    pub fn conclude(&self, mut print: impl FnMut(&str)) -> Result<(), Incomplete> {
        result::record(json!({ "gaps": self.json() }));
        let (accepted, open): (Vec<_>, Vec<_>) =
            self.found.iter().partition(|(kind, _)| self.accepted.contains(kind));
        for (kind, found) in accepted {
            print(&format!("Left out, as a flag allows: {}", found.describe(*kind)));
            found.print_lines(&mut print);
        }
        for (kind, found) in &open {
            print(&format!("Left out: {}", found.describe(**kind)));
            found.print_lines(&mut print);
            for advice in &found.advice {
                print(advice);
            }
        }
        if open.is_empty() {
            return Ok(());
        }
        Err(Incomplete(Vec::from_iter(open.iter().map(|(kind, found)| found.describe(**kind))).join("; ")))
    }
}

impl Found {
    fn describe(&self, kind: Gap) -> String {
        let bound = if self.is_lower_bound { "at least " } else { "" };
        format!("{bound}{}", kind.describe(self.count))
    }

    fn print_lines(&self, print: &mut impl FnMut(&str)) {
        for line in &self.lines {
            print(&format!("  {line}"));
        }
        if self.count > self.described {
            print(&format!("  and {} more", human::count(self.count - self.described)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_fails_the_command_unless_exactly_that_kind_is_accepted() {
        for kind in Gap::ALL {
            let mut gaps = Gaps::default();
            gaps.accept(Gap::ALL.into_iter().filter(|other| *other != kind));
            assert!(gaps.conclude(|line| panic!("{line}")).is_ok());
            gaps.add(kind, || "orders".to_owned());
            assert!(gaps.conclude(|_| ()).is_err() && gaps.json()[0]["is_accepted"] == false);
            gaps.accept([kind]);
            assert!(gaps.conclude(|_| ()).is_ok() && gaps.json()[0]["is_accepted"] == true);
        }
    }

    #[test]
    fn a_million_keys_take_a_hundred_lines() {
        let mut gaps = Gaps::default();
        for number in 0..1_000_000 {
            gaps.add(Gap::Keys, || number.to_string());
        }
        gaps.advise(Gap::Keys, "Try again.");
        gaps.advise(Gap::Members, "Join them.");
        let mut lines = Vec::new();
        let error = gaps.conclude(|line| lines.push(line.to_owned())).expect_err("nothing is accepted");
        assert_eq!(lines[LINES_MAX..], ["  99", "  and 999,900 more", "Try again."]);
        assert_eq!(error.to_string(), "left out all or part of 1,000,000 keys");
    }
}
