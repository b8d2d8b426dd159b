//! Reads and compares the entries of a stream, page by page.

pub(crate) mod appending;
pub(crate) mod deleting;

use std::collections::BTreeMap;

use rivermark_types::EntryId;
use tokio::sync::SemaphorePermit;
use tokio::try_join;

use crate::fault::Result;
use crate::job::Job;
use crate::model::{Entry, Key, Stream};
use crate::paging::{FEW_ENTRIES, Order, Page, PageRequest, Span};
use crate::read;

/// Pages start small, because the sizes of the entries are not known yet.
const FIRST_PAGE_ENTRIES: u64 = 100;
const PAGE_ENTRIES_MAX: usize = 2000;
/// Pages of a stream below this size need no byte limit, which would cost Redis ten times the work.
const SMALL_STREAM_BYTES: u64 = 8 << 20;
/// Longer streams are not measured, because that would block Redis.
const MEASURED_ENTRIES_MAX: u64 = 100_000;

/// Iterates over a span of ids in pages, from either end.
pub(crate) struct Pages<'a> {
    job: &'a Job<'a>,
    key: &'a Key,
    /// The part of the span that has not been read yet.
    rest: Option<Span>,
    entry_bytes: usize,
    count_max: usize,
    /// `None` until the stream is measured.
    is_small: Option<bool>,
}

/// How a page differs between the two sides.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Mismatch {
    pub only_at_target: Vec<EntryId>,
    pub missing: Vec<EntryId>,
    pub too_large: Vec<EntryId>,
    pub unequal: Vec<EntryId>,
}

impl<'a> Pages<'a> {
    /// Begins to read a span, without the entries before `--since`.
    pub fn new(job: &'a Job<'a>, key: &'a Key, source: &Stream, span: Span) -> Self {
        let rest = Some(job.arguments.since.max(*span.start())..=*span.end()).filter(|span| !span.is_empty());
        // Request one more than the length: a page that is not full proves that nothing follows.
        let count_max = source.summary.length.saturating_add(1).min(FIRST_PAGE_ENTRIES) as usize;
        let is_small = (source.summary.length > MEASURED_ENTRIES_MAX).then_some(false);
        Self { job, key, rest, entry_bytes: source.entry_bytes, count_max, is_small }
    }

    /// Begins to read a span, including the entries before `--since`.
    pub fn whole(job: &'a Job<'a>, key: &'a Key, source: &Stream, span: Span) -> Self {
        Self { rest: Some(span.clone()), ..Self::new(job, key, source, span) }
    }

    pub fn starting_with(self, count_max: usize) -> Self {
        Self { count_max, ..self }
    }

    fn next_request(&mut self, order: Order) -> Option<PageRequest> {
        let bytes = self.job.page_bytes();
        let count = (bytes / self.entry_bytes.max(1)).clamp(1, self.count_max);
        // With headroom in bytes, the count ends most pages, so the pages of both sides end at the same entry.
        Some(PageRequest { span: self.rest.take()?, order, count, bytes: 2 * bytes })
    }

    async fn for_source(&mut self, request: &PageRequest) -> Result<PageRequest> {
        if let Some(live) =
            self.job.source.live().filter(|_| self.is_small.is_none() && request.count > FEW_ENTRIES)
        {
            let usage = read::memory_usage(&live.server, self.key).await?;
            self.is_small = Some(usage.is_some_and(|bytes| bytes <= SMALL_STREAM_BYTES));
        }
        let bytes = if self.is_small == Some(true) { usize::MAX } else { request.bytes };
        Ok(PageRequest { bytes, ..request.clone() })
    }

    async fn adapt_to(&mut self, page: &[Entry]) {
        let bytes = total_bytes(page);
        self.entry_bytes = bytes.checked_div(page.len()).unwrap_or(self.entry_bytes);
        self.count_max = (self.count_max * 4).min(PAGE_ENTRIES_MAX);
        self.job.throttle(bytes).await;
    }

    /// Reads the next entries of the source. Returns them with the permit for their memory.
    pub async fn read(&mut self) -> Result<Option<(Vec<Entry>, SemaphorePermit<'a>)>> {
        let Some(request) = self.next_request(Order::OldestFirst) else { return Ok(None) };
        let request = self.for_source(&request).await?;
        let permit = self.job.reserve_entry_bytes(request.count * self.entry_bytes).await;
        let page = self.job.source.page(self.key, &request).await?;
        self.rest = split(&request.span, request.order, &[&page]).1;
        self.adapt_to(&page.entries).await;
        Ok(Some((page.entries, permit)))
    }

