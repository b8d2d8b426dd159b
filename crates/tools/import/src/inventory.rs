//! The source's keys, classified by whether they are copied, and why not.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::{human, printable};

use crate::model::Key;
use crate::progress::counted;
use crate::values::contents::{Kind, QUEUE_KINDS};

/// How many keys of each type that is not copied are named.
const NAMED_MAX: usize = 100;

#[derive(Clone, Default)]
pub(crate) struct Inventory {
    /// The selected streams.
    pub streams: BTreeSet<Key>,
    /// The selected values, if they are copied.
    pub values: BTreeSet<Key>,
    pub others: OtherKeys,
    /// Databases with keys that are not selected.
    pub other_databases: BTreeSet<u32>,
    /// Streams in an RDB file whose TTL has expired.
    pub expired: Vec<Key>,
    /// With `--prune`: the lists and sorted sets that no pattern names.
    pub unselected_queues: BTreeSet<Key>,
    /// With `--prune`: whether a pattern selects nothing.
    pub has_idle_pattern: bool,
}

/// The selected keys that are not copied: for each type, their number and the first names.
#[derive(Clone, Default)]
pub(crate) struct OtherKeys(BTreeMap<String, (u64, BTreeSet<Key>)>);

impl Inventory {
    pub fn add_other(&mut self, key: Key, kind: &str) {
        let (count, named) = self.others.0.entry(kind.to_owned()).or_default();
        *count += 1;
        named.insert(key);
        if named.len() > NAMED_MAX {
            named.pop_last();
        }
    }

    /// What is not copied although nothing is missing.
    pub fn left_behind(&self) -> Vec<String> {
        let databases = self
            .other_databases
            .iter()
            .map(|database| format!("database {database}, which was not selected"));
        let expired = self.expired.first().map(|example| {
            format!(
                "{} whose TTL has expired, such as {example}",
                counted(self.expired.len() as u64, "stream")
            )
        });
        databases.chain(expired).collect()
    }
}

impl OtherKeys {
    /// Whether there are lists or sorted sets.
    pub fn may_hold_jobs(&self) -> bool {
        QUEUE_KINDS.iter().any(|kind| self.0.contains_key(kind.name()))
    }

    pub fn add_to(&self, gaps: &mut Gaps) {
        for (kind, (count, named)) in &self.0 {
            let gap = if Kind::from_name(kind.as_bytes()).is_some() { Gap::Values } else { Gap::Types };
            gaps.add_many(gap, *count, || {
                let names = Vec::from_iter(named.iter().map(Key::to_string)).join(", ");
                let rest = count.saturating_sub(named.len() as u64);
                let rest = if rest > 0 { format!(" and {} more", human::count(rest)) } else { String::new() };
                format!("{} of type {}: {names}{rest}", counted(*count, "key"), printable(kind.as_bytes()))
            });
        }
        let jobs = if self.may_hold_jobs() { "Lists and sorted sets may hold jobs. " } else { "" };
        gaps.advise(
            Gap::Values,
            format!("{jobs}To copy values, add --values. To leave them behind, add --streams-only."),
        );
        gaps.advise(
            Gap::Types,
            "To go on without them, select other keys with --exclude, or add --accept types.",
        );
    }
}
