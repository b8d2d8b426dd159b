//! The final report of the import, and its exit status.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rivermark_output::gaps::{Gap, Gaps, Incomplete};
use rivermark_output::human;
use rivermark_output::result::{self, json};
use rivermark_types::EntryId;
use rivermark_types::limits::COMMAND_BYTES_MAX;

use crate::arguments::{Depth, ImportArguments};
use crate::inventory::{Inventory, OtherKeys};
use crate::model::{Key, Name, Stream};
use crate::plan::Conflict;
use crate::progress::{self, counted};
use crate::values::findings::ValueFindings;

pub(crate) const STRANDED: &str =
    "it is on a node that does not own its slot, so it cannot be read. Run `redis-cli --cluster fix`";
/// One cause can affect millions of values, so each list names no more than this.
const VALUES_NAMED: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Equal = 0,
    Different = 1,
    Unfinished = 2,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Different => "different",
            Self::Unfinished => "unfinished",
        }
    }
}

/// What a check or a dry run found out about a stream.
#[derive(Default)]
pub(crate) struct Findings {
    pub entries: u64,
    pub groups: u64,
    /// Including the orphans.
    pub pending: u64,
    pub orphans: u64,
    pub too_large: Vec<EntryId>,
    pub idempotent_ids: u64,
    /// A greatest deleted id that the target could not take.
    pub max_deleted: Option<EntryId>,
    pub policies: u64,
    pub delayed: u64,
    /// Retries whose times the source does not show.
    pub waits: u64,
    /// What the target cannot take of a queue, and why.
    pub omission: Option<String>,
    /// The dead-letter streams of its groups that `--match` or `--exclude` leave out.
    pub unselected: BTreeSet<Name>,
    /// Whether the stream or a group has a policy only at the target.
    pub has_own_policy: bool,
    /// The first difference found.
    pub difference: Option<String>,
    /// Whether that difference is in an entry. Only copying the stream again can correct it.
    pub has_differing_entries: bool,
}

impl Findings {
    pub fn of(source: &Stream) -> Self {
        let groups = &source.summary.groups;
        Self {
            groups: groups.len() as u64,
            pending: groups.values().map(|group| group.pending).sum(),
            idempotent_ids: source.idempotent_ids,
            policies: source.summary.policies.by_owner.len() as u64,
            delayed: source.summary.policies.delayed,
            ..Self::default()
        }
    }

    /// What is not copied although nothing is missing.
    fn left_behind(&self) -> impl Iterator<Item = String> {
        let max_deleted =
            self.max_deleted.map(|id| format!("max-deleted-entry-id {id}, which exceeds the last id"));
        let unselected =
            self.unselected.iter().map(|name| format!("any dead letters in {name}, which is not selected"));
        max_deleted.into_iter().chain(unselected)
    }
}

#[derive(Default)]
pub(crate) struct Report {
    pub depth: Depth,
    pub streams: BTreeMap<Key, Findings>,
    /// Streams that could not be copied or read, and why.
    pub failed: BTreeMap<Key, String>,
    /// What is not copied although nothing is missing. Omissions within a stream are in its findings.
    pub left_behind: Vec<String>,
    pub others: OtherKeys,
    /// What a user may not read or write, and the permission that it lacks.
    pub forbidden: Vec<String>,
    /// As in [`Inventory`].
    pub unselected_queues: BTreeSet<Key>,
    pub has_idle_pattern: bool,
    /// Whether clients pushed to lists at the source during the check, which may be lists that are not selected.
    pub has_pushes: bool,
    pub left_alone: BTreeMap<Key, Conflict>,
    pub only_at_target: Vec<Key>,
    /// The commands that would give the target the source's default policies.
    pub missing_defaults: Vec<String>,
    pub unequal_libraries: Vec<String>,
    pub values: ValueFindings,
}

