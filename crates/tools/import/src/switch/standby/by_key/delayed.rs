//! Copies delayed entries to a standby.
//!
//! They are read later than the stream. So the stream's newer entries and policies must precede each batch, or a delayed entry could
//! overtake them after a promotion. That also copies an entry that has become due between the two readings.

use std::collections::BTreeMap;

use rivermark_types::EntryId;
use rivermark_types::limits::BATCH_BYTES_TARGET;
use tokio::try_join;

use crate::fault::Result;
use crate::job::Writer;
use crate::paging::Span;
use crate::queues::tables::{Row, Table};
use crate::queues::{delayed_page, last_delayed};

/// `append` adds the source's entries after the id `copied`, and returns its last id. A writer without a barrier removes nothing.
pub(super) async fn copy(
    writer: &Writer<'_>,
    copied: EntryId,
    append: impl AsyncFn() -> Result<EntryId>,
) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let source = job.source.cluster();
    let (at_source, at_target) = try_join!(last_delayed(source, key), last_delayed(&job.target, key))?;
    let end = at_source.max(at_target);
    if end == EntryId::MIN {
        return append().await.map(drop);
    }
    let _permit = job.reserve_for_delayed(writer.barrier.is_some()).await;
    let mut rest = Some(EntryId::MIN..=end);
    while rest.is_some() {
        let mut rows = next_batch(writer, &mut rest).await?;
        let last_id = append().await?;
        // These entries have become due meanwhile, unless XSETID has moved the last id past them.
        let is_passed = |id: EntryId, row: &Row| id > copied && id <= last_id && !row.source.is_empty();
        if let Some((first, _)) = rows.iter().find(|(id, row)| is_passed(**id, row)) {
            let page = delayed_page(source, key, *first).await?;
            let is_delayed = |id| page.binary_search_by_key(&id, |entry| entry.id).is_ok();
            rows.retain(|id, row| !is_passed(*id, row) || is_delayed(*id));
        }
        Table::Delayed.set_all(writer, rows).await?;
    }
    Ok(())
}

async fn next_batch(writer: &Writer<'_>, rest: &mut Option<Span>) -> Result<BTreeMap<EntryId, Row>> {
    let mut batch = BTreeMap::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES_TARGET
        && let Some(rows) = Table::Delayed.compare(writer.job, writer.key, rest).await?
    {
        for (id, row) in rows.into_iter().filter(|(_, row)| writer.barrier.is_some() || row.target.is_empty())
        {
            bytes += row.source.iter().chain(&row.target).map(|it| size_of_val(it) + it.len()).sum::<usize>();
            batch.insert(id, row);
        }
    }
    Ok(batch)
}
