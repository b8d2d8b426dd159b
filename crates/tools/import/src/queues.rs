//! Copies and compares what Redis does not have: policies, delayed entries, the jobs of groups with a policy, and dead letters.

pub(crate) mod kept;
pub(crate) mod suspension;
mod tables;

use rivermark_types::EntryId;
use tokio::try_join;

use self::tables::{Row, Table};
use crate::fault::{Fault, Result, if_supported};
use crate::job::group_tasks::concurrently;
use crate::job::{Job, Writer};
use crate::model::{
    DefaultPolicy, Entry, Group, GroupDetails, Key, Name, Policies, Policy, Summary, list, local_ms,
};
use crate::paging::Span;
use crate::progress::{counted, note};
use crate::report::{Findings, Report};
use crate::server::Server;
use crate::{plan, read};

const ALL: Span = EntryId::MIN..=EntryId::MAX;
const POLICIES_PER_TRANSACTION: usize = 100;
const UNKNOWN_DEFAULTS: &str = "the removal of policies that only the target has: to tell them from its defaults, the \
                                target's user needs +xdefault|list";

/// Follows the copying of entries and groups. Unless it `is_thorough`, it skips tables whose summaries were equal before that.
pub(crate) async fn copy(
    writer: &Writer<'_>,
    source: &Summary,
    before: &Summary,
    is_thorough: bool,
) -> Result<()> {
    let Writer { job, key, .. } = writer;
    let wanted = &source.policies;
    if wanted.are_known && job.queues.is_suspended(key) {
        let present = read::policies(&job.target, key, source).await?;
        copy_policies(writer, source, &present).await?;
        let may_differ =
            is_thorough || (wanted.delayed, wanted.next_due) != (present.delayed, present.next_due);
        if may_differ && wanted.delayed + present.delayed > 0 {
            let (at_source, at_target) =
                try_join!(last_delayed(job.source.cluster(), key), last_delayed(&job.target, key))?;
            Table::Delayed.copy(writer, EntryId::MIN..=at_source.max(at_target)).await?;
        }
        let copy_tables = async |name| {
            if is_thorough || source.groups.get(name) != before.groups.get(name) {
                Table::Jobs(name).copy(writer, job.arguments.since..=source.last_id).await?;
            }
            Table::Origins(name).copy(writer, ALL).await
        };
        concurrently(wanted.by_owner.keys().flatten().map(copy_tables)).await?;
    }
    if is_thorough || job.queues.is_suspended(key) {
        Table::Forged.copy(writer, job.arguments.since..=EntryId::MAX).await?;
    }
    Ok(())
}

/// A page of a stream's delayed entries, from an id on.
pub(crate) async fn delayed_page(server: &Server, key: &Key, start: EntryId) -> Result<Vec<Entry>> {
    Ok(Table::Delayed.page(Some(server), key, start).await?.unwrap_or_default())
}

/// Returns where a reader of delayed entries must stop, or a steady producer would keep it reading forever.
async fn last_delayed(server: &Server, key: &Key) -> Result<EntryId> {
    let command = key.command("XREVRANGE").arg(&["+", "-", "COUNT", "1", "DELAYED"]).take();
    let Some(reply) = if_supported(server.query(key, command).await)? else { return Ok(EntryId::MAX) };
    let last = list(reply)?.pop().map(Entry::parse).transpose()?;
    Ok(last.map_or(EntryId::MIN, |entry| entry.id))
}

/// Removes the entries that the source has too, delayed or not. They must be in order.
pub(crate) async fn retain_unknown(job: &Job<'_>, key: &Key, delayed: Vec<Entry>) -> Result<Vec<Entry>> {
    let server = job.source.live().map(|live| &live.server).filter(|server| server.is_rivermark());
    let mut page: Vec<Entry> = Vec::new();
    let mut unknown = Vec::new();
    for entry in delayed {
        if page.last().is_none_or(|last| last.id < entry.id) {
            page = Table::Delayed.page(server, key, entry.id).await?.unwrap_or_default();
        }
        if !page.contains(&entry) && job.source.entry(key, entry.id).await?.as_ref() != Some(&entry) {
            unknown.push(entry);
        }
    }
    Ok(unknown)
}

