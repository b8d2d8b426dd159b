//! Answers queries from a replica's machine without blocking other work: heavy ones run on another thread, on a copy.

use rivermark_commands::command::{FirstEntry, MoveWatermarks};
use rivermark_commands::{Outcome, Query};
use rivermark_raft::{Replica, drop_in_background, offload};
use rivermark_stream::Machine;
use rivermark_types::limits::LIGHT_ANSWERS_BYTES_MAX;
use tokio::sync::Semaphore;
use tokio::task::consume_budget;

use crate::counters::Counters;
use crate::endpoint::{QueryAnswer, Refusal};

/// Heavy reads run one at a time, to leave CPU foreverything else.
static HEAVY_READS: Semaphore = Semaphore::const_new(1);

pub(super) async fn answer(replica: &Replica, queries: &[Query], counters: &Counters) -> QueryAnswer {
    let Some((Query::MoveWatermarks, queries)) = queries.split_last() else {
        return answer_each(replica, queries, counters).await;
    };
    let before = replica.with_machine(Machine::move_watermarks);
    let mut outcomes = answer_each(replica, queries, counters).await?;
    let after = replica.with_machine(Machine::move_watermarks);
    outcomes.push(Outcome::MoveWatermarks(MoveWatermarks::between(&before, after)));
    Ok(outcomes)
}

async fn answer_each(replica: &Replica, queries: &[Query], counters: &Counters) -> QueryAnswer {
    let now = replica.now();
    let (mut room, mut first) = match queries.last() {
        Some(Query::ReadBatch(first)) => (LIGHT_ANSWERS_BYTES_MAX, *first),
        _ => (usize::MAX, FirstEntry::Always),
    };
    let mut outcomes = Vec::with_capacity(queries.len());
    // The machine is released after each query, so that writes need not wait for a series of them.
    for query in queries {
        let weight = replica.with_machine(|machine: &Machine| machine.estimate_bytes(now, query));
        if weight > room && first == FirstEntry::IfItFits {
            outcomes.push(Outcome::Integer(i64::try_from(weight).unwrap_or(i64::MAX)));
            break;
        }
        (room, first) = (room.saturating_sub(weight), FirstEntry::IfItFits);
        let read =
            move |machine: &Machine, query: &Query| (machine.lookups(now, query), machine.query(now, query));
        let (lookups, outcome) = if weight <= LIGHT_ANSWERS_BYTES_MAX {
            replica.with_machine(|machine: &Machine| read(machine, query))
        } else {
            let _permit = HEAVY_READS.acquire().await;
            let (copy, owned_query) = (replica.with_machine(Machine::clone), query.clone());
            let reading = offload(move || (read(&copy, &owned_query), copy));
            let (answered, copy) = reading.await.map_err(|_| Refusal::ShuttingDown)?;
            replica.with_machine(|machine: &Machine| machine.adopt_index(&copy, query));
            // The copy may hold the last reference to large streams.
            drop_in_background(copy);
            answered
        };
        counters.count(&lookups);
        outcomes.push(outcome);
        consume_budget().await;
    }
    Ok(outcomes)
}
