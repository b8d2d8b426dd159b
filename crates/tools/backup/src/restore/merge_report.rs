//! Describes what a merge has done to the keys that existed.

use rivermark_commands::command::{
    Cursors, Joined, MergeMode, MergeRefusal, MergeResult, Merged, RestoredGroup,
};
use rivermark_commands::value::ValueType;
use rivermark_output::result::{self, json};
use rivermark_output::{human, printable, say, say_err};

use crate::chain::Policies;
use crate::loads::Target;
use crate::report::{SomeNames, counted, stream_name};
use crate::restore::left_out::LeftOut;
use crate::restore::policies::all_options;

/// How many of the merged streams are described.
const STREAMS_SHOWN_MAX: usize = 50;

pub(super) struct MergeReport {
    streams: u64,
    sum: Merged,
    changed: usize,
    details: Vec<String>,
    differing: SomeNames,
    /// One line for each key that is unchanged or incomplete.
    failures: Vec<String>,
    joins: Joins,
    pub left_out: LeftOut,
}

#[derive(Default)]
struct Joins {
    keys: u64,
    members: u64,
    details: Vec<String>,
    /// How many keys a merge of this point has put back before.
    repeated: u64,
    /// The keys that may have got jobs which workers have taken since the point.
    overlapping: u64,
    has_added: bool,
}

impl Default for MergeReport {
    fn default() -> Self {
        let differing = SomeNames::up_to(STREAMS_SHOWN_MAX);
        Self {
            streams: 0,
            sum: Merged::default(),
            changed: 0,
            details: Vec::new(),
            differing,
            failures: Vec::new(),
            joins: Joins::default(),
            left_out: LeftOut::default(),
        }
    }
}

impl MergeReport {
    pub fn add(&mut self, target: &Target<'_>, result: &MergeResult, policies: &Policies) {
        let name = || stream_name(&target.key);
        match result {
            MergeResult::Merged(got) => self.add_merged(target, got, policies),
            MergeResult::Refused(refusal) => self.failures.push(format!("{}: {}", name(), explain(*refusal))),
            MergeResult::Kept { is_equal: false } => self.differing.add(name),
            MergeResult::LeftOut { members } => {
                self.differing.add(name);
                self.left_out.add(&target.listed.key, *members);
            }
            MergeResult::Joined(joined) => self.joins.add(target, *joined),
            MergeResult::JoinedBefore => self.joins.repeated += 1,
            MergeResult::Created
            | MergeResult::Kept { is_equal: true }
            | MergeResult::PartlyJoined { .. } => {}
        }
    }

    fn add_merged(&mut self, target: &Target<'_>, got: &Merged, policies: &Policies) {
        let name = stream_name(&target.key);
        self.streams += 1;
        self.sum.entries += got.entries;
        self.sum.delayed += got.delayed;
        self.sum.groups += got.groups;
        if let left @ 1.. = target.listed.outline.totals.entries.saturating_sub(got.entries + got.present) {
            let left = human::count(left);
            self.failures
                .push(format!("{left} of the entries of {name}, which belong after its first live one"));
        }
        if !got.is_change() {
            return;
        }
        self.changed += 1;
        let policy = all_options(target, policies).map(|options| {
            format!("; the stream's own policy is not merged. To get it back, give XCFGSET: {options}")
        });
        // The cursors are needed to act on them, so they are all listed.
        if self.changed <= STREAMS_SHOWN_MAX
            || policy.is_some()
            || !got.cursors.is_empty()
            || !got.restored.is_empty()
        {
            self.details.push(format!("  {name}: {}{}", contents(got), policy.unwrap_or_default()));
        }
        describe_groups(got, &mut self.details);
    }

    /// # Errors
    /// Some keys are unchanged or incomplete.
    pub fn report(&self, mode: MergeMode) -> anyhow::Result<()> {
        result::record(json!({
            "merged": { "streams": self.streams, "entries": self.sum.entries, "groups": self.sum.groups },
            "joined": { "keys": self.joins.keys, "members": self.joins.members },
            "kept": self.differing.count,
            "left_out": self.left_out.count,
            "not_merged": self.failures,
        }));
        let streams = counted(self.streams, "stream that exists", "streams that exist");
        let verb = if mode == MergeMode::DryRun { "would merge" } else { "merged" };
        say!("{verb} {} into {streams}", contents(&self.sum));
        for line in &self.details {
            say!("{line}");
        }
        self.joins.report(mode);
        if self.differing.count > 0 {
            let values = counted(self.differing.count, "live value that differs", "live values that differ");
            say!(
                "kept {values} from the backup. To get the backup's under other names, restore with --match and --into"
            );
        }
        for name in &self.differing.names {
            say!("  {name}");
        }
        for failure in &self.failures {
            say_err!("not merged: {failure}");
        }
        anyhow::ensure!(
            self.failures.is_empty(),
            "{} unchanged or incomplete. To get the backup's entries under another name, restore with --match and --into",
            counted(self.failures.len() as u64, "key is", "keys are")
        );
        Ok(())
    }
}

