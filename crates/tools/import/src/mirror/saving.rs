//! Finds the entries of a stream that only the target has, and saves them.

use std::collections::BTreeSet;

use rivermark_inspect::Id;
use rivermark_types::EntryId;

use crate::entries::Pages;
use crate::fault::Result;
use crate::job::Job;
use crate::job::saved::{Place, Section};
use crate::model::{Entry, Key, Stream, Summary};
use crate::paging::{Order, PageRequest, Span};
use crate::queues::kept::KeptEntries;
use crate::{queues, read};

/// An entry gets its id before it is acknowledged, and no command waits for longer than this.
const IN_FLIGHT_MS: u64 = 10_000;
const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) struct Saving<'a> {
    pub job: &'a Job<'a>,
    pub key: &'a Key,
    pub source: Option<&'a Stream>,
    pub target: &'a Stream,
    /// If the source was a standby of the target, the time up to which its copy was complete.
    pub complete_at: Option<u64>,
}

impl Saving<'_> {
    /// Returns whether the target has all entries of the source up to its own last id. Only then can the stream be continued.
    pub async fn run(&self) -> Result<bool> {
        // Trimmed jobs are older than the stream's entries, and must be loaded before those.
        self.save_jobs().await?;
        let all = EntryId::MIN..=self.target.summary.last_id;
        let mut has_all = self.source.is_some();
        if let Some(source) = self.source {
            let mut pages = Pages::whole(self.job, self.key, source, all);
            while let Some(mismatch) = pages.compare(Order::OldestFirst).await? {
                has_all &= mismatch.missing.is_empty() && mismatch.unequal.is_empty();
                let ids: BTreeSet<EntryId> =
                    mismatch.only_at_target.into_iter().chain(mismatch.unequal).collect();
                if let Some((first, last)) = ids.first().zip(ids.last()) {
                    self.save(*first..=*last, |id| ids.contains(&id)).await?;
                }
            }
        } else {
            self.save(all, |_| true).await?;
        }
        self.save_delayed().await?;
        Ok(has_all)
    }

    async fn save(&self, mut span: Span, is_wanted: impl Fn(EntryId) -> bool) -> Result<()> {
        let Self { job, key, .. } = *self;
        let bytes = job.page_bytes();
        let count = (bytes / self.target.entry_bytes.max(1)).clamp(1, PAGE_ENTRIES_MAX);
        let _permit = job.reserve_target_bytes(count * self.target.entry_bytes).await;
        while !span.is_empty() {
            let request = PageRequest { span: span.clone(), order: Order::OldestFirst, count, bytes };
            let page = job.target_pager.page(&job.target, key, &request).await?;
            for entry in page.entries.iter().filter(|entry| is_wanted(entry.id)) {
                self.add(entry, Place::Stream)?;
            }
            let Some(next) =
                page.entries.last().and_then(|last| last.id.successor()).filter(|_| !page.is_last)
            else {
                break;
            };
            span = next..=*span.end();
        }
        Ok(())
    }

    /// Saves the unfinished jobs that are no longer in the target's stream, unless the source has them in its stream or in a group.
    async fn save_jobs(&self) -> Result<()> {
        let Self { job, key, target, .. } = *self;
        let all = EntryId::MIN..=target.summary.last_id;
        let mut at_target = KeptEntries::of_groups(&job.target, key, &target.summary.groups, all);
        let _permit = job.reserve_for_group(at_target.pending).await;
        while let Some(mut kept) = at_target.next_page().await? {
            if let Some(live) = job.source.live().filter(|_| self.source.is_some()) {
                let span = kept[0].id..=kept[kept.len() - 1].id;
                let mut at_source = KeptEntries::of_stream(&live.server, key, span).await?;
                while let Some(page) = at_source.next_page().await? {
                    kept.retain(|entry| {
                        !page.binary_search_by_key(&entry.id, |it| it.id).is_ok_and(|at| page[at] == *entry)
                    });
                }
            }
            for entry in &kept {
                let is_at_source =
                    self.source.is_some() && job.source.entry(key, entry.id).await?.as_ref() == Some(entry);
                if !is_at_source && read::entry(&job.target, key, entry.id).await?.as_ref() != Some(entry) {
                    self.add(entry, Place::Groups)?;
                }
            }
        }
        Ok(())
    }

    fn add(&self, entry: &Entry, place: Place) -> Result<()> {
        let section = section_of(entry.id, self.source.map(|it| &it.summary), self.complete_at);
        self.job.saved.add_entry(section, self.key_at_target(), entry, place)
    }

    async fn save_delayed(&self) -> Result<()> {
        let Self { job, key, .. } = *self;
        let policies = read::policies(&job.target, key, &Summary::default()).await?;
        let mut next = (policies.delayed > 0).then_some(EntryId::MIN);
        while let Some(start) = next {
            let mut delayed = queues::delayed_page(&job.target, key, start).await?;
            next = delayed.last().and_then(|last| last.id.successor());
            if self.source.is_some() {
                delayed = queues::retain_unknown(job, key, delayed).await?;
            }
            for entry in &mut delayed {
                if let Some(field) = policies.delay_field() {
                    set_due_time(entry, field);
                }
                job.saved.add_entry(Section::Entries, self.key_at_target(), entry, Place::Delayed)?;
            }
        }
        Ok(())
    }

    fn key_at_target(&self) -> Key {
        Key { database: self.job.databases.at_target(self.key.database), name: self.key.name.clone() }
    }
}

/// The entry gets a new id when it is loaded, and a relative delay would begin again.
fn set_due_time(entry: &mut Entry, field: &[u8]) {
    let due = entry.id.ms.to_string().into_bytes();
    match entry.fields.as_chunks_mut().0.iter_mut().find(|[name, _]| name == field) {
        Some([_, value]) => *value = due,
        None => entry.fields.extend([field.to_vec(), due]),
    }
}

/// Loading an entry that the source has had would repeat its job. In doubt, an entry counts as one that the source has never had.
fn section_of(id: EntryId, source: Option<&Summary>, complete_at: Option<u64>) -> Section {
    let is_old = Id(id)
        .time()
        .zip(complete_at)
        .is_some_and(|(added_at, complete_at)| added_at + IN_FLIGHT_MS < complete_at);
    let may_be_removed = source.is_none_or(|source| {
        let is_trimmed = id <= source.last_id && source.oldest.is_none_or(|oldest| id < oldest);
        is_trimmed || source.counters.is_some_and(|counters| id <= counters.max_deleted)
    });
    if is_old && may_be_removed { Section::OlderEntries } else { Section::Entries }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_entry_that_the_source_can_have_removed_is_set_aside() {
        let now = 1_800_000_000_000;
        let id = |age_s: u64| EntryId::new(now - 1000 * age_s, 0);
        let source = Summary { oldest: Some(id(60)), last_id: id(0), ..Summary::default() };
        assert_eq!(section_of(id(61), Some(&source), Some(now)), Section::OlderEntries);
        assert_eq!(section_of(id(59), Some(&source), Some(now)), Section::Entries);
        assert_eq!(section_of(id(61), Some(&source), None), Section::Entries);
        assert_eq!(section_of(id(5), None, Some(now)), Section::Entries);
        assert_eq!(section_of(EntryId::new(7, 0), None, Some(now)), Section::Entries);
    }
}
