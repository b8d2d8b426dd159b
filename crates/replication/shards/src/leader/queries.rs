//! Answers queries from a replica's machine without blocking other work: heavy ones, and those that need the disk, run on
//! another thread, on a clone.

use std::sync::Arc;

use rivermark_commands::command::{Fence, FirstEntry, MoveWatermarks};
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Blobs, CachedOnly, Outcome, Query, Rejection, Tally, Tiered};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{LostEntries, ReadColdError, Replica, drop_in_background};
use rivermark_stream::Machine;
use rivermark_stream::damage;
use rivermark_types::limits::LIGHT_ANSWERS_BYTES_MAX;
use rivermark_types::{EntryId, Stamp};
use tokio::task::consume_budget;

use super::read_scripts::ReadScripts;
use super::read_threads::{ReadKind, ReadPermit, ReadThreads};
use crate::counters::Counters;
use crate::endpoint::{QueryAnswer, Refusal};

/// Which queries a replica answers.
#[derive(Clone, Copy)]
pub(crate) enum Effort<'a> {
    Any(&'a Arc<ReadThreads>, &'a ReadScripts),
    /// Heavy queries, and those that need the disk, are refused.
    Light,
}

/// Refuses all queries unless the shard has the slot epoch that they were planned for. It is checked last: a router is never ahead
/// of the shard, so an epoch that is right then was right for each query.
pub(crate) async fn answer(
    replica: &Replica,
    queries: &[Query],
    stamp: Stamp,
    effort: Effort<'_>,
    counters: &Counters,
) -> QueryAnswer {
    let (planned, asked) = split_slot_epoch(queries);
    let epoch = replica.load_epoch();
    let answer = answer_with_watermarks(replica, asked, stamp, effort, counters).await;
    // The replica has fallen behind since the read began.
    if epoch.is_none() || replica.load_epoch() != epoch {
        return Err(Refusal::Overloaded);
    }
    if replica.with_machine(Machine::slot_epoch) == planned || mutants::is_on(Mutant::IgnoreSlotEpoch) {
        return answer;
    }
    refusal_of_outdated(queries).map_or(answer, Ok)
}

/// The answer to queries that were planned for another slot epoch. `None` if they do not depend on slots.
pub(crate) fn refusal_of_outdated(queries: &[Query]) -> Option<Vec<Outcome>> {
    let (_, asked) = split_slot_epoch(queries);
    let needs_no_slots = |query: &Query| query.fence() == Fence::Exempt;
    (!asked.iter().all(needs_no_slots)).then(|| vec![Outcome::Rejected(Rejection::Resharded); asked.len()])
}

fn split_slot_epoch(queries: &[Query]) -> (u64, &[Query]) {
    if let [asked @ .., Query::SlotEpoch(epoch)] = queries { (*epoch, asked) } else { (0, queries) }
}

async fn answer_with_watermarks(
    replica: &Replica,
    queries: &[Query],
    stamp: Stamp,
    effort: Effort<'_>,
    counters: &Counters,
) -> QueryAnswer {
    let Some((Query::MoveWatermarks, queries)) = queries.split_last() else {
        return answer_each(replica, queries, stamp, effort, counters).await;
    };
    let before = replica.with_machine(Machine::move_watermarks);
    let mut outcomes = answer_each(replica, queries, stamp, effort, counters).await?;
    let after = replica.with_machine(Machine::move_watermarks);
    outcomes.push(Outcome::MoveWatermarks(MoveWatermarks::between(&before, after)));
    Ok(outcomes)
}

