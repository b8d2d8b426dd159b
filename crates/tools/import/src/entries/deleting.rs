//! Finds the entries that the source has deleted, and deletes them at the target. No server says which they are.

use rivermark_types::EntryId;
use tokio::try_join;

use super::{Mismatch, Pages};
use crate::fault::Result;
use crate::job::Writer;
use crate::model::Stream;
use crate::paging::{Order, Span};
use crate::plan::IDS_PER_COMMAND;
use crate::queues::kept::KeptEntries;
use crate::read;

/// Comparing this many entries takes fewer round trips than halving their span again and again.
const COMPARED_ENTRIES_MAX: usize = 500;

/// Stops after `surplus` entries if that is known. The search ends at the greatest deleted id if it can, and works from both ends,
/// because queues delete old entries and corrections delete recent ones.
pub(crate) async fn from_both_ends(writer: &Writer<'_>, source: &Stream, surplus: Option<u64>) -> Result<()> {
    let Writer { job, key, .. } = writer;
    let likely_end = source.summary.counters.map_or(source.summary.last_id, |counters| counters.max_deleted);
    let unlikely = surplus.map(|_| likely_end..=source.summary.last_id);
    let mut left = surplus.unwrap_or(u64::MAX);
    for span in [EntryId::MIN..=likely_end].into_iter().chain(unlikely) {
        let mut pages = Pages::new(job, key, source, span);
        for order in [Order::NewestFirst, Order::OldestFirst].into_iter().cycle() {
            let Some(Mismatch { only_at_target, .. }) = pages.compare(order).await? else { break };
            delete(writer, &only_at_target).await?;
            left = left.saturating_sub(only_at_target.len() as u64);
            if left == 0 {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// For a standby, whose source never stops changing. [`from_both_ends`] would count later deletions and trims, and stop before it has
/// found the earlier ones. This search halves each span in which the standby has more entries than the source.
pub(crate) async fn by_counts(writer: &Writer<'_>, source: &Stream, span: Span) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let mut spans = vec![span];
    let mut found = Vec::new();
    while let Some(span) = spans.pop() {
        let (wanted, present) = try_join!(
            read::count_in(job.source.cluster(), key, span.clone()),
            read::count_in(&job.target, key, span.clone())
        )?;
        let surplus = present.saturating_sub(wanted);
        if surplus == 0 {
            continue;
        }
        if wanted > surplus.max(COMPARED_ENTRIES_MAX as u64) {
            // The lower half is searched first, so that the ids are found in order.
            spans.extend(halves(&span).into_iter().rev());
            continue;
        }
        let mut pages = Pages::new(job, key, source, span).starting_with(COMPARED_ENTRIES_MAX);
        while let Some(Mismatch { only_at_target, .. }) = pages.compare(Order::OldestFirst).await? {
            found.extend(only_at_target);
            if found.len() >= IDS_PER_COMMAND {
                delete(writer, &without_trimmed_jobs(writer, std::mem::take(&mut found)).await?).await?;
            }
        }
    }
    delete(writer, &without_trimmed_jobs(writer, found).await?).await
}

/// The span must have at least two ids.
fn halves(span: &Span) -> [Span; 2] {
    let start = *span.start();
    let end = *span.end();
    let middle = if start.ms == end.ms {
        EntryId::new(start.ms, start.seq.midpoint(end.seq))
    } else {
        EntryId::new(start.ms.midpoint(end.ms), u64::MAX)
    };
    [start..=middle, middle.successor().unwrap_or(end)..=end]
}

/// XDEL would discard a job that the source has trimmed a moment ago. The next pass trims its entry instead. The ids must be in order.
async fn without_trimmed_jobs(writer: &Writer<'_>, mut ids: Vec<EntryId>) -> Result<Vec<EntryId>> {
    let Writer { job, key, .. } = *writer;
    let Some((&first, &last)) = ids.first().zip(ids.last()) else { return Ok(ids) };
    let trimmed = first..=last.min(job.source_stream(key).await?.unwrap_or_default().summary.last_trimmed());
    if trimmed.is_empty() {
        return Ok(ids);
    }
    let mut kept = KeptEntries::of_stream(job.source.cluster(), key, trimmed).await?;
    let _permit = job.reserve_for_group(kept.pending).await;
    while let Some(page) = kept.next_page().await? {
        ids.retain(|id| page.binary_search_by_key(id, |entry| entry.id).is_err());
    }
    Ok(ids)
}

async fn delete(writer: &Writer<'_>, ids: &[EntryId]) -> Result<()> {
    let command = |ids: &[EntryId]| {
        writer.key.command("XDEL").arg(ids.iter().map(EntryId::to_string).collect::<Vec<_>>()).take()
    };
    writer.apply(ids.chunks(IDS_PER_COMMAND).map(command).collect()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_cover_their_span_and_neither_is_empty() {
        let numbers = [0, 1, 2, u64::MAX - 1, u64::MAX];
        let ids = numbers.map(|ms| numbers.map(|seq| EntryId::new(ms, seq))).concat();
        for (at, start) in ids.iter().enumerate() {
            for end in &ids[at + 1..] {
                let [low, high] = halves(&(*start..=*end));
                assert!(!low.is_empty() && !high.is_empty(), "{start} to {end}");
                assert_eq!(
                    (low.start(), low.end().successor(), high.end()),
                    (start, Some(*high.start()), end)
                );
            }
        }
    }
}
