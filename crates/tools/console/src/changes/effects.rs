//! What a change does, according to a dry run of its commands. No action describes its effects by itself.

use rivermark_inspect::peek::{DryRun, DryRunRequest, DryRunStep, Effect, GroupEffects};
use rivermark_inspect::{Failure, JobState, Text};
use rivermark_output::human;

use crate::context::{RequestContext, Target};
use crate::html::{Block, Grid, Heading, Line, Row, Span, Tone, counted, sentence, spans};

pub struct Effects {
    pub blocks: Vec<Block>,
    /// Whether unfinished entries may be lost, given up or reordered.
    pub is_harmful: bool,
}

pub async fn of_command(
    context: &RequestContext<'_>,
    target: &Target,
    command: &[Text],
) -> Result<Effects, Failure> {
    of(context, target, vec![DryRunStep::Command(command.to_vec())]).await
}

/// # Errors
/// The shard would refuse the change.
pub async fn of(
    context: &RequestContext<'_>,
    target: &Target,
    steps: Vec<DryRunStep>,
) -> Result<Effects, Failure> {
    match context.user.ask(DryRunRequest { target: target.policy(), steps }).await {
        Ok(run) => {
            let mut all = run.groups.iter().flat_map(|group| &group.effects);
            let is_harmful = all.any(|(effect, _)| wording(*effect, true).0.is_some());
            Ok(Effects { blocks: describe(&run, target), is_harmful })
        }
        // Changes must stay possible during an upgrade, and for entries that are damaged.
        Err(Failure::Unavailable(reason)) => Ok(Effects {
            blocks: vec![Block::Problem(sentence(&format!("the effects cannot be previewed: {reason}")))],
            is_harmful: true,
        }),
        Err(refusal) => Err(refusal),
    }
}

fn describe(run: &DryRun, target: &Target) -> Vec<Block> {
    let entries = |count| counted(count, "entry", "entries");
    let mut lines = Vec::new();
    if run.deletes_stream {
        let groups = counted(run.groups.len() as u64 + run.groups_left_out, "group", "groups");
        lines
            .push(format!("This permanently deletes the stream with {} and {groups}.", entries(run.deleted)));
    } else if run.deleted > 0 {
        let kept = run.kept.map(|kept| format!(" and keeps {}", human::count(kept)));
        lines.push(format!("This permanently deletes {}{}.", entries(run.deleted), kept.unwrap_or_default()));
    }
    if run.deletes_dead_letters {
        lines
            .push("The stream holds dead letters, and those that are deleted cannot be redriven.".to_owned());
    }
    if run.delayed > 0 {
        lines.push(format!("This schedules {}.", counted(run.delayed, "delayed entry", "delayed entries")));
    }
    if run.cancelled > 0 {
        lines.push(format!("This cancels {}.", counted(run.cancelled, "delayed entry", "delayed entries")));
    }
    if run.added > 0 {
        lines.push(format!("This adds {} to the end of the stream.", entries(run.added)));
    }
    if run.is_partial {
        lines.push("The policies go on after that, so more entries may be affected.".to_owned());
    }
    if run.groups.is_empty() {
        lines.push("No pending or undelivered entry is affected.".to_owned());
    }
    let mut blocks: Vec<_> = lines.into_iter().map(|line| Block::Text(spans![line])).collect();
    if !run.groups.is_empty() {
        let rows = run.groups.iter().flat_map(|group| {
            let link = Target { group: Some(group.group.clone()), ..target.clone() }.link();
            lines_of(group).into_iter().map(move |line| Row::new(&group.group, [spans![link.clone()], line]))
        });
        blocks.push(Block::Grid(Grid::new([Heading::text("Group"), Heading::wide("Effect")], rows)));
    }
    if run.groups_left_out > 0 {
        blocks.push(Block::Text(spans![counted(
            run.groups_left_out,
            "more group is affected.",
            "more groups are affected."
        )]));
    }
    blocks
}

fn lines_of(group: &GroupEffects) -> Vec<Line> {
    let deletion = group
        .is_deleted
        .then(|| spans!["The group is permanently deleted, with its policy and its consumers."]);
    let effects = group.effects.iter().map(|(effect, count)| {
        let (harm, one, many, rest) = wording(*effect, group.has_policy);
        let mut line = spans![format!("{} {rest}.", counted(*count, one, many))];
        if let Some(harm) = harm {
            line.0.splice(..0, [Span::Badge(harm.to_owned(), Tone::Bad), " ".into()]);
        }
        line
    });
    let mut lines: Vec<_> = deletion.into_iter().chain(effects).collect();
    // To leave them out, a preview would have to read them all.
    let counts_unread =
        |(effect, _): &(Effect, u64)| matches!(effect, Effect::Missed | Effect::Skipped | Effect::Repeated);
    if group.has_filter && group.effects.iter().any(counts_unread) {
        lines.push(spans![
            "These entries include those that the filter does not match, which are never delivered."
        ]);
    }
    lines
}

/// The harm, the beginning of the sentence for one entry and for several, and its rest.
fn wording(
    effect: Effect,
    has_policy: bool,
) -> (Option<&'static str>, &'static str, &'static str, &'static str) {
    let is = |harm, rest| (harm, "entry is", "entries are", rest);
    match effect {
        Effect::Missed => {
            (Some("Lost"), "undelivered entry is", "undelivered entries are", "never delivered")
        }
        Effect::Skipped => is(Some("Lost"), "skipped"),
        Effect::Dropped => (Some("Lost"), "pending entry is", "pending entries are", "never delivered again"),
        Effect::Emptied => {
            (Some("Lost"), "entry stays", "entries stay", "pending, but cannot be delivered again")
        }
        Effect::DeadLettered => {
            (Some("Dead-lettered"), "entry becomes a dead letter", "entries become dead letters", "now")
        }
        Effect::DeadLetteredLater => (
            Some("Dead-lettered"),
            "entry becomes a dead letter",
            "entries become dead letters",
            "unless acknowledged within the lease",
        ),
        Effect::Acknowledged => is(None, "acknowledged"),
        Effect::Becomes(JobState::Leased) => {
            is(None, "leased to the consumer, which is not notified, and must read with the id 0")
        }
        Effect::Becomes(JobState::Waiting) => is(None, "waiting for a retry, which comes after the backoff"),
        Effect::Becomes(JobState::Ready) if has_policy => is(None, "ready for the next reader"),
        Effect::Becomes(JobState::Ready) => {
            is(None, "ready, but only for consumers that claim entries, as with XAUTOCLAIM")
        }
        Effect::Becomes(JobState::Queued) => is(None, "queued behind others of the same key"),
        Effect::Becomes(JobState::Parked) => is(Some("Parked"), "parked, and not retried"),
        Effect::Repeated => is(None, "redelivered"),
        Effect::Added => is(None, "delivered under a new id"),
        Effect::AddedInOrder => {
            is(Some("Out of order"), "delivered under a new id, behind all later entries of the same key")
        }
        Effect::AddedAndFiltered => {
            (Some("Filtered"), "new entry does", "new entries do", "not match the filter")
        }
    }
}