    /// Compares the next entries of both sides.
    pub async fn compare(&mut self, order: Order) -> Result<Option<Mismatch>> {
        let Some(request) = self.next_request(order) else { return Ok(None) };
        let job = self.job;
        let key = self.key;
        let source_request = self.for_source(&request).await?;
        let _permit = job.reserve_entry_bytes(2 * request.count * self.entry_bytes).await;
        let (source, target) = try_join!(
            job.source.page(key, &source_request),
            job.target_pager.page(&job.target, key, &request)
        )?;
        let (covered, rest) = split(&request.span, order, &[&source, &target]);
        self.rest = rest;
        self.adapt_to(&source.entries).await;
        job.progress.count_entries(source.entries.len(), total_bytes(&source.entries));
        Ok(Some(mismatch(&source.entries, &target.entries, &covered)))
    }
}

pub(crate) fn total_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::bytes).sum()
}

/// Splits a span into the part that all pages cover, and the rest.
fn split(span: &Span, order: Order, pages: &[&Page]) -> (Span, Option<Span>) {
    let start = *span.start();
    let end = *span.end();
    let reached = pages
        .iter()
        .filter(|page| !page.is_last)
        .filter_map(|page| page.entries.last())
        .map(|entry| entry.id);
    let (covered, rest) = match order {
        Order::OldestFirst => {
            let reached = reached.min().unwrap_or(end);
            (start..=reached, reached.successor().map(|next| next..=end))
        }
        Order::NewestFirst => {
            let reached = reached.max().unwrap_or(start);
            (reached..=end, reached.predecessor().map(|next| start..=next))
        }
    };
    (covered, rest.filter(|rest| !rest.is_empty()))
}

fn mismatch(source: &[Entry], target: &[Entry], covered: &Span) -> Mismatch {
    let mut found = Mismatch::default();
    if source == target {
        return found;
    }
    let is_covered = |entry: &&Entry| covered.contains(&entry.id);
    let mut copies: BTreeMap<_, _> =
        target.iter().filter(is_covered).map(|entry| (entry.id, entry)).collect();
    for entry in source.iter().filter(is_covered) {
        match copies.remove(&entry.id) {
            Some(copy) if copy == entry => {}
            Some(_) => found.unequal.push(entry.id),
            None if entry.may_be_too_large() => found.too_large.push(entry.id),
            None => found.missing.push(entry.id),
        }
    }
    found.only_at_target = copies.into_keys().collect();
    found
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn entry(ms: u64, bytes: usize) -> Entry {
        Entry { id: EntryId::new(ms, 0), fields: vec![b"f".into(), vec![0; bytes]] }
    }

    #[test]
    fn pages_from_both_ends_find_each_difference_once() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..300 {
            // Each side lacks an entry (0) or has one of two values.
            let rows: Vec<[usize; 2]> =
                (0..30).map(|_| [(); 2].map(|()| random.random_range(0..3))).collect();
            let mut rest = Some(EntryId::MIN..=EntryId::MAX);
            let mut found = Vec::new();
            while let Some(span) = rest {
                let order = if random.random() { Order::OldestFirst } else { Order::NewestFirst };
                let [source, target] = [0, 1].map(|side| {
                    let mut page: Vec<_> = (0..).zip(&rows).map(|(ms, row)| entry(ms, row[side])).collect();
                    page.retain(|entry| !entry.fields[1].is_empty() && span.contains(&entry.id));
                    if order == Order::NewestFirst {
                        page.reverse();
                    }
                    // A limit in bytes ends the pages of the two sides at different entries.
                    let count = random.random_range(1..8);
                    Page { is_last: page.len() < count, entries: page.into_iter().take(count).collect() }
                });
                let (covered, uncovered) = split(&span, order, &[&source, &target]);
                rest = uncovered;
                let page = mismatch(&source.entries, &target.entries, &covered);
                assert!(page.only_at_target.iter().all(|id| rows[id.ms as usize][0] == 0));
                found.extend([page.only_at_target, page.missing, page.unequal].concat());
            }
            found.sort();
            let differing = (0..).zip(&rows).filter(|(_, row)| row[0] != row[1]);
            assert_eq!(found, differing.map(|(ms, _)| EntryId::new(ms, 0)).collect::<Vec<_>>());
        }
    }
}
