//! Answers queries from a replica's machine, without holding up others: heavy ones on another thread, from a copy.

use rivermark_commands::command::{FirstEntry, MoveWatermarks};
use rivermark_commands::{Outcome, Query};
use rivermark_raft::Replica;
use rivermark_stream::Machine;
use rivermark_types::limits::LIGHT_ANSWERS_BYTES_MAX;
use tokio::sync::Semaphore;
use tokio::task::{consume_budget, spawn_blocking};

use crate::counters::Counters;
use crate::endpoint::{QueryAnswer, Refusal};

/// Heavy reads take turns, so that they leave processors to everything else.
static HEAVY: Semaphore = Semaphore::const_new(1);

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
        Some(Query::Portion(first)) => (LIGHT_ANSWERS_BYTES_MAX, *first),
        _ => (usize::MAX, FirstEntry::Always),
    };
    let mut outcomes = Vec::with_capacity(queries.len());
    // The machine is released after each query, so that writes need not wait for a series of them.
    for query in queries {
        let weight = replica.with_machine(|machine: &Machine| machine.weigh(now, query));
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
            let _turn = HEAVY.acquire().await;
            let (copy, asked) = (replica.with_machine(Machine::clone), query.clone());
            let reading = spawn_blocking(move || (read(&copy, &asked), copy));
            let (answered, copy) = reading.await.map_err(|_| Refusal::ShuttingDown)?;
            replica.with_machine(|machine: &Machine| machine.adopt_index(&copy, query));
            // It may be all that is left of large streams.
            spawn_blocking(move || drop(copy));
            answered
        };
        counters.count(&lookups);
        outcomes.push(outcome);
        consume_budget().await;
    }
    Ok(outcomes)
}