impl Joins {
    fn add(&mut self, target: &Target<'_>, Joined { added, is_created, may_overlap }: Joined) {
        let outline = &target.listed.outline;
        self.overlapping += u64::from(may_overlap && added > 0);
        self.has_added |= added > 0;
        let is_compared = may_overlap && outline.value_type == Some(ValueType::List);
        let present = if is_compared { outline.totals.entries.saturating_sub(added) } else { 0 };
        if is_created || added + present == 0 {
            return;
        }
        self.keys += 1;
        self.members += added;
        if self.details.len() < STREAMS_SHOWN_MAX {
            let skipped =
                (present > 0).then(|| format!("; skipped {} that the live list has", human::count(present)));
            let added = counted(added, "member", "members");
            self.details.push(format!(
                "  {}: {added}{}",
                stream_name(&target.key),
                skipped.unwrap_or_default()
            ));
        }
    }

    fn report(&self, mode: MergeMode) {
        if self.keys > 0 {
            let verb = if mode.is_dry_run() { "would join up to" } else { "joined" };
            let keys = counted(self.keys, "key that exists", "keys that exist");
            say!("{verb} {} into {keys}", counted(self.members, "member", "members"));
        }
        for line in &self.details {
            say!("{line}");
        }
        if self.repeated > 0 {
            say!(
                "skipped {} that a merge has already put back from this point",
                counted(self.repeated, "key", "keys")
            );
        }
        if self.overlapping > 0 {
            say_err!(
                "warning: old and new contents may overlap in {}, which may have had these members after the point too. A job that \
                 workers have taken or moved since the point runs again",
                counted(self.overlapping, "key", "keys")
            );
        } else if self.has_added {
            say_err!("warning: a job that workers took between the point and the flush runs again");
        }
    }
}

fn describe_groups(got: &Merged, lines: &mut Vec<String>) {
    for RestoredGroup { group, has_policy, policy_differs, cursor } in &got.restored {
        let group = printable(group.as_bytes());
        if *has_policy {
            lines.push(format!("    group {group} gets its saved policy"));
        }
        if *policy_differs {
            lines.push(format!(
                "    group {group} keeps its live policy, which differs from the saved one, and now applies to the saved jobs"));
        }
        if let Some((cursor, pending)) = cursor {
            let pending = counted(*pending, "pending entry", "pending entries");
            lines.push(format!(
                "    group {group} has read nothing, so it gets its saved cursor {cursor} and {pending}"
            ));
        }
    }
    for Cursors { group, live, saved, first_pending } in &got.cursors {
        let group = printable(group.as_bytes());
        let next = first_pending.or(saved.successor()).unwrap_or(*saved);
        lines.push(format!(
            "    group {group} stays at {live}; in the backup it was at {saved}, and had finished everything before {next}"));
    }
}

fn contents(got: &Merged) -> String {
    let delayed = (got.delayed > 0).then(|| counted(got.delayed, "delayed entry", "delayed entries"));
    let delayed = delayed.map(|delayed| format!(", {delayed}")).unwrap_or_default();
    format!(
        "{}{delayed} and {}",
        counted(got.entries, "entry", "entries"),
        counted(got.groups, "group", "groups")
    )
}

fn explain(refusal: MergeRefusal) -> &'static str {
    match refusal {
        MergeRefusal::Incomplete => "a client keeps changing or deleting its temporary key `{N}merging:…`",
        MergeRefusal::Changed => "it was trimmed or replaced meanwhile. Stop what trims it, and merge again",
        MergeRefusal::Diverged => {
            "it has other entries under the backup's ids, or ends before the backup does"
        }
        MergeRefusal::Retention => {
            "its retention would remove the entries again. Switch that off with `rivermark policy set`, and merge again"
        }
        MergeRefusal::NotCompared => "the live list may have some of its items",
        MergeRefusal::WrongType => "the live key has another type",
        MergeRefusal::Suspended => "it is being imported, or was in the backup, or has damaged entries",
    }
}