impl Report {
    /// With what the inventory does not copy.
    pub fn of(inventory: &Inventory, depth: Depth) -> Self {
        Self {
            depth,
            left_behind: inventory.left_behind(),
            others: inventory.others.clone(),
            unselected_queues: inventory.unselected_queues.clone(),
            has_idle_pattern: inventory.has_idle_pattern,
            ..Self::default()
        }
    }

    /// Whether the two sides may have different jobs, whatever the verdict is.
    pub fn may_have_different_jobs(&self) -> bool {
        self.others.may_hold_jobs()
            || !self.values.queues_only_at_target.is_empty()
            || (self.has_idle_pattern && !self.unselected_queues.is_empty())
            || self.has_pushes
    }

    /// Follows the verdict, where a reader stops.
    pub fn warn_of_queues(&self) {
        if !self.unselected_queues.is_empty() {
            let warning =
                if self.has_idle_pattern { "WARNING: a --match selects no key, and these" } else { "These" };
            print(&format!(
                "{warning} lists and sorted sets are not selected: {}. If they hold jobs of the programs that you move, add a --match \
                 for them before you start those at the target.",
                abbreviate(&self.unselected_queues)
            ));
        }
        if self.has_pushes {
            print(
                "WARNING: clients still push to lists at the source. Make sure that these are not the programs that you move, before \
                 you start those at the target.",
            );
        }
        if !self.values.queues_only_at_target.is_empty() && self.values.prune_refusal.is_none() {
            print(&format!(
                "WARNING: these lists and sorted sets exist only at the target: {}. If they hold jobs that are finished by now, those \
                 would run again: run the import with --prune before you start any program at the target.",
                abbreviate(&self.values.queues_only_at_target)
            ));
        }
    }

    pub fn mentions(&self, key: &Key) -> bool {
        self.streams.contains_key(key) || self.failed.contains_key(key) || self.left_alone.contains_key(key)
    }

    pub fn differing(&self) -> BTreeSet<Key> {
        self.streams
            .iter()
            .filter(|(_, found)| found.difference.is_some())
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Everything that the target lacks of what is selected.
    pub fn gaps(&self, arguments: &ImportArguments) -> Gaps {
        let mut gaps = arguments.gaps();
        self.others.add_to(&mut gaps);
        for (key, found) in &self.streams {
            for id in &found.too_large {
                gaps.add(Gap::Entries, || {
                    format!("{key}: entry {id}, which exceeds the limit of {} MiB", COMMAND_BYTES_MAX >> 20)
                });
            }
            if let Some(omission) = &found.omission {
                gaps.add(Gap::Policies, || format!("{key}: {omission}"));
            }
        }
        for command in &self.missing_defaults {
            gaps.add(Gap::Policies, || format!("a default policy: {command}"));
        }
        for (kind, lines) in [(Gap::Functions, &self.unequal_libraries), (Gap::Permissions, &self.forbidden)]
        {
            for line in lines {
                gaps.add(kind, || line.clone());
            }
        }
        for (key, conflict) in self.left_alone.iter().chain(&self.values.left_alone) {
            gaps.add(Gap::Keys, || left_alone_line(key, conflict));
        }
        for (key, reason) in self.failed.iter().chain(&self.values.failed) {
            gaps.add(Gap::Keys, || format!("Failed: {key}: {reason}"));
        }
        for line in self.differences() {
            gaps.add(Gap::Keys, || line);
        }
        for (key, what) in &self.values.differences {
            gaps.add(Gap::Keys, || format!("{key}: {what}"));
        }
        if let Some(refusal) = &self.values.prune_refusal {
            gaps.add_many(Gap::Keys, self.values.only_at_target.len() as u64, || refusal.clone());
        }
        if self.streams.values().any(|found| found.has_differing_entries) {
            gaps.advise(Gap::Keys, "To recopy streams whose entries differ, run the import with --replace.");
        }
        for kind in [Gap::Entries, Gap::Permissions] {
            gaps.advise(kind, format!("To go on without that, add --accept {}.", kind.name()));
        }
        gaps
    }

    fn differences(&self) -> impl Iterator<Item = String> {
        self.streams.iter().filter_map(|(key, found)| Some(format!("{key}: {}", found.difference.as_ref()?)))
    }

    pub fn totals(&self) -> String {
        let sum = |part: fn(&Findings) -> u64| self.streams.values().map(part).sum();
        let mut parts = vec![
            counted(self.streams.len() as u64, "stream"),
            counted(sum(|found| found.entries), "entry"),
            counted(sum(|found| found.groups), "group"),
            counted(sum(|found| found.pending.saturating_sub(found.orphans)), "pending entry"),
        ];
        let copied = || self.streams.values().filter(|found| found.omission.is_none());
        let optional = [
            (copied().map(|found| found.policies).sum(), "policy"),
            (copied().map(|found| found.delayed).sum::<u64>(), "delayed entry"),
            (self.values.count, "value"),
        ];
        parts.extend(
            optional.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| counted(count, what)),
        );
        parts.join(", ")
    }

