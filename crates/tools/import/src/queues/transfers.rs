//! Finds and adds the dead letters and redriven jobs that a standby needs before it removes them from another stream.

use rivermark_types::EntryId;

use super::kept::{KeptEntries, is_in_row};
use super::last_delayed;
use super::standby::commands_to_create_group;
use super::tables::{Row, Table};
use crate::entries::{Pages, total_bytes};
use crate::fault::Result;
use crate::job::{Job, Writer};
use crate::model::{Entry, Key, Name, Stream, Summary};
use crate::paging::Span;

/// Whether a source's stream has redriven jobs, or dead letters after the id `copied`. A dead letter can be a delayed entry, then an entry,
/// and then a group's own copy. Reading in that order also finds one that moves on meanwhile.
pub(crate) async fn has_transferred_jobs(job: &Job<'_>, key: &Key, copied: EntryId) -> Result<bool> {
    if has_delayed_dead_letters(job, key).await? {
        return Ok(true);
    }
    let Some(source) = job.source_stream(key).await? else { return Ok(false) };
    let last_id = source.summary.last_id;
    if let Some(first) = copied.successor().filter(|first| *first <= last_id)
        && has_dead_letters(job, key, &source, first..=last_id).await?
    {
        return Ok(true);
    }
    has_redriven_jobs(job, key, &source.summary).await
}

async fn has_delayed_dead_letters(job: &Job<'_>, key: &Key) -> Result<bool> {
    let last = last_delayed(job.source.cluster(), key).await?;
    if last == EntryId::MIN {
        return Ok(false);
    }
    let _permit = job.reserve_for_kept_jobs(u64::MAX).await;
    Ok(Table::Delayed.find_at_source(job, key, last, Entry::may_be_dead_letter).await?.is_some())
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

pub(crate) async fn has_redriven_jobs(job: &Job<'_>, key: &Key, source: &Summary) -> Result<bool> {
    for name in source.groups.keys() {
        if first_redriven(job, key, source, name).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn first_redriven(job: &Job<'_>, key: &Key, source: &Summary, group: &Name) -> Result<Option<EntryId>> {
    let pending = source.groups[group].pending;
    if pending == 0 {
        return Ok(None);
    }
    let _permit = job.reserve_for_kept_jobs(pending).await;
    Table::Jobs(group).find_at_source(job, key, source.last_id, |row| is_redriven(&row.fields)).await
}

fn is_redriven(row: &[Vec<u8>]) -> bool {
    row.iter().step_by(2).any(|field| field == b"redriven")
}

/// Adds the transferred jobs that are not among the stream's entries, and removes nothing.
pub(crate) async fn add_jobs(writer: &Writer<'_>, source: &Summary, target: &Summary) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    for name in source.groups.keys() {
        let Some(first) = first_redriven(job, key, source, name).await? else { continue };
        if !target.groups.contains_key(name) {
            writer.apply_now(commands_to_create_group(writer, source, name, EntryId::MIN)).await?;
        }
        let is_missing = |row: &Row| is_redriven(&row.source) && !is_in_row(&row.target);
        Table::Jobs(name).add(writer, first..=source.last_id, is_missing).await?;
    }
    // A stream that cannot take a dead letter at once keeps it as a delayed entry.
    if source.policies.delayed > 0 {
        let last = last_delayed(job.source.cluster(), key).await?;
        Table::Delayed.add(writer, EntryId::MIN..=last, |row| row.target.is_empty()).await?;
    }
    Ok(())
}