async fn answer_each(
    replica: &Replica,
    queries: &[Query],
    stamp: Stamp,
    effort: Effort<'_>,
    counters: &Counters,
) -> QueryAnswer {
    let (mut room, mut first) = if let Some(Query::ReadBatch(first)) = queries.last() {
        (LIGHT_ANSWERS_BYTES_MAX, *first)
    } else {
        (usize::MAX, FirstEntry::Always)
    };
    let mut outcomes = Vec::with_capacity(queries.len());
    // The machine is released after each query, so that writes need not wait for a series of them.
    for query in queries {
        if let Query::Script(call) = query {
            let Effort::Any(_, scripts) = effort else { return Err(Refusal::Overloaded) };
            // The size of its reply is known only afterwards.
            if room == 0 && first == FirstEntry::IfItFits {
                outcomes.push(Outcome::Integer(0));
                break;
            }
            let outcome = Box::pin(scripts.run(replica, stamp, call)).await;
            room = room.saturating_sub(outcome.bulk_bytes());
            first = FirstEntry::IfItFits;
            outcomes.push(outcome);
            continue;
        }
        let weight = replica.with_machine(|machine: &Machine| {
            machine.estimate_bytes(machine.time_at(stamp), query, replica.blobs())
        });
        if weight > room && first == FirstEntry::IfItFits {
            let bytes = reply_bytes(replica, stamp, query).unwrap_or(weight);
            outcomes.push(Outcome::Integer(i64::try_from(bytes).unwrap_or(i64::MAX)));
            break;
        }
        room = room.saturating_sub(weight);
        first = FirstEntry::IfItFits;
        let in_memory = |machine: &Machine| {
            let now = machine.time_at(stamp);
            // If a blob is not cached, the query runs again on a clone, and reads from the disk.
            let outcome = machine.try_query(now, query, &CachedOnly(replica.blobs())).ok()?;
            Some((machine.lookups(now, query), outcome))
        };
        let is_light = weight <= LIGHT_ANSWERS_BYTES_MAX;
        let (lookups, outcome) = match is_light.then(|| replica.with_machine(in_memory)).flatten() {
            Some(answered) => answered,
            None => {
                let Effort::Any(threads, _) = effort else { return Err(Refusal::Overloaded) };
                let kind = match query {
                    _ if is_light => ReadKind::Cold,
                    Query::XRangeByScore(_) => ReadKind::Scan,
                    _ => ReadKind::Heavy,
                };
                Box::pin(async { answer_on_clone(replica, stamp, query, threads.admit(kind).await).await })
                    .await?
            }
        };
        counters.count(&lookups);
        outcomes.push(outcome);
        consume_budget().await;
    }
    Ok(outcomes)
}

/// The size of a reply that is far smaller than the work for it. The router reserves this much of `maxmemory-clients` while it waits.
fn reply_bytes(replica: &Replica, stamp: Stamp, query: &Query) -> Option<usize> {
    let Query::XRangeByScore(scan) = query else { return None };
    let key = scan.key.clone();
    let count = Some(scan.count?);
    let direction = Direction::Forward;
    let as_many = Query::XRange(XRange { key, start: EntryId::MIN, end: EntryId::MAX, count, direction });
    Some(replica.with_machine(|machine: &Machine| {
        machine.estimate_bytes(machine.time_at(stamp), &as_many, replica.blobs())
    }))
}

async fn answer_on_clone(
    replica: &Replica,
    stamp: Stamp,
    query: &Query,
    permit: ReadPermit,
) -> Result<(Tally, Outcome), Refusal> {
    let (clone, blobs) = replica.with_pinned(|machine: &Machine| machine.clone_for(query));
    let now = clone.time_at(stamp);
    let owned = query.clone();
    let ask = move |clone: &mut Machine, blobs: &dyn Blobs| {
        clone.try_query(now, &owned, &permit.watch(blobs)).or_else(|missing| {
            // That needs no other replica to confirm it.
            let recorded =
                clone.locate(missing.0, blobs).and_then(|found| damage::recorded_range(clone, &found));
            recorded
                .map(|(first, last)| Outcome::Rejected(Rejection::EntriesDamaged(first, last)))
                .ok_or(missing)
        })
    };
    match blobs.read(clone, ask).await {
        Ok((clone, outcome)) => {
            let lookups = clone.lookups(now, query);
            replica.with_machine(|machine: &Machine| machine.adopt_index(&clone, query, replica.blobs()));
            // The clone may hold the last reference to large streams.
            if clone.memory_bytes() > LIGHT_ANSWERS_BYTES_MAX {
                drop_in_background(clone);
            }
            Ok((lookups, outcome))
        }
        Err(ReadColdError::Lost(clone, blob)) => {
            // Until the replica has found out how far the damage goes, the router retries. The blob may also be missing only
            // because it has been replaced since.
            let found = blobs.read(clone, move |clone, blobs| Ok(clone.locate(blob, blobs))).await;
            let (Ok((_, Some(found))), LostEntries::Located(lost)) = (found, replica.lost_entries()) else {
                return Err(Refusal::Overloaded);
            };
            let around = lost
                .iter()
                .find(|lost| lost.key == found.key && lost.first <= found.first && found.last <= lost.last);
            let around = around.ok_or(Refusal::Overloaded)?;
            Ok((Tally::default(), Outcome::Rejected(Rejection::EntriesDamaged(around.first, around.last))))
        }
        Err(ReadColdError::Unavailable) => Err(Refusal::Overloaded),
    }
}