    /// One line for an omission that many streams may have. It names the stream that has the most.
    fn summarize(&self, part: fn(&Findings) -> u64, describe: fn(u64) -> String) -> Option<String> {
        let affected = || self.streams.iter().filter(|(_, found)| part(found) > 0);
        let (key, _) = affected().min_by_key(|(_, found)| Reverse(part(found)))?;
        let what = describe(affected().map(|(_, found)| part(found)).sum());
        Some(match affected().count() as u64 {
            1 => format!("{key}: {what}"),
            streams => format!("{what}, in {}, such as {key}", counted(streams, "stream")),
        })
    }

    /// Prints all but the gaps.
    pub fn print_lists(&self, gaps: &Gaps) {
        let orphans = self.summarize(
            |found| found.orphans,
            |count| format!("{} whose data is deleted or not copied", counted(count, "pending entry")),
        );
        let ids = self.summarize(|found| found.idempotent_ids, |count| counted(count, "idempotent id"));
        let waits = self.summarize(
            |found| found.waits,
            |count| format!("the remaining backoff of {}", counted(count, "job")),
        );
        let omissions = self
            .streams
            .iter()
            .flat_map(|(key, found)| found.left_behind().map(move |what| format!("{key}: {what}")));
        let left_behind = Vec::from_iter(
            self.left_behind.iter().cloned().chain(omissions).chain(orphans).chain(ids).chain(waits),
        );
        let of_gaps =
            Gap::ALL.into_iter().filter(|kind| *kind != Gap::Keys).flat_map(|kind| gaps.lines(kind));
        self.record(&Vec::from_iter(of_gaps.chain(&left_behind).cloned()));
        print_list("Left behind:", left_behind);
        if let Some(example) = self.only_at_target.first() {
            let count = counted(self.only_at_target.len() as u64, "stream");
            print(&format!("Only at the target, and not touched: {count}, such as {example}"));
        }
        if let Some(example) = self.values.only_at_target.first() {
            let count = counted(self.values.only_at_target.len() as u64, "value");
            print(&format!("Only at the target, and not touched: {count}, such as {example}"));
        }
        if self.values.pruned > 0 {
            print(&format!("Deleted {} that only the target had.", counted(self.values.pruned, "value")));
        }
        let with_own: BTreeSet<_> = self
            .streams
            .iter()
            .filter(|(_, found)| found.has_own_policy)
            .map(|(key, _)| key.clone())
            .collect();
        if !with_own.is_empty() {
            print(&format!(
                "Policies that only the target has, such as its defaults, apply to {}",
                abbreviate(&with_own)
            ));
            print("Their retention, if any, now removes imported entries too. See `rivermark policy show`.");
        }
    }

