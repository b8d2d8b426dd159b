//! `rivermark queues`.

use rivermark_inspect::queues::{QueueListing, QueueRow, QueuesRequest};
use rivermark_output::human::{count, duration, rate};
use rivermark_output::say_err;

use crate::client::{Client, Failure};
use crate::inspect::arguments::QueuesArguments;
use crate::inspect::condition::QueueCondition;
use crate::inspect::repeat::{Verdict, repeat};
use crate::inspect::table::stream_name;
use crate::inspect::{lists, table};
use crate::table::{ReportFormat, Table, or_unknown};

pub(crate) async fn run(client: &Client, arguments: &QueuesArguments) -> anyhow::Result<Verdict> {
    let QueuesArguments { names, all, fail_if, fail_if_empty, selection, .. } = arguments;
    let selection = &selection.or_matching(names.as_ref());
    let is_table = selection.format == ReportFormat::Table;
    let every_queue = QueuesRequest {
        pattern: selection.pattern.clone(),
        db: selection.db,
        ..QueuesRequest::folded(QueuesRequest::LIMIT_MAX)
    };
    let limit = if selection.reverse { QueuesRequest::LIMIT_MAX } else { selection.limit };
    // Programs rely on a row for each list in JSON.
    let request = QueuesRequest { limit, is_folded: is_table && !all, ..every_queue.clone() };
    repeat(selection.watch, async || {
        let mut listing = fetch(client, &request).await?;
        if selection.reverse {
            listing.rows.reverse();
            listing.rows.truncate(selection.limit);
        }
        lists::show(&listing, selection, |listing| queue_table(listing).for_stdout())?;
        if is_table {
            for line in listing.rows.iter().filter_map(|row| problem(row, listing.now)) {
                say_err!("rivermark: {line}");
            }
        }
        if listing.totals.queues > listing.rows.len() as u64 {
            let [shown, all] = [listing.rows.len() as u64, listing.totals.queues].map(count);
            say_err!("showing {shown} of {all} queues; --limit shows more");
        }
        if listing.is_partial {
            say_err!("there are too many queues and long lists to follow them all; `rivermark keys --type list` finds the others");
        }
        for gap in &listing.gaps {
            say_err!("rivermark: {}", table::gap(gap));
        }
        if listing.gaps.is_empty() && listing.totals.queues == 0 {
            return Ok(lists::of_nothing("queue", !fail_if.is_empty(), *fail_if_empty));
        }
        if !fail_if.is_empty() {
            return Ok(check(&fetch(client, &every_queue).await?, fail_if));
        }
        Ok(if listing.gaps.iter().any(|gap| gap.as_of.is_none()) { Verdict::Unknown } else { Verdict::Done })
    })
    .await
}

/// A node of an earlier release cannot fold its rows.
pub(super) async fn fetch(client: &Client, request: &QueuesRequest) -> anyhow::Result<QueueListing> {
    let mut listing = client.ask::<QueueListing>(&request.path()).await;
    if request.is_folded
        && listing.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(Failure::Refused(_))))
    {
        listing = client.ask(&QueuesRequest { is_folded: false, ..request.clone() }.path()).await;
    }
    Ok(listing?.with_states())
}

fn check(listing: &QueueListing, conditions: &[QueueCondition]) -> Verdict {
    for condition in conditions {
        if let Some(row) = listing.rows.iter().find(|row| condition.holds_for(row)) {
            say_err!("rivermark: queue {} matches {}", stream_name(&row.key, row.db), condition.typed);
            return Verdict::Failed;
        }
    }
    let is_complete = listing.gaps.is_empty()
        && !listing.lacks_queues
        && listing.totals.queues == listing.rows.len() as u64;
    if is_complete { Verdict::Done } else { Verdict::Unknown }
}

/// What is wrong with a queue, and what to do.
pub(super) fn problem(row: &QueueRow, now: u64) -> Option<String> {
    Some(format!(
        "queue {}: {} {}",
        stream_name(&row.key, row.db),
        row.symptom(now)?,
        row.causes.first()?.advice
    ))
}

pub(super) fn queue_table(listing: &QueueListing) -> Table {
    let cells = |row: &QueueRow| {
        [
            row.key.to_string(),
            row.state.name().to_owned(),
            row.db.to_string(),
            count(row.jobs.waiting),
            or_unknown(row.added_per_second.map(rate)),
            or_unknown(row.removed_per_second.map(rate)),
            count(row.waiting),
            or_unknown(row.wait_ms.map(duration)),
            or_unknown(row.jobs.active.map(count)),
            or_unknown(row.jobs.delayed.map(count)),
            or_unknown(row.jobs.failed.map(count)),
            or_unknown(row.library.clone()),
            table::ago(listing.now, row.last_popped_at),
        ]
    };
    let header = [
        "QUEUE", "STATE", "DB", "WAITING", "IN/S", "OUT/S", "IDLE", "WAIT", "ACTIVE", "DELAYED", "FAILED",
        "LIBRARY", "LAST POP",
    ];
    Table::new(header, 2, listing.rows.iter().map(cells))
}
