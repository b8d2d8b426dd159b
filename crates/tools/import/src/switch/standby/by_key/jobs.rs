//! Copies jobs to a standby. It may be promoted after any write, so no write may drop an unfinished job.

use rivermark_types::EntryId;

use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::job::group_tasks::concurrently;
use crate::model::{Entry, Group, Name, Summary};
use crate::queues::kept::{KeptEntries, is_in_row};
use crate::queues::tables::{Row, Table};
use crate::queues::{ALL, POLICIES_PER_TRANSACTION, copy_policies, policy_command};
use crate::read;

/// A new queue gets its groups before its entries. After a promotion, workers would create missing groups without their policies.
pub(super) async fn create_groups(writer: &Writer<'_>, source: &Summary, target: &Summary) -> Result<()> {
    let missing: Vec<_> = source.groups.keys().filter(|name| !target.groups.contains_key(name)).collect();
    for names in missing.chunks(POLICIES_PER_TRANSACTION) {
        writer
            .apply_now(
                names
                    .iter()
                    .flat_map(|name| commands_to_create_group(writer, source, name, EntryId::MIN))
                    .collect(),
            )
            .await?;
    }
    Ok(())
}

pub(super) fn commands_to_create_group(
    writer: &Writer<'_>,
    source: &Summary,
    name: &Name,
    cursor: EntryId,
) -> Vec<redis::Cmd> {
    let Writer { job, key, .. } = *writer;
    let mut commands = vec![key.command("XGROUP CREATE").arg(&name.0).arg(cursor.to_string()).take()];
    commands.extend(policy_command(job, key, source, name));
    commands
}

/// Follows the copying of entries and groups.
pub(super) async fn copy_tables(writer: &Writer<'_>, source: &Summary) -> Result<()> {
    let Writer { job, key, .. } = writer;
    if source.policies.are_known && job.queues.is_suspended(key) {
        copy_policies(writer, source, &read::policies(&job.target, key, source).await?).await?;
        let copy_group = async |name| {
            copy_jobs(writer, source, name).await?;
            Table::Origins(name).copy(writer, ALL).await
        };
        concurrently(source.policies.by_owner.keys().flatten().map(copy_group)).await?;
    }
    copy_jobs_without_a_policy(writer, source).await?;
    Table::Forged.copy(writer, job.arguments.since..=EntryId::MAX).await
}

async fn copy_jobs(writer: &Writer<'_>, source: &Summary, name: &Name) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let jobs = Table::Jobs(name);
    let cursor = source.groups[name].cursor;
    // No read delivers a trimmed entry again, so its job is needed even if SETID has put the cursor before it.
    let passed = cursor.max(source.last_trimmed()).min(source.last_id);
    jobs.copy(writer, EntryId::MIN..=passed).await?;
    // The other jobs usually wait for a later cursor. That may take too long if the copy is incomplete without them.
    let is_urgent = job.queues.skipping_jobs.borrow().contains(key);
    if let Some(next) = passed.successor()
        && jobs.find(job, key, next..=source.last_id, |_| true).await?.is_some()
        && (is_urgent || !job.source.has_cursor_moved(key, name, cursor).await?)
    {
        jobs.copy(writer, next..=source.last_id).await?;
    }
    Ok(())
}

/// A group's own copies of entries outlast its policy.
async fn copy_jobs_without_a_policy(writer: &Writer<'_>, source: &Summary) -> Result<()> {
    let Some(counters) = source.counters.filter(|counters| counters.added > source.length) else {
        return Ok(());
    };
    let last_removed = source.last_trimmed().max(counters.max_deleted);
    let has_copy = |row: &Row| is_in_row(&row.source) || is_in_row(&row.target);
    for (name, _) in
        source.groups.iter().filter(|(name, it)| it.pending > 0 && !source.policies.has_group(name))
    {
        if Table::Jobs(name)
            .find(writer.job, writer.key, EntryId::MIN..=last_removed, has_copy)
            .await?
            .is_some()
        {
            copy_jobs(writer, source, name).await?;
        }
    }
    Ok(())
}

/// The first entry up to `last` of which a group of the source has its own copy.
async fn first_kept(
    writer: &Writer<'_>,
    name: &Name,
    group: &Group,
    last: EntryId,
) -> Result<Option<EntryId>> {
    let Writer { job, key, .. } = *writer;
    let _permit = job.reserve_for_group(group.pending).await;
    let page = KeptEntries::of_groups(job.source.cluster(), key, [(name, group)], EntryId::MIN..=last)
        .next_page()
        .await?;
    job.throttle(page.iter().flatten().map(Entry::bytes).sum()).await;
    Ok(page.map(|page| page[0].id))
}

/// Before a standby's entries are trimmed, its groups get their own copies of those jobs, and the policies that make dead letters of them.
/// Returns whether any group has such jobs.
pub(super) async fn prepare_trim(writer: &Writer<'_>, source: &Summary, target: &Summary) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    let last = source.last_trimmed().min(target.last_id);
    // A new group may have jobs that the standby holds only in a group that is about to be destroyed.
    if target.oldest.is_none_or(|oldest| oldest > last) && source.groups.keys().eq(target.groups.keys()) {
        return Ok(false);
    }
    let prepare = async |(name, group)| {
        let is_new = !target.groups.contains_key(name);
        let first = first_kept(writer, name, group, last).await?;
        if let Some(first) = first {
            if !source.groups.contains_key(name) {
                return Err(Fault::ConcurrentChange(format!("{key} keeps getting new groups at the source")));
            }
            let commands = if is_new {
                commands_to_create_group(
                    writer,
                    source,
                    name,
                    first.predecessor().unwrap_or(EntryId::MIN).min(group.cursor),
                )
            } else {
                Vec::from_iter(policy_command(job, key, source, name))
            };
            writer.apply(commands).await?;
        } else if is_new || !source.policies.has_group(name) {
            return Ok(false);
        }
        // This also removes finished jobs, which a promotion would otherwise count as lost.
        Table::Jobs(name).copy(writer, EntryId::MIN..=last).await?;
        Ok(first.is_some())
    };
    // The summary's groups were read before its entries, so they may be from before the trim.
    let groups = read::groups(job.source.cluster(), key).await?;
    Ok(concurrently(groups.iter().map(prepare)).await?.contains(&true))
}