/// Gives a group the policy that it has at the source, if the target can keep that suspended.
pub(crate) fn policy_command(job: &Job<'_>, key: &Key, source: &Summary, group: &Name) -> Option<redis::Cmd> {
    let policy = source.policies.by_owner.get(&Some(group.clone()))?;
    job.queues.is_suspended(key).then(|| policy.command(key, Some(group), local_ms()))
}

async fn copy_policies(writer: &Writer<'_>, source: &Summary, present: &Policies) -> Result<()> {
    let Writer { job, key, .. } = writer;
    let wanted = &source.policies;
    let now_ms = local_ms();
    let surplus = surplus(job, key, wanted, present).await?.unwrap_or_default();
    for (owner, _) in surplus.iter().filter(|(owner, _)| present.by_owner[*owner].waiting > 0) {
        if let Some((name, group)) = owner.as_ref().and_then(|name| source.groups.get_key_value(name)) {
            end_waits(writer, name, group).await?;
        }
    }
    let mut changes: Vec<_> = wanted
        .missing_in(present, now_ms)
        .chain(surplus.iter().map(|(owner, policy)| (*owner, policy)))
        .collect();
    // The stream's retention comes last, because only a group with a policy keeps its trimmed jobs.
    changes.sort_by_key(|(owner, _)| owner.is_none());
    let commands: Vec<_> =
        changes.iter().map(|(owner, policy)| policy.command(key, owner.as_ref(), now_ms)).collect();
    for commands in commands.chunks(POLICIES_PER_TRANSACTION) {
        writer.apply(commands.to_vec()).await?;
    }
    for (owner, _) in surplus {
        note(&format!(
            "{key}: removed {} at the target, because the source has none.",
            describe(owner.as_ref())
        ));
    }
    Ok(())
}

/// Releases a group's unowned jobs again, or the next policy would keep the waits of the one that is removed.
async fn end_waits(writer: &Writer<'_>, name: &Name, group: &Group) -> Result<()> {
    let mut pending = read::group_details(&writer.job.target, writer.key, name, group).await?.pending;
    pending.retain(|_, it| it.delivered.is_none());
    let unowned = GroupDetails { pending, ..GroupDetails::default() };
    let none = GroupDetails::default();
    for commands in plan::group(writer.key, name, (group, &unowned), (Some(group), &none), None, 0) {
        writer.apply(commands).await?;
    }
    Ok(())
}

/// Reads the target's default policies. `None` if the user may not list them.
async fn target_defaults<'a>(job: &'a Job<'_>) -> Result<Option<&'a [DefaultPolicy]>> {
    Ok(job.queues.defaults.get_or_try_init(|| read::default_policies(&job.target)).await?.as_deref())
}

/// Returns [`Policies::surplus_in`]. `None` if the target has policies of its own that cannot be told from its defaults.
async fn surplus<'a>(
    job: &'a Job<'_>,
    key: &'a Key,
    source: &'a Policies,
    target: &'a Policies,
) -> Result<Option<Vec<(&'a Option<Name>, Policy)>>> {
    if source.surplus_in(target, key, None).next().is_none() {
        return Ok(Some(Vec::new()));
    }
    let defaults = target_defaults(job).await?;
    Ok(defaults.map(|all| source.surplus_in(target, key, DefaultPolicy::find(all, key)).collect()))
}

/// Whether a producer has added delayed entries at the target. They do not show in its last id.
pub(crate) async fn has_own_delayed(job: &Job<'_>, key: &Key, source: &Summary) -> Result<bool> {
    let target = read::policies(&job.target, key, &Summary::default()).await?;
    if target.delayed == 0 || target.is_suspended {
        return Ok(false);
    }
    Ok(source.policies.delayed == 0
        || Table::Delayed.find(job, key, ALL, |row| row.source.is_empty()).await?.is_some())
}

