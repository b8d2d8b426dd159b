//! Finds and adds the dead letters and redriven jobs that a standby needs before it removes them from another stream.

use rivermark_types::EntryId;
use tokio::try_join;

use super::early_policies::EarlyPolicies;
use super::jobs::commands_to_create_group;
use crate::entries::{Pages, total_bytes};
use crate::fault::{Fault, Result};
use crate::job::group_tasks::concurrently;
use crate::job::{Job, Writer};
use crate::model::{Entry, Group, Key, Name, Stream, Summary, has_field};
use crate::paging::Span;
use crate::queues::kept::{KeptEntries, is_in_row};
use crate::queues::last_delayed;
use crate::queues::suspension::{self, Upgrade, suspend};
use crate::queues::tables::{Row, Table};
use crate::read;
use crate::source::transfers::Destination;

/// Looks in a source's stream for redriven jobs, and for dead letters after the id `copied`. A dead letter can be a delayed entry, then
/// an entry, and then a group's own copy. Reading in that order also finds one that moves on meanwhile.
pub(super) async fn find_transfer(job: &Job<'_>, key: &Key, copied: EntryId) -> Result<Option<Destination>> {
    let destination = |is_redrive| Destination { key: key.clone(), is_redrive };
    if has_delayed_dead_letters(job, key).await? {
        return Ok(Some(destination(false)));
    }
    let Some(source) = job.source_stream(key).await? else { return Ok(None) };
    if let Some(span) = source.summary.ids_after(copied)
        && has_dead_letters(job, key, &source, span).await?
    {
        return Ok(Some(destination(false)));
    }
    Ok(has_redriven_jobs(job, key, &source.summary, EntryId::MIN).await?.then(|| destination(true)))
}

async fn has_delayed_dead_letters(job: &Job<'_>, key: &Key) -> Result<bool> {
    let last = last_delayed(job.source.cluster(), key).await?;
    if last == EntryId::MIN {
        return Ok(false);
    }
    let _permit = job.reserve_for_kept_jobs(u64::MAX).await;
    Ok(Table::Delayed
        .find_at_source(job, key, EntryId::MIN..=last, Entry::may_be_dead_letter)
        .await?
        .is_some())
}

async fn has_dead_letters(job: &Job<'_>, key: &Key, source: &Stream, span: Span) -> Result<bool> {
    let mut pages = Pages::new(job, key, source, span.clone());
    while let Some((page, _permit)) = pages.read().await? {
        job.progress.count_entries(page.len(), total_bytes(&page));
        if page.iter().any(Entry::may_be_dead_letter) {
            return Ok(true);
        }
    }
    let mut kept = KeptEntries::of_stream(job.source.cluster(), key, span).await?;
    let _permit = job.reserve_for_kept_jobs(kept.pending).await;
    while let Some(page) = kept.next_page().await? {
        job.throttle(total_bytes(&page)).await;
        if page.iter().any(Entry::may_be_dead_letter) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn has_redriven_jobs(job: &Job<'_>, key: &Key, source: &Summary, after: EntryId) -> Result<bool> {
    let Some(span) = source.ids_after(after) else { return Ok(false) };
    let searches =
        source.groups.iter().map(|(name, group)| first_redriven(job, key, name, group, span.clone()));
    Ok(concurrently(searches).await?.iter().any(Option::is_some))
}

async fn first_redriven(
    job: &Job<'_>,
    key: &Key,
    name: &Name,
    group: &Group,
    span: Span,
) -> Result<Option<EntryId>> {
    if group.pending == 0 {
        return Ok(None);
    }
    let _permit = job.reserve_for_kept_jobs(group.pending).await;
    Table::Jobs(name).find_at_source(job, key, span, |row| is_redriven(&row.fields)).await
}

fn is_redriven(row: &[Vec<u8>]) -> bool {
    has_field(row, "redriven")
}

/// Returns false if the stream's new entries must be added first, because a group can hold no job beyond the last id. `has_copy` says
/// whether the standby's key holds that stream.
pub(super) async fn add_redriven_jobs_alone(writer: &Writer<'_>, has_copy: bool) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    let (source, target) = try_join!(job.source_stream(key), read::stream(&job.target, key))?;
    let source = source.ok_or(Fault::Replaced)?;
    let target = target.filter(|_| has_copy).unwrap_or_default().summary;
    if has_redriven_jobs(job, key, &source.summary, target.last_id).await? {
        return Ok(false);
    }
    if has_copy {
        suspension::prepare(writer, &source.summary, None).await?;
        Box::pin(EarlyPolicies::copy(writer, &source, &target)).await?;
        add_redriven_jobs(writer, &source.summary, &target, target.last_id).await?;
    }
    Ok(true)
}

/// Removes nothing.
pub(super) async fn add_redriven_jobs(
    writer: &Writer<'_>,
    source: &Summary,
    target: &Summary,
    last: EntryId,
) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let searches =
        source.groups.iter().map(|(name, group)| first_redriven(job, key, name, group, EntryId::MIN..=last));
    for (name, first) in source.groups.keys().zip(concurrently(searches).await?) {
        let Some(first) = first else { continue };
        if !target.groups.contains_key(name) {
            suspend(writer, Upgrade::Avoid).await?;
            writer.apply_now(commands_to_create_group(writer, source, name, EntryId::MIN)).await?;
        }
        // In an ordered group, a redriven job would overtake the jobs that the standby's cursor has not reached yet.
        let is_ordered = source.policies.is_ordered(name);
        let cursor = target.groups.get(name).map_or(EntryId::MIN, |group| group.cursor);
        let start = if is_ordered { first.min(cursor) } else { first };
        let is_missing = |row: &Row| {
            (is_redriven(&row.source) && !is_in_row(&row.target)) || (is_ordered && row.target.is_empty())
        };
        Table::Jobs(name).add(writer, start..=last, is_missing).await?;
    }
    Ok(())
}