    fn record(&self, left_behind: &[String]) {
        let sum = |part: fn(&Findings) -> u64| self.streams.values().map(part).sum::<u64>();
        result::record(json!({
            "totals": {
                "values": self.values.count,
                "streams": self.streams.len(),
                "entries": sum(|found| found.entries),
                "groups": sum(|found| found.groups),
                "pending": sum(|found| found.pending.saturating_sub(found.orphans)),
            },
            "different": self.differences().count() + self.values.differences.len(),
            "failed": self.failed.len() + self.values.failed.len(),
            "left_alone": self.left_alone.len() + self.values.left_alone.len(),
            "pruned": self.values.pruned,
            "left_behind": left_behind,
            "may_have_different_jobs": self.may_have_different_jobs() || self.values.unequal() > 0,
        }));
    }

    /// Prints the result of a check.
    pub fn conclude(&self, arguments: &ImportArguments) -> Verdict {
        let gaps = self.gaps(arguments);
        self.print_lists(&gaps);
        let verdict = self.print_verdict(gaps.conclude(print));
        self.warn_of_queues();
        verdict
    }

    fn print_verdict(&self, concluded: Result<(), Incomplete>) -> Verdict {
        let skipped = self.left_alone.len() + self.failed.len();
        let all = self.streams.len() + skipped;
        let values = self.values.count + self.values.unequal();
        let Err(incomplete) = concluded else {
            if all == 0 && values == 0 && self.values.pruned == 0 {
                print("No streams found. Check the address of the source, --db and --exclude.");
                return Verdict::Unfinished;
            }
            let caveat = match self.depth {
                Depth::Sample if values > 0 => " (only a sample was compared with the target)",
                Depth::Sample => " (only a sample of the entries was compared)",
                Depth::Full => "",
            };
            print(&format!("Equal: {}{caveat}", self.totals()));
            return Verdict::Equal;
        };
        match (self.differences().count() + skipped, self.values.unequal()) {
            _ if let Some(refusal) = &self.values.prune_refusal => print(&format!("Not equal: {refusal}")),
            (0, 0) => print(&format!("Not equal: copied {}, but {incomplete}", self.totals())),
            (unequal, unequal_values) => {
                let of_values = (values > 0)
                    .then(|| format!(", {} of {}", human::count(unequal_values), counted(values, "value")));
                print(&format!(
                    "Not equal: {unequal} of {}{}",
                    counted(all as u64, "stream"),
                    of_values.unwrap_or_default()
                ));
            }
        }
        Verdict::Different
    }
}

fn unnamed(values: usize) -> Option<String> {
    (values > VALUES_NAMED).then(|| counted((values - VALUES_NAMED) as u64, "more value"))
}

pub(crate) fn print_values_left_alone(values: &BTreeMap<Key, Conflict>, output: fn(&str)) {
    print_left_alone(values.iter().take(VALUES_NAMED), output);
    if let Some(rest) = &unnamed(values.len()) {
        output(&format!("Left alone: {rest}."));
    }
}

pub(crate) fn print_left_alone<'a>(
    keys: impl IntoIterator<Item = (&'a Key, &'a Conflict)>,
    output: fn(&str),
) {
    for (key, conflict) in keys {
        output(&left_alone_line(key, conflict));
    }
}

fn left_alone_line(key: &Key, conflict: &Conflict) -> String {
    let advice = if conflict.is_replaceable() { "add --replace" } else { "delete it at the target" };
    format!("Left alone: {key}: {conflict}. To overwrite it, {advice}.")
}

pub(crate) fn abbreviate(keys: &BTreeSet<Key>) -> String {
    const NAMED: usize = 5;
    let names = keys.iter().take(NAMED).map(Key::to_string).collect::<Vec<_>>().join(", ");
    if keys.len() > NAMED { format!("{names} and {} more", keys.len() - NAMED) } else { names }
}

pub(crate) fn print_list(heading: &str, lines: impl IntoIterator<Item = String>) {
    for (index, line) in lines.into_iter().enumerate() {
        if index == 0 {
            print(heading);
        }
        print(&format!("  {line}"));
    }
}

/// Prints a line of the report.
pub(crate) fn print(line: &str) {
    progress::erase();
    rivermark_output::say!("{line}");
}
