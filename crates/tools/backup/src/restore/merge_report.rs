//! Describes what a merge has done to the keys that existed.

use rivermark_commands::command::{
    Behind, Cursors, Joined, MergeMode, MergeRefusal, MergeResult, Merged, RestoredGroup,
};
use rivermark_commands::value::ValueType;
use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::result::{self, json};
use rivermark_output::{human, printable, say, say_err};
use rivermark_types::GroupName;

use crate::chain::Policies;
use crate::loads::Target;
use crate::report::{SomeNames, counted, stream_name};
use crate::restore::policies::all_options;
use crate::restore::restored::has_expired;

/// How many of the merged streams are described.
const STREAMS_SHOWN_MAX: usize = 50;
/// How many of the keys that were put back before are named.
const REPEATED_NAMES_MAX: usize = 1000;

pub(super) struct MergeReport {
    /// Whether groups get the entries that the merge puts behind their cursors.
    delivers: bool,
    streams: u64,
    sum: Merged,
    changed: usize,
    details: Vec<String>,
    differing: SomeNames,
    joins: Joins,
    /// The keys that a merge of this point has put back before.
    pub repeated: SomeNames,
}

#[derive(Default)]
struct Joins {
    keys: u64,
    members: u64,
    details: Vec<String>,
    /// The keys that may have got jobs which workers have taken since the point.
    overlapping: u64,
    has_added: bool,
}

impl MergeReport {
    pub fn new(delivers: bool) -> Self {
        Self {
            delivers,
            streams: 0,
            sum: Merged::default(),
            changed: 0,
            details: Vec::new(),
            differing: SomeNames::up_to(STREAMS_SHOWN_MAX),
            joins: Joins::default(),
            repeated: SomeNames::up_to(REPEATED_NAMES_MAX),
        }
    }

    pub fn add(&mut self, target: &Target<'_>, result: &MergeResult, policies: &Policies, gaps: &mut Gaps) {
        let name = || stream_name(&target.key);
        match result {
            MergeResult::Merged(got) => self.add_merged(target, got, &Behind::new(), policies, gaps),
            MergeResult::Decided(got, groups) => self.add_merged(target, got, groups, policies, gaps),
            MergeResult::Undecided(groups) => {
                add_groups(gaps, target, groups, ", so the stream is not merged")
            }
            MergeResult::Refused(refusal) => {
                gaps.add(Gap::Keys, || format!("{}: {}", name(), explain(*refusal)))
            }
            MergeResult::Kept { is_equal: false } => self.differing.add(name),
            MergeResult::LeftOut { members } => {
                self.differing.add(name);
                gaps.add(Gap::Members, || {
                    format!("{}: up to {}", name(), counted(*members, "member", "members"))
                });
            }
            MergeResult::Joined(joined) => self.joins.add(target, *joined),
            MergeResult::JoinedBefore | MergeResult::MergedBefore { .. } if has_expired(target) => {}
            MergeResult::JoinedBefore => self.repeated.add(name),
            MergeResult::MergedBefore { left_out } => {
                self.repeated.add(name);
                add_later_entries(gaps, target, *left_out);
            }
            MergeResult::Created
            | MergeResult::Kept { is_equal: true }
            | MergeResult::PartlyJoined { .. } => {}
        }
    }

    fn add_merged(
        &mut self,
        target: &Target<'_>,
        got: &Merged,
        behind: &Behind,
        policies: &Policies,
        gaps: &mut Gaps,
    ) {
        self.streams += 1;
        self.sum.entries += got.entries;
        self.sum.delayed += got.delayed;
        self.sum.groups += got.groups;
        add_later_entries(
            gaps,
            target,
            target.listed.outline.totals.entries.saturating_sub(got.entries + got.present),
        );
        if !self.delivers {
            add_groups(gaps, target, behind, "");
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
            || !behind.is_empty()
        {
            self.details.push(format!(
                "  {}: {}{}",
                stream_name(&target.key),
                contents(got),
                policy.unwrap_or_default()
            ));
        }
        describe_groups(got, if self.delivers { behind } else { &[] }, &mut self.details);
    }

    pub fn report(&self, mode: MergeMode, gaps: &Gaps) {
        result::record(json!({
            "merged": { "streams": self.streams, "entries": self.sum.entries, "groups": self.sum.groups },
            "joined": { "keys": self.joins.keys, "members": self.joins.members },
            "kept": self.differing.count,
            "put_back_before": { "count": self.repeated.count, "names": self.repeated.names },
            "left_out": gaps.count(Gap::Members),
            "not_merged": gaps.lines(Gap::Keys),
        }));
        let streams = counted(self.streams, "stream that exists", "streams that exist");
        let verb = if mode == MergeMode::DryRun { "would merge" } else { "merged" };
        say!("{verb} {} into {streams}", contents(&self.sum));
        for line in &self.details {
            say!("{line}");
        }
        self.joins.report(mode);
        if self.repeated.count > 0 {
            say!(
                "skipped {} that a merge has already put back from this point. If a second mistake has removed any of them, add --again, \
                 and select those with --match",
                counted(self.repeated.count, "key", "keys")
            );
        }
        print_names(&self.repeated);
        if self.differing.count > 0 {
            let values = counted(self.differing.count, "live value that differs", "live values that differ");
            say!(
                "kept {values} from the backup. To get the backup's under other names, restore with --match and --into"
            );
        }
        print_names(&self.differing);
    }
}

fn print_names(keys: &SomeNames) {
    for name in keys.names.iter().chain(&keys.rest()) {
        say!("  {name}");
    }
}

fn add_later_entries(gaps: &mut Gaps, target: &Target<'_>, count: u64) {
    if count > 0 {
        let name = stream_name(&target.key);
        gaps.add(Gap::Keys, || {
            format!("{} of the entries of {name}, which belong after its first live one", human::count(count))
        });
    }
}

fn add_groups(gaps: &mut Gaps, target: &Target<'_>, groups: &Behind, consequence: &str) {
    for (group, count) in groups {
        gaps.add(Gap::Groups, || {
            format!(
                "{}: the cursor of group {} is beyond {} that it had not finished{consequence}",
                stream_name(&target.key),
                printable(group.as_bytes()),
                counted(*count, "saved entry", "saved entries")
            )
        });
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

/// `rewound` has the groups that get the entries behind their cursors.
fn describe_groups(got: &Merged, rewound: &[(GroupName, u64)], lines: &mut Vec<String>) {
    for (group, count) in rewound {
        lines.push(format!(
            "    group {} gets {} that it had not finished, and then goes on where it was",
            printable(group.as_bytes()),
            counted(*count, "saved entry", "saved entries")
        ));
    }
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
    let staying =
        got.cursors.iter().filter(|cursors| rewound.iter().all(|(group, _)| *group != cursors.group));
    for Cursors { group, live, saved, first_pending } in staying {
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
        MergeRefusal::Incomplete => {
            "another restore or a client keeps changing its temporary key `{N}merging:…`. Stop that, and merge again"
        }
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
