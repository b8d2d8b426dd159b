//! Copies jobs to a standby. It may be promoted after any write, so no write may leave it without an unfinished job.

use rivermark_types::EntryId;

use super::kept::KeptEntries;
use super::tables::Table;
use super::{POLICIES_PER_TRANSACTION, policy_command};
use crate::fault::{Fault, Result};
use crate::job::{Job, Writer};
use crate::model::{Group, Key, Name, Summary};
use crate::read;

/// A new queue gets its groups before its entries. After a promotion, workers would create missing groups without their policies.
pub(crate) async fn create_groups(
    writer: &Writer<'_>,
    source: &Summary,
    target: Option<&Summary>,
) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let missing: Vec<_> =
        source.groups.keys().filter(|name| target.is_none_or(|it| !it.groups.contains_key(name))).collect();
    for names in missing.chunks(POLICIES_PER_TRANSACTION) {
        let mut commands = Vec::new();
        for name in names {
            commands.push(key.command("XGROUP CREATE").arg(&name.0).arg(0).take());
            commands.extend(policy_command(job, key, source, name));
        }
        writer.apply(commands).await?;
    }
    Ok(())
}

pub(super) async fn copy_jobs(writer: &Writer<'_>, source: &Summary, name: &Name) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let jobs = Table::Jobs(name);
    let cursor = source.groups[name].cursor;
    // No read delivers a trimmed entry again, so its job is needed even if SETID has put the cursor before it.
    let passed = cursor.max(source.last_trimmed()).min(source.last_id);
    jobs.copy(writer, EntryId::MIN..=passed).await?;
    if let Some(next) = passed.successor()
        && jobs.find(job, key, next..=source.last_id, |_| true).await?.is_some()
        && !job.source.has_cursor_moved(key, name, cursor).await?
    {
        jobs.copy(writer, next..=source.last_id).await?;
    }
    Ok(())
}

/// A group's own copies of entries outlast its policy.
pub(super) async fn copy_jobs_without_a_policy(writer: &Writer<'_>, source: &Summary) -> Result<()> {
    let Some(counters) = source.counters.filter(|counters| counters.added > source.length) else {
        return Ok(());
    };
    let last_removed = source.last_trimmed().max(counters.max_deleted);
    for (name, group) in source.groups.iter().filter(|(name, _)| !source.policies.has_group(name)) {
        if first_kept(writer, name, group, last_removed).await?.is_some() {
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
    Ok(page.map(|page| page[0].id))
}

/// Before a standby's entries are trimmed, its groups get their own copies of those jobs, and the policies that make dead letters of them.
/// Returns whether any group has such jobs.
pub(crate) async fn prepare_trim(writer: &Writer<'_>, source: &Summary, target: &Summary) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    let last = source.last_trimmed().min(target.last_id);
    // A new group may have jobs that the standby holds only in a group that is about to be destroyed.
    if target.oldest.is_none_or(|oldest| oldest > last) && source.groups.keys().eq(target.groups.keys()) {
        return Ok(false);
    }
    let mut has_jobs = false;
    // The summary's groups were read before its entries, so they may be from before the trim.
    for (name, group) in &read::groups(job.source.cluster(), key).await? {
        let is_new = !target.groups.contains_key(name);
        if let Some(first) = first_kept(writer, name, group, last).await? {
            if !source.groups.contains_key(name) {
                return Err(Fault::ConcurrentChange(format!("{key} keeps getting new groups at the source")));
            }
            let mut commands = Vec::new();
            if is_new {
                let cursor = first.predecessor().unwrap_or(EntryId::MIN).min(group.cursor);
                commands.push(key.command("XGROUP CREATE").arg(&name.0).arg(cursor.to_string()).take());
            }
            commands.extend(policy_command(job, key, source, name));
            writer.apply(commands).await?;
            has_jobs = true;
        } else if is_new || !source.policies.has_group(name) {
            continue;
        }
        // This also removes finished jobs, which a promotion would otherwise count as lost.
        Table::Jobs(name).copy(writer, EntryId::MIN..=last).await?;
    }
    Ok(has_jobs)
}

/// No command reads the dead letters that wait behind a value. A standby must keep their jobs until they have arrived.
pub(crate) async fn ensure_dead_letters_arrive(job: &Job<'_>, key: &Key, source: &Summary) -> Result<()> {
    for name in source.policies.dead_letter_streams() {
        let dead_letters = Key { database: key.database, name };
        if !matches!(read::kind(job.source.cluster(), &dead_letters).await?.as_str(), "stream" | "none") {
            return Err(Fault::StreamRefused(format!(
                "its DEADLETTER {dead_letters} holds a value at the source: rename or delete that key"
            )));
        }
    }
    Ok(())
}