/// Adds to the findings of the ordinary comparison.
pub(crate) async fn compare(
    job: &Job<'_>,
    key: &Key,
    source: &Summary,
    target: &Policies,
    found: &mut Findings,
) -> Result<()> {
    let wanted = &source.policies;
    if let Some(difference) = &mut found.difference {
        if !target.is_empty() && !target.is_suspended {
            difference.push_str(". A policy is in force at the target, and may have changed it");
        }
        return Ok(());
    }
    found.has_own_policy = target.by_owner.keys().any(|owner| !wanted.by_owner.contains_key(owner));
    let mut missing: Vec<_> =
        wanted.missing_in(target, local_ms()).map(|(owner, _)| describe(owner.as_ref())).collect();
    let surplus = surplus(job, key, wanted, target).await?;
    let only_at_target = |owner: &Option<Name>| format!("{} (only at the target)", describe(owner.as_ref()));
    missing.extend(surplus.iter().flatten().map(|(owner, _)| only_at_target(owner)));
    if wanted.delayed != target.delayed
        || (wanted.delayed > 0 && Table::Delayed.find(job, key, ALL, |_| true).await?.is_some())
    {
        missing.push(counted(wanted.delayed.max(target.delayed), "delayed entry"));
    }
    // The end of an import releases the jobs that were queued behind one that --since has left out.
    let ignores_queued = !target.is_suspended && job.arguments.since > EntryId::MIN && found.orphans > 0;
    let matters = |row: &Row| !row.jobs_agree(local_ms() + job.target.ahead_ms(), ignores_queued);
    for (name, policy) in wanted.by_owner.iter().filter_map(|(owner, policy)| Some((owner.as_ref()?, policy)))
    {
        let jobs = Table::Jobs(name);
        if jobs.find(job, key, job.arguments.since..=source.last_id, matters).await?.is_some() {
            missing.push(format!("the state of the jobs of group {name}"));
        }
        let server = job.source.live().map(|live| &live.server);
        if policy.waiting > 0 && jobs.page(server, key, EntryId::MAX).await?.is_none() {
            found.waits += policy.waiting;
        }
    }
    if Table::Forged.find(job, key, job.arguments.since..=EntryId::MAX, |_| true).await?.is_some() {
        missing.push("which entries are dead letters that can be redriven".to_owned());
    }
    found.unselected = wanted.dead_letter_streams().filter(|name| !job.arguments.selects(&name.0)).collect();
    if !missing.is_empty() {
        found.omission = omission(job, key, source, &missing, found).await?;
        found.difference =
            found.omission.is_none().then(|| format!("the sides differ in {}", missing.join(", ")));
    } else if surplus.is_none() {
        found.omission = Some(UNKNOWN_DEFAULTS.to_owned());
    } else if wanted.in_transit > 0 {
        found.difference =
            Some(format!("the source has {} in transit", counted(wanted.in_transit, "dead letter")));
    } else if target.is_suspended && !job.checks_standby && !job.queues.is_suspended(key) {
        found.difference = Some(
            "its policies are suspended at the target. Finish the import, or send XIMPORT END".to_owned(),
        );
    } else if found.orphans > 0 && wanted.are_known {
        found.omission = jobs_without_a_policy(job, key, source).await?;
    }
    Ok(())
}

/// Describes the trimmed and redriven jobs that a group has kept after its policy was removed. Only a standby gets those.
async fn jobs_without_a_policy(job: &Job<'_>, key: &Key, source: &Summary) -> Result<Option<String>> {
    let is_left_behind = |row: &Row| row.target.is_empty() && kept::is_in_row(&row.source);
    for (name, _) in
        source.groups.iter().filter(|(name, it)| it.pending > 0 && !source.policies.has_group(name))
    {
        if Table::Jobs(name)
            .find(job, key, job.arguments.since..=source.last_id, is_left_behind)
            .await?
            .is_some()
        {
            let advice = "give it one at the source, and import again";
            return Ok(Some(format!(
                "the trimmed or redriven jobs of group {name}, because it has no policy: {advice}"
            )));
        }
    }
    Ok(None)
}

