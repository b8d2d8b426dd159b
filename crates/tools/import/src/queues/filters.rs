//! Finds the jobs that a promoted standby would filter out.
//!
//! A group can have jobs that its filter rejects, because it has read them under an earlier filter, or a client has claimed them by force.
//! Until such a job is pending on the standby too, it is only an undelivered entry there.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use rivermark_commands::policy::Filter;
use rivermark_types::EntryId;

use super::kept::KeptEntries;
use crate::entries::{Pages, total_bytes};
use crate::fault::Result;
use crate::job::Job;
use crate::model::{Entry, Group, Key, Name, Stream, Summary};
use crate::paging::Span;
use crate::read;

/// By group, the ids of the jobs whose entries have not been tested yet.
struct UntestedJobs<'a>(Vec<(Filter<'a>, BTreeSet<EntryId>)>);

impl UntestedJobs<'_> {
    fn span_from(&self, start: EntryId) -> Option<Span> {
        let first = self.0.iter().filter_map(|(_, ids)| ids.range(start..).next()).min()?;
        let last = self.0.iter().filter_map(|(_, ids)| ids.last()).max()?;
        Some(*first..=*last)
    }

    /// Returns false if a filter rejects one of its group's jobs.
    fn test(&mut self, page: &[Entry]) -> bool {
        for (filter, ids) in &mut self.0 {
            for entry in page {
                let fields = entry.fields.as_chunks().0.iter().map(|[name, value]| (&name[..], &value[..]));
                if ids.remove(&entry.id) && filter.miss(fields).is_some() {
                    return false;
                }
            }
        }
        true
    }
}

/// Whether the standby would skip a job if it had the source's entries, groups and filters, but no further pending entries.
pub(super) async fn would_skip_a_job(
    job: &Job<'_>,
    key: &Key,
    source: &Stream,
    target: Option<&Summary>,
) -> Result<bool> {
    let mut reads = Vec::new();
    for name in source.summary.groups.keys() {
        if let Some(filter) = source.summary.policies.filter(name)? {
            let copy = target.and_then(|it| it.groups.get(name));
            reads.push(async move {
                uncopied_jobs(job, key, name, &source.summary, copy).await.map(|ids| (filter, ids))
            });
        }
    }
    let mut untested = UntestedJobs(try_join_all(reads).await?);
    let Some(span) = untested.span_from(EntryId::MIN) else { return Ok(false) };
    let mut pages = Pages::new(job, key, source, span);
    while let Some((page, _permit)) = pages.read().await? {
        if !untested.test(&page) {
            return Ok(true);
        }
        let Some(rest) = page.last().and_then(|last| untested.span_from(last.id)) else { break };
        pages.skip_to(*rest.start());
    }
    // The remaining jobs are no longer in the stream.
    let Some(span) = untested.span_from(EntryId::MIN) else { return Ok(false) };
    let mut kept = KeptEntries::of_stream(job.source.cluster(), key, span).await?;
    let _permit = job.reserve_for_kept_jobs(kept.pending).await;
    while let Some(page) = kept.next_page().await? {
        job.throttle(total_bytes(&page)).await;
        if !untested.test(&page) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The jobs that are pending only at the source, beyond either side's cursor.
async fn uncopied_jobs(
    job: &Job<'_>,
    key: &Key,
    name: &Name,
    source: &Summary,
    copy: Option<&Group>,
) -> Result<BTreeSet<EntryId>> {
    let group = &source.groups[name];
    let copy = copy.copied().unwrap_or_default();
    let Some(span) = source.ids_after(group.cursor.min(copy.cursor)) else { return Ok(BTreeSet::new()) };
    let _permit = job.reserve_for_kept_jobs(group.pending).await;
    // The summary may count none, because its groups were read before its policies.
    let mut pending = read::pending_in(job.source.cluster(), key, name, span.clone()).await?;
    if !pending.is_empty() && copy.pending > 0 {
        let copied = read::pending_in(&job.target, key, name, span).await?;
        pending.retain(|id, _| !copied.contains_key(id));
    }
    Ok(pending.into_keys().collect())
}
