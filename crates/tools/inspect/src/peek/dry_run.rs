//! Previews a change: applies its commands to a copy of the stream, and compares the two.

use std::collections::BTreeMap;

use rivermark_commands::command::{GroupRef, QueueCommand};
use rivermark_commands::policy::JobState;
use rivermark_commands::query::Direction;
use rivermark_commands::{Command, Rejection, dead_letter};
use rivermark_stream::inspect::{EntryView, GroupView, PendingView, StreamView};
use rivermark_stream::preview;
use rivermark_types::{EntryId, GroupName};
use serde::{Deserialize, Serialize};

use super::Peek;
use crate::entry::Entry;
use crate::permissions::{Failure, Visibility};
use crate::policy::PolicyTarget;
use crate::text::{Id, Text};

const GROUPS_MAX: usize = 50;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DryRunRequest {
    pub target: PolicyTarget,
    pub steps: Vec<DryRunStep>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum DryRunStep {
    Command(Vec<Text>),
    /// An XADD with the fields of one of the group's pending entries, which may be too large for a request.
    AddCopy(Id),
    /// A job arrives from the dead-letter stream.
    Redrive(Box<Entry>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRun {
    pub deletes_stream: bool,
    pub added: u64,
    pub deleted: u64,
    /// `None` if the user may not see the stream's length.
    pub kept: Option<u64>,
    pub cancelled: u64,
    pub delayed: u64,
    /// Whether entries are deleted from a stream that ends with a dead letter.
    pub deletes_dead_letters: bool,
    /// The affected groups that the user may see, the most affected first.
    pub groups: Vec<GroupEffects>,
    pub groups_left_out: u64,
    /// Whether the stream's policies had more to do than a dry run does.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEffects {
    pub group: Text,
    pub is_deleted: bool,
    pub has_policy: bool,
    pub has_filter: bool,
    /// Each with the number of entries.
    pub effects: Vec<(Effect, u64)>,
}

/// What happens to an entry in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    /// The entry is unread, and will never be delivered.
    Missed,
    Skipped,
    /// The entry ceases to be pending, unfinished.
    Dropped,
    /// The entry is deleted, but stays pending.
    Emptied,
    DeadLettered,
    /// The entry becomes a dead letter unless its consumer acknowledges it.
    DeadLetteredLater,
    Acknowledged,
    Becomes(JobState),
    Repeated,
    Added,
    /// The entry is added behind the other entries of its key.
    AddedInOrder,
    AddedAndFiltered,
}

pub type Parse<'a> = &'a dyn Fn(&[Text]) -> Result<Command, Failure>;

impl Peek<'_> {
    /// The machine must be an excerpt with the stream.
    pub fn dry_run(
        &self,
        DryRunRequest { target, steps }: &DryRunRequest,
        parse: Parse<'_>,
    ) -> Result<Result<DryRun, Rejection>, Failure> {
        let may = |visibility| (self.may)(visibility, target.db, &target.stream.0);
        let visibility =
            [Visibility::Pending, Visibility::Policy, Visibility::Entries].into_iter().find(|it| may(*it));
        self.read((&target.stream, target.db), visibility.unwrap_or(Visibility::Groups), |view| {
            let unreadable = || Failure::Unavailable(format!("cannot read `{}` now", target.stream));
            let group = GroupName::new(target.group.clone().unwrap_or_default().0);
            let commands =
                steps.iter().map(|step| command(step, view, &group, parse)).collect::<Result<Vec<_>, _>>()?;
            // Timers that are due anyway are no effect of the change.
            let before = preview::after(self.machine, &[], self.now, self.blobs)
                .ok()
                .and_then(Result::ok)
                .ok_or_else(unreadable)?;
            let after =
                match preview::after(&before, &commands, self.now, self.blobs).map_err(|_| unreadable())? {
                    Ok(after) => after,
                    Err(rejection) => return Ok(Err(rejection)),
                };
            let [old, new] = [&before, &after].map(|machine| machine.view_of(view.key, self.now, self.blobs));
            let mut run = compare(old.ok_or_else(unreadable)?, new);
            run.is_partial = after.next_deadline().is_some_and(|deadline| deadline <= self.now);
            if !may(Visibility::Stream) && !may(Visibility::Entries) {
                run.kept = None;
            }
            run.groups.retain(|it| may(Visibility::Groups) || target.group.as_ref() == Some(&it.group));
            run.groups_left_out = run.groups.len().saturating_sub(GROUPS_MAX) as u64;
            run.groups.truncate(GROUPS_MAX);
            Ok(Ok(run))
        })
    }
}

fn command(
    step: &DryRunStep,
    view: StreamView<'_>,
    group: &GroupName,
    parse: Parse<'_>,
) -> Result<Command, Failure> {
    match step {
        DryRunStep::Command(words) => parse(words),
        DryRunStep::AddCopy(id) => {
            let entry =
                view.group(group).and_then(|group| group.kept_entry(id.0)).or_else(|| view.entry(id.0));
            let entry =
                entry.ok_or_else(|| Failure::Unavailable(format!("the entry {id} was just deleted")))?;
            let head: [&[u8]; 3] = [b"XADD", view.key.name(), b"*"];
            let words = head.into_iter().chain(entry.fields().flat_map(|(name, value)| [name, value]));
            parse(&words.map(Text::of).collect::<Vec<_>>())
        }
        DryRunStep::Redrive(job) => {
            let target = GroupRef { key: view.key.clone(), group: group.clone() };
            let fields: Vec<_> =
                job.fields.iter().map(|(name, value)| (name.as_ref(), value.as_ref())).collect();
            let reason = dead_letter::Reason::Fatal;
            let letter = dead_letter::Failure {
                source: &target,
                id: job.id.0,
                reason,
                deliveries: 0,
                consumer: b"",
                error: None,
            }
            .letter(&fields);
            // A job that the group cannot take returns to this key, which the excerpt does not have.
            let from = rivermark_types::StreamKey::new(
                view.key.database(),
                [view.key.name(), &b":dead"[..]].concat().into(),
            );
            Ok(QueueCommand::RequeueJob { target, from, letter }.into())
        }
    }
}

fn compare(before: StreamView<'_>, after: Option<StreamView<'_>>) -> DryRun {
    let newer = after.zip(before.last_id.successor());
    let added: Vec<_> = newer
        .into_iter()
        .flat_map(|(after, first)| after.entries(first, EntryId::MAX, Direction::Forward))
        .collect();
    let kept = after.map_or(0, |after| after.length - added.len() as u64);
    let mut groups: Vec<_> = before
        .groups()
        .map(|old| compare_groups(old, after.and_then(|it| it.group(old.name)), &added))
        .collect();
    groups.retain(|group| group.is_deleted || !group.effects.is_empty());
    groups.sort_by_key(|group| std::cmp::Reverse(group.effects.iter().map(|(_, count)| count).sum::<u64>()));
    DryRun {
        deletes_stream: after.is_none(),
        added: added.len() as u64,
        deleted: before.length.saturating_sub(kept),
        kept: Some(kept),
        cancelled: before.delayed().saturating_sub(after.map_or(0, |after| after.delayed())),
        delayed: after.map_or(0, |after| after.delayed()).saturating_sub(before.delayed()),
        deletes_dead_letters: kept < before.length && ends_with_dead_letter(before),
        groups,
        ..DryRun::default()
    }
}

fn ends_with_dead_letter(view: StreamView<'_>) -> bool {
    let last = view.entries(EntryId::MIN, EntryId::MAX, Direction::Backward).next();
    last.is_some_and(|entry| {
        !view.is_forged(entry.id) && dead_letter::value(entry.fields(), dead_letter::ID).is_some()
    })
}

fn compare_groups(before: GroupView<'_>, after: Option<GroupView<'_>>, added: &[EntryView]) -> GroupEffects {
    let mut effects = match after {
        Some(after) => effects(before, after, added),
        None => [(Effect::Missed, unread(before)), (Effect::Dropped, before.pending)].into(),
    };
    effects.retain(|_, count| *count > 0);
    GroupEffects {
        group: Text(before.name.as_bytes().clone()),
        is_deleted: after.is_none(),
        has_policy: after.is_some_and(|after| after.policy().is_some()),
        has_filter: before.policy().is_some_and(|policy| policy.selection.filter.is_some()),
        effects: effects.into_iter().collect(),
    }
}

fn effects(before: GroupView<'_>, after: GroupView<'_>, added: &[EntryView]) -> BTreeMap<Effect, u64> {
    let acked = |group: GroupView<'_>| group.totals().map_or(0, |totals| totals.acked);
    let acknowledged = acked(after).saturating_sub(acked(before));
    let dead_lettered = after.dead_lettered().saturating_sub(before.dead_lettered());
    let ended = all_pending(before).filter(|job| after.pending_entry(job.id).is_none()).count() as u64;
    let added = added.iter().filter(|entry| entry.id > after.cursor);
    let unread_after = unread(after).saturating_sub(added.clone().count() as u64);
    let passed = if after.cursor == before.cursor { Effect::Missed } else { Effect::Skipped };
    let mut effects = BTreeMap::from([
        (Effect::Acknowledged, acknowledged),
        (Effect::DeadLettered, dead_lettered),
        (Effect::Dropped, ended.saturating_sub(acknowledged + dead_lettered)),
        (passed, unread(before).saturating_sub(unread_after)),
        (
            Effect::Repeated,
            if after.cursor < before.cursor { unread_after.saturating_sub(unread(before)) } else { 0 },
        ),
    ]);
    let of_jobs =
        all_pending(after).filter_map(|job| effect_on_job(before.pending_entry(job.id), &job, after));
    for effect in of_jobs.chain(added.map(|entry| effect_of_adding(entry, after))) {
        *effects.entry(effect).or_default() += 1;
    }
    effects
}

fn all_pending(group: GroupView<'_>) -> impl Iterator<Item = PendingView<'_>> {
    group.pending_between(&EntryId::MIN, &EntryId::MAX)
}

/// Under a policy, a read passes the entries that are pending already.
fn unread(group: GroupView<'_>) -> u64 {
    let is_passed =
        |job: &PendingView<'_>| group.policy().is_some() && job.id > group.cursor && !job.is_removed;
    let passed = group.pending_between(&group.cursor, &EntryId::MAX).filter(is_passed).count() as u64;
    group.undelivered().map_or(0, |(_, count)| count).saturating_sub(passed)
}

fn effect_on_job(
    before: Option<PendingView<'_>>,
    after: &PendingView<'_>,
    group: GroupView<'_>,
) -> Option<Effect> {
    let Some(before) = before else { return Some(Effect::Becomes(after.state)) };
    if after.is_removed && !before.is_removed {
        return Some(match after.state {
            _ if group.kept_fields(after.id).is_none() => Effect::Emptied,
            JobState::Leased => Effect::DeadLetteredLater,
            JobState::Waiting | JobState::Ready | JobState::Queued | JobState::Parked => Effect::DeadLettered,
        });
    }
    (before.state != after.state || before.holder != after.holder).then_some(Effect::Becomes(after.state))
}

fn effect_of_adding(entry: &EntryView, group: GroupView<'_>) -> Effect {
    let Some(selection) = group.policy().map(|policy| &policy.selection) else { return Effect::Added };
    if selection.parsed_filter().is_some_and(|filter| filter.miss(entry.fields()).is_some()) {
        Effect::AddedAndFiltered
    } else if selection.order().is_some_and(|order| order.key_of(entry.fields()).is_some()) {
        Effect::AddedInOrder
    } else {
        Effect::Added
    }
}
