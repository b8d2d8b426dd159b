//! `rivermark queues`.

use rivermark_inspect::queues::{QueueListing, QueueRow, QueuesRequest};
use rivermark_output::human::{count, duration, rate};
use rivermark_output::say_err;

use crate::client::Client;
use crate::inspect::arguments::QueuesArguments;
use crate::inspect::repeat::{Verdict, repeat};
use crate::inspect::{lists, table};
use crate::table::{Table, or_unknown};

pub(crate) async fn run(client: &Client, arguments: &QueuesArguments) -> anyhow::Result<Verdict> {
    let selection = &arguments.selection.or_matching(arguments.names.as_ref());
    let limit = if selection.reverse { QueuesRequest::LIMIT_MAX } else { selection.limit };
    let request = QueuesRequest { pattern: selection.pattern.clone(), db: selection.db, limit };
    repeat(selection.watch, async || {
        let mut listing: QueueListing = client.ask(&request.path()).await?;
        if selection.reverse {
            listing.rows.reverse();
            listing.rows.truncate(selection.limit);
        }
        lists::show(&listing, selection, |listing| queue_table(listing).for_stdout())?;
        if listing.totals.queues > listing.rows.len() as u64 {
            let [shown, all] = [listing.rows.len() as u64, listing.totals.queues].map(count);
            say_err!("showing {shown} of {all} queues; --limit shows more");
        }
        if listing.is_partial {
            say_err!("there are too many long lists to follow them all; `rivermark keys --type list` finds the others");
        }
        for gap in &listing.gaps {
            say_err!("rivermark: {}", table::gap(gap));
        }
        Ok(if listing.gaps.iter().any(|gap| gap.as_of.is_none()) { Verdict::Unknown } else { Verdict::Done })
    })
    .await
}

pub(super) fn queue_table(listing: &QueueListing) -> Table {
    let cells = |row: &QueueRow| {
        [
            row.key.to_string(),
            row.state(listing.now).to_owned(),
            row.db.to_string(),
            count(row.length),
            or_unknown(row.added_per_second.map(rate)),
            or_unknown(row.removed_per_second.map(rate)),
            count(row.waiting),
            or_unknown(
                row.last_popped_at.map(|at| format!("{} ago", duration(listing.now.saturating_sub(at)))),
            ),
        ]
    };
    Table::new(
        ["LIST", "STATE", "DB", "LENGTH", "IN/S", "OUT/S", "WAITING", "LAST POP"],
        2,
        listing.rows.iter().map(cells),
    )
}
