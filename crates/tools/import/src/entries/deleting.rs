//! Finds the entries that the source has deleted, and deletes them at the target. No server says which they are.

use rivermark_types::EntryId;

use super::{Mismatch, Pages};
use crate::fault::Result;
use crate::job::Writer;
use crate::model::Stream;
use crate::paging::Order;
use crate::plan::IDS_PER_COMMAND;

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

async fn delete(writer: &Writer<'_>, ids: &[EntryId]) -> Result<()> {
    let command = |ids: &[EntryId]| {
        writer.key.command("XDEL").arg(ids.iter().map(EntryId::to_string).collect::<Vec<_>>()).take()
    };
    writer.apply(ids.chunks(IDS_PER_COMMAND).map(command).collect()).await
}