/// What [`compare`] would find after an import.
pub(crate) async fn forecast(job: &Job<'_>, key: &Key, source: &Summary, found: &mut Findings) -> Result<()> {
    let wanted = &source.policies;
    if job.target_error.is_none() && !wanted.is_empty() {
        let mut all: Vec<_> = wanted.by_owner.keys().map(|owner| describe(owner.as_ref())).collect();
        if wanted.delayed > 0 {
            all.push(counted(wanted.delayed, "delayed entry"));
        }
        found.omission = omission(job, key, source, &all, found).await?;
    }
    Ok(())
}

/// Whether an import would also copy the group's pending entries that are not in the stream.
pub(crate) async fn copies_jobs(job: &Job<'_>, key: &Key, source: &Summary, group: &Name) -> Result<bool> {
    Ok(source.policies.has_group(group)
        && Table::Jobs(group)
            .page(job.source.live().map(|live| &live.server), key, EntryId::MAX)
            .await?
            .is_some()
        && (job.target_error.is_some() || suspension::refusal(job, key).await?.is_none()))
}

/// Says what the copy must leave out. `None` if the target can take what is missing.
async fn omission(
    job: &Job<'_>,
    key: &Key,
    source: &Summary,
    missing: &[String],
    found: &Findings,
) -> Result<Option<String>> {
    let may_keep_jobs = found.orphans > 0 && source.policies.by_owner.keys().any(Option::is_some);
    let jobs = if may_keep_jobs { ", any redriven or trimmed jobs that only a group has" } else { "" };
    let queued = match source.policies.by_owner.values().map(|policy| policy.queued).sum() {
        0 => String::new(),
        count => format!(
            ". No worker there would get {}: let the groups finish those first",
            counted(count, "queued entry")
        ),
    };
    Ok(suspension::refusal(job, key)
        .await?
        .map(|reason| format!("{}{jobs}, because {reason}{queued}", missing.join(", "))))
}

fn describe(group: Option<&Name>) -> String {
    group.map_or_else(|| "the stream's policy".to_owned(), |name| format!("the policy of group {name}"))
}

/// Fails the keys behind which dead letters wait at the source. No command reads those dead letters, so the target lacks them.
pub(crate) async fn report_waiting_dead_letters(job: &Job<'_>, report: &mut Report) -> anyhow::Result<()> {
    let Some(live) = job.source.live() else { return Ok(()) };
    job.with_retries(async || live.poll().await).await?;
    let reason = "dead letters wait behind its value at the source: rename or delete that key";
    let keys = live.blocking_values().into_iter().filter(|key| job.arguments.selects(&key.name.0));
    report.failed.extend(keys.map(|key| (key, reason.to_owned())));
    Ok(())
}

/// Names the source's default policies that the target lacks. They are not copied, because they would apply to its other streams too.
pub(crate) async fn report_defaults(job: &Job<'_>, report: &mut Report) -> anyhow::Result<()> {
    let Some(live) = job.source.live() else { return Ok(()) };
    for (refusal, what, command) in [
        (&live.server.policy_refusal, "policies and delayed entries", "xinfo"),
        (&live.server.field_deadline_refusal, "TTLs of hash fields", "hpttl"),
        (&live.server.member_deadline_refusal, "TTLs of set members", "spttl"),
    ] {
        if matches!(refusal.get(), Some(Fault::Forbidden(_))) {
            report.forbidden.push(format!("any {what}: to see them, the source's user needs +{command}"));
        }
    }
    let Some(mut defaults) = job.with_retries(async || read::default_policies(&live.server).await).await?
    else {
        report
            .forbidden
            .push("any default policies: to see them, the source's user needs +xdefault|list".to_owned());
        return Ok(());
    };
    if !job.arguments.patterns.is_empty() {
        defaults.retain(|default| report.streams.keys().any(|key| default.matches(key)));
    }
    if !defaults.is_empty() && job.target_error.is_none() {
        let present =
            job.with_retries(async || read::default_policies(&job.target).await).await?.unwrap_or_default();
        defaults.retain(|default| !present.contains(default));
    }
    report.missing_defaults = defaults.iter().map(DefaultPolicy::to_string).collect();
    Ok(())
}
