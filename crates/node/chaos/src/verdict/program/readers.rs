//! Entries that a reader has passed without getting them, and that no claim can bring back.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::observation::FinalStream;
use rivermark_oracle::operation::{Acknowledgement, ReadFrom};
use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Case, Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Effect, Origin, Outcome, Record};
use crate::verdict::coverage::Generation;
use crate::verdict::fixes::{self, Fix};
use crate::verdict::payloads::Attribution;

pub fn never_received(
    generation: &Generation<'_>,
    attribution: &Attribution<'_>,
    run: &ProgramRun<'_>,
) -> Vec<Finding> {
    let Some(last) = generation.last.filter(|_| generation.unchecked.is_none()) else { return Vec::new() };
    let mut by_group: BTreeMap<Option<&str>, Vec<&Record>> = BTreeMap::new();
    for record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        by_group.entry(record.operation.group()).or_default().push(record);
    }
    // Trimmed entries count, but not those that the program has deleted by their ids.
    let mut entries: BTreeSet<EntryId> = attribution.entries.keys().copied().collect();
    for note in &generation.notes {
        if let Effect::Removal(Operation::Xdel { ids, .. }) = &note.effect {
            for id in ids {
                entries.remove(id);
            }
        }
    }
    let stream = generation.stream;
    let finding = |(group, records): (Option<&str>, Vec<&Record>)| {
        let (who, cases, fix) = match group {
            None => ("XREAD".to_owned(), skipped_by_tail(&records, last, run), fixes::resume_from_last_id()),
            Some(group) => {
                let cursor = *run.cursors.get(&(stream.to_owned(), group.to_owned()))?;
                let pending = last.groups.get(group)?.pending.iter().map(|pending| pending.id).collect();
                let (cases, fix) = missed_by_group(
                    &records,
                    &entries,
                    cursor,
                    &pending,
                    generation.automation.gives_up(group),
                    run,
                )?;
                (format!("group {group}"), cases, fix)
            }
        };
        let summary = |entries| format!("{entries} never received by {who} of {stream}");
        Finding::new(FindingKind::NeverReceived, cases, ["entry was", "entries were"], summary, fix)
    };
    by_group.into_iter().filter_map(finding).collect()
}

/// The entries between the last one before a fault, and the first that a read from `$` returned after it.
fn skipped_by_tail(records: &[&Record], last: &FinalStream, run: &ProgramRun<'_>) -> Vec<Case> {
    let received = received(records);
    let mut cases = Vec::new();
    // The newest entry that a read has returned, and when.
    let mut newest: Option<(EntryId, u64)> = None;
    for record in records.iter().filter(|record| record.exchange.was_received) {
        let (Operation::Xread { from, .. }, Some(first)) = (&record.operation, returned_ids(record).next())
        else {
            continue;
        };
        let at_ns = record.exchange.ended_ns;
        if let (ReadFrom::Newest, Some((before, since_ns))) = (from, newest)
            && run.faults.iter().any(|fault| fault.injected_ns <= at_ns && since_ns <= fault.healed_ns)
        {
            let after = &last.entries[last.entries.partition_point(|entry| entry.id <= before)..];
            let skipped = after
                .iter()
                .map(|entry| entry.id)
                .take_while(|id| *id < first)
                .filter(|id| !received.contains(id));
            cases.extend(
                skipped.map(|id| (at_ns, format!("{id}, which was skipped {}", moment(at_ns, run.faults)))),
            );
        }
        newest = newest.max(returned_ids(record).last().map(|id| (id, at_ns)));
    }
    cases
}

/// The entries from the group's first delivery to its cursor that it has neither received nor pending.
fn missed_by_group(
    records: &[&Record],
    entries: &BTreeSet<EntryId>,
    cursor: EntryId,
    pending: &BTreeSet<EntryId>,
    has_dead_letters: bool,
    run: &ProgramRun<'_>,
) -> Option<(Vec<Case>, Fix)> {
    let reads = || records.iter().filter(|record| matches!(record.operation, Operation::Xreadgroup { .. }));
    let (first, began_ns) =
        reads().filter_map(|read| Some((returned_ids(read).next()?, read.exchange.sent_ns))).min()?;
    let moved = records.iter().find(|record| {
        record.exchange.sent_ns > began_ns
            && matches!(record.operation, Operation::XgroupSetid { .. } | Operation::XgroupDestroy { .. })
    });
    // With the time at which its reply was lost, if it was in one.
    let mut missed: BTreeMap<EntryId, Option<u64>> = entries.iter().map(|id| (*id, None)).collect();
    for read in reads().rev().filter(|read| !read.exchange.was_received) {
        missed.extend(returned_ids(read).map(|id| (id, Some(read.exchange.ended_ns))));
    }
    let received = received(records);
    missed.retain(|id, _| (first..=cursor).contains(id) && !received.contains(id) && !pending.contains(id));
    let is_without_ack = |read: &&Record| {
        matches!(read.operation, Operation::Xreadgroup { acknowledgement: Acknowledgement::None, .. })
    };
    // A lost reply counts as a delivery, so its entries may be dead letters now. A read without any reply may have had every entry.
    if has_dead_letters && !reads().any(is_without_ack) {
        let has_unknown = reads().any(|read| matches!(read.outcome, Outcome::Unknown(_)));
        missed.retain(|_, lost_ns| lost_ns.is_none() && !has_unknown);
    }
    let cases = missed.into_iter().map(|(id, lost_ns)| match lost_ns {
        Some(at_ns) => (at_ns, format!("{id}, whose reply was lost {}", moment(at_ns, run.faults))),
        None => {
            (moved.map_or(began_ns, |moved| moved.exchange.ended_ns), format!("{id}, which was in no reply"))
        }
    });
    let fix = match moved {
        _ if reads().any(is_without_ack) => fixes::acknowledge(),
        Some(_) => fixes::keep_position(),
        None => fixes::keep_pending_entries(),
    };
    Some((cases.collect(), fix))
}

/// An acknowledged entry counts too, because the program may have got it in a way that is not recorded.
fn received(records: &[&Record]) -> BTreeSet<EntryId> {
    let mut received = BTreeSet::new();
    for record in records {
        if let Operation::Xack { ids, .. } = &record.operation {
            received.extend(ids);
        } else if record.exchange.was_received {
            received.extend(returned_ids(record));
        }
    }
    received
}

fn returned_ids(record: &Record) -> impl Iterator<Item = EntryId> {
    let (entries, deliveries) = match record.reply() {
        Some(Reply::Entries { entries }) => (&entries[..], &[][..]),
        Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => (&[][..], &entries[..]),
        _ => (&[][..], &[][..]),
    };
    entries.iter().map(|entry| entry.id).chain(deliveries.iter().map(|delivery| delivery.id))
}
