//! Finds the jobs that a promoted standby would filter out.
//!
//! A group can have jobs that its filter rejects, because it has read them under an earlier filter, or a client has claimed them by force.
//! Until such a job is pending on the standby too, it is only an undelivered entry there.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::policy::Filter;
use rivermark_types::EntryId;

use crate::entries::{Pages, total_bytes};
use crate::fault::Result;
use crate::job::Job;
use crate::job::group_tasks::concurrently;
use crate::model::{Entry, Group, Key, Name, Policies, Stream, Summary};
use crate::paging::Span;
use crate::queues::kept::KeptEntries;
use crate::read;

/// What the filters of both sides make of a group's jobs that are pending only at the source.
#[derive(Clone, Copy)]
pub(super) struct RejectedJobs {
    /// The last job that the source's filter rejects.
    pub last: EntryId,
    /// Whether the standby's filter accepts those up to `last` whose entries the standby lacks.
    pub match_old_filter: bool,
}

struct GroupSearch<'a> {
    name: &'a Name,
    new_filter: Filter<'a>,
    old_filter: Option<Filter<'a>>,
    untested: BTreeSet<EntryId>,
    rejected_by_new: BTreeSet<EntryId>,
    rejected_by_old: BTreeSet<EntryId>,
}

impl GroupSearch<'_> {
    fn test(&mut self, page: &[Entry]) {
        for entry in page.iter().filter(|entry| self.untested.remove(&entry.id)) {
            if rejects(&self.new_filter, entry) {
                self.rejected_by_new.insert(entry.id);
            }
            if self.old_filter.as_ref().is_some_and(|filter| rejects(filter, entry)) {
                self.rejected_by_old.insert(entry.id);
            }
        }
    }

    fn finish(&self, copied: EntryId) -> Option<(Name, RejectedJobs)> {
        let last = *self.rejected_by_new.last()?;
        let match_old_filter = self.rejected_by_old.range(..=last).all(|id| *id <= copied);
        Some((self.name.clone(), RejectedJobs { last, match_old_filter }))
    }
}

fn rejects(filter: &Filter<'_>, entry: &Entry) -> bool {
    filter.miss(entry.fields.as_chunks().0.iter().map(|[name, value]| (&name[..], &value[..]))).is_some()
}

fn untested_span(groups: &[GroupSearch<'_>], start: EntryId) -> Option<Span> {
    let first = groups.iter().filter_map(|group| group.untested.range(start..).next()).min()?;
    let last = groups.iter().filter_map(|group| group.untested.last()).max()?;
    Some(*first..=*last)
}

/// Returns only the groups in which the source's filter rejects a job. `present` are the standby's policies.
pub(super) async fn rejected_jobs(
    job: &Job<'_>,
    key: &Key,
    source: &Stream,
    target: &Summary,
    present: &Policies,
) -> Result<BTreeMap<Name, RejectedJobs>> {
    let begin = async |name| -> Result<_> {
        let Some(new_filter) = source.summary.policies.filter(name)? else { return Ok(None) };
        Ok(Some(GroupSearch {
            name,
            new_filter,
            old_filter: present.filter(name)?,
            untested: uncopied_jobs(job, key, name, &source.summary, target.groups.get(name)).await?,
            rejected_by_new: BTreeSet::new(),
            rejected_by_old: BTreeSet::new(),
        }))
    };
    let mut groups: Vec<_> =
        concurrently(source.summary.groups.keys().map(begin)).await?.into_iter().flatten().collect();
    if let Some(span) = untested_span(&groups, EntryId::MIN) {
        let mut pages = Pages::new(job, key, source, span);
        while let Some((page, _permit)) = pages.read().await? {
            for group in &mut groups {
                group.test(&page);
            }
            let Some(rest) = page.last().and_then(|last| untested_span(&groups, last.id)) else { break };
            pages.skip_to(*rest.start());
        }
    }
    // The remaining jobs are no longer in the stream.
    if let Some(span) = untested_span(&groups, EntryId::MIN) {
        let mut kept = KeptEntries::of_stream(job.source.cluster(), key, span).await?;
        let _permit = job.reserve_for_kept_jobs(kept.pending).await;
        while let Some(page) = kept.next_page().await? {
            job.throttle(total_bytes(&page)).await;
            for group in &mut groups {
                group.test(&page);
            }
        }
    }
    Ok(groups.iter().filter_map(|group| group.finish(target.last_id)).collect())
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
