//! What the import prints at its end, and its exit status.

use std::collections::BTreeMap;

use rivermark_types::EntryId;
use rivermark_types::limits::COMMAND_BYTES_MAX;

use crate::model::{Key, Stream};
use crate::plan::Conflict;
use crate::progress::{self, counted};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Equal = 0,
    Different = 1,
    Unfinished = 2,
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
    /// The first that was found.
    pub difference: Option<String>,
}

impl Findings {
    pub fn of(source: &Stream) -> Self {
        let groups = &source.summary.groups;
        Self {
            groups: groups.len() as u64,
            pending: groups.values().map(|group| group.pending).sum(),
            idempotent_ids: source.idempotent_ids,
            ..Self::default()
        }
    }

    fn left_behind(&self) -> impl Iterator<Item = String> {
        let limit = COMMAND_BYTES_MAX >> 20;
        let large = self
            .too_large
            .iter()
            .map(move |id| format!("entry {id}, which exceeds the limit of {limit} MiB"));
        let orphans =
            format!("{} whose data is deleted or not copied", counted(self.orphans, "pending entry"));
        let ids = counted(self.idempotent_ids, "idempotent id");
        large.chain((self.orphans > 0).then_some(orphans)).chain((self.idempotent_ids > 0).then_some(ids))
    }
}

#[derive(Default)]
pub(crate) struct Report {
    pub streams: Vec<(Key, Findings)>,
    /// What is left behind apart from pieces of streams.
    pub left_behind: Vec<String>,
    pub left_alone: BTreeMap<Key, Conflict>,
    pub only_at_target: Vec<Key>,
}

impl Report {
    pub fn differences(&self) -> Vec<String> {
        let line = |(key, found): &(Key, Findings)| Some(format!("{key}: {}", found.difference.as_ref()?));
        self.streams.iter().filter_map(line).collect()
    }

    pub fn totals(&self) -> String {
        let sum = |part: fn(&Findings) -> u64| self.streams.iter().map(|(_, found)| part(found)).sum();
        let parts = [
            counted(self.streams.len() as u64, "stream"),
            counted(sum(|found| found.entries), "entry"),
            counted(sum(|found| found.groups), "group"),
            counted(sum(|found| found.pending.saturating_sub(found.orphans)), "pending entry"),
        ];
        parts.join(", ")
    }

    pub fn print_lists(&self) {
        let pieces = self
            .streams
            .iter()
            .flat_map(|(key, found)| found.left_behind().map(move |what| format!("{key}: {what}")));
        print_list("Left behind:", self.left_behind.iter().cloned().chain(pieces));
        if let Some(example) = self.only_at_target.first() {
            let count = counted(self.only_at_target.len() as u64, "stream");
            print(&format!("Only at the target, and not touched: {count}, such as {example}"));
        }
        print_left_alone(&self.left_alone, print);
        print_list("Differences:", self.differences());
    }

    /// Prints the result of a check.
    pub fn conclude(&self) -> Verdict {
        self.print_lists();
        match self.differences().len() + self.left_alone.len() {
            0 if self.streams.is_empty() => print("No streams found. Check the source, --match and --db."),
            0 => print(&format!("Equal: {}", self.totals())),
            unequal => {
                let all = counted((self.streams.len() + self.left_alone.len()) as u64, "stream");
                print(&format!("Not equal: {unequal} of {all}"));
                return Verdict::Different;
            }
        }
        Verdict::Equal
    }
}

pub(crate) fn print_left_alone(streams: &BTreeMap<Key, Conflict>, output: fn(&str)) {
    for (key, conflict) in streams {
        let cure = if conflict.is_replaceable() { "add --replace" } else { "delete it at the target" };
        output(&format!("Left alone: {key}: {conflict}. To overwrite it, {cure}."));
    }
}

fn print_list(heading: &str, lines: impl IntoIterator<Item = String>) {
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
