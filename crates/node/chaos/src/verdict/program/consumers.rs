//! What the program's consumers left undone.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::operation::{Acknowledgement, GroupFrom};
use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Origin, Record, Recording};
use crate::verdict::coverage::Generation;
use crate::verdict::{cures, recovery};

pub fn never_acknowledged(
    recording: &Recording,
    generation: &Generation<'_>,
    run: &ProgramRun<'_>,
) -> Vec<Finding> {
    let stream = generation.stream;
    let mut first_deliveries: BTreeMap<(&str, EntryId), (u64, bool)> = BTreeMap::new();
    let mut groups = BTreeSet::new();
    for record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        let Operation::Xreadgroup { group, .. } = &record.operation else { continue };
        groups.insert(group);
        if let Some(Reply::Deliveries { entries }) = record.reply() {
            let delivery = (record.exchange.ended_ns, record.exchange.was_received);
            entries
                .iter()
                .for_each(|entry| _ = first_deliveries.entry((group, entry.id)).or_insert(delivery));
        }
    }
    let of_group = |group: &String| {
        let cursor = run.cursors.get(&(stream.to_owned(), group.clone()))?;
        let stuck =
            generation.last?.groups.get(group)?.pending.iter().filter(|pending| pending.id <= *cursor);
        let cases = stuck.map(|pending| {
            let (at_ns, how) = match first_deliveries.get(&(group, pending.id)) {
                Some((at_ns, true)) => (*at_ns, format!("received it {}", moment(*at_ns, run.faults))),
                Some((at_ns, false)) => {
                    (*at_ns, format!("did not get the reply {}", moment(*at_ns, run.faults)))
                }
                None => (0, "did not get the reply".to_owned()),
            };
            (at_ns, format!("{} is pending for {}, which {how}", pending.id, pending.consumer))
        });
        let claims = generation
            .records
            .iter()
            .any(|record| record.operation.group() == Some(group) && record.claim_idle_ms().is_some());
        let cure = if claims {
            cures::repair_claim_loop()
        } else {
            cures::add_claim_loop(&recording.key_name(stream), group)
        };
        let summary =
            |entries| format!("{entries} delivered to group {group} of {stream} and never acknowledged");
        Finding::new(
            FindingKind::NeverAcknowledged,
            cases.collect(),
            ["entry was", "entries were"],
            summary,
            cure,
        )
    };
    groups.into_iter().filter_map(of_group).collect()
}

/// Entries whose delivery was lost, and that no consumer can get any more.
pub fn never_received(generation: &Generation<'_>, run: &ProgramRun<'_>) -> Vec<Finding> {
    let stream = generation.stream;
    let records = || generation.records.iter().filter(|record| record.exchange.origin == Origin::Program);
    // By group; `None` for reads without one.
    let mut handled: BTreeSet<(Option<&str>, EntryId)> = BTreeSet::new();
    let mut newest_read = None;
    for record in records() {
        let group = record.operation.group();
        if let Operation::Xack { ids, .. } = &record.operation {
            handled.extend(ids.iter().map(|id| (group, *id)));
        } else if record.exchange.was_received {
            handled.extend(returned_ids(record).map(|id| (group, id)));
        }
        if matches!(record.operation, Operation::Xread { .. }) && record.exchange.was_received {
            newest_read = newest_read.max(returned_ids(record).max());
        }
    }
    let groups = generation.last.map(|last| &last.groups);
    for (name, group) in groups.into_iter().flatten() {
        handled.extend(group.pending.iter().map(|pending| (Some(name.as_str()), pending.id)));
    }
    let [mut without_ack, mut dropped, mut skipped] = [const { Vec::new() }; 3];
    for record in records().filter(|record| !record.exchange.was_received) {
        let (at_ns, group) = (record.exchange.ended_ns, record.operation.group());
        let is_checked = generation.unchecked.is_none() && at_ns < run.healed_ns;
        for id in returned_ids(record) {
            let cases = match &record.operation {
                Operation::Xreadgroup {
                    acknowledgement: Acknowledgement::None,
                    from: GroupFrom::New,
                    ..
                } => &mut without_ack,
                Operation::Xreadgroup { group, .. }
                    if is_checked && groups.is_some_and(|all| all.contains_key(group)) =>
                {
                    &mut dropped
                }
                Operation::Xread { .. } if is_checked && Some(id) < newest_read => &mut skipped,
                _ => continue,
            };
            if handled.insert((group, id)) {
                let reader = group.map_or_else(|| "XREAD".to_owned(), |group| format!("group {group}"));
                cases.push((
                    at_ns,
                    format!("{id}, whose reply to {reader} was lost {}", moment(at_ns, run.faults)),
                ));
            }
        }
    }
    let kinds = [
        (without_ack, format!("read from {stream} with NOACK"), cures::acknowledge()),
        (dropped, format!("removed from the pending entries of {stream}"), cures::keep_pending_entries()),
        (skipped, format!("skipped by a reader of {stream}"), cures::resume_from_last_id()),
    ];
    let finding = |(cases, what, cure)| {
        let summary = |entries| format!("{entries} {what} and never received");
        Finding::new(FindingKind::NeverReceived, cases, ["entry was", "entries were"], summary, cure)
    };
    kinds.into_iter().filter_map(finding).collect()
}

fn returned_ids(record: &Record) -> impl Iterator<Item = EntryId> {
    let (entries, deliveries) = match record.reply() {
        Some(Reply::Entries { entries }) => (&entries[..], &[][..]),
        Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => (&[][..], &entries[..]),
        _ => (&[][..], &[][..]),
    };
    entries.iter().map(|entry| entry.id).chain(deliveries.iter().map(|delivery| delivery.id))
}

pub fn missing(recording: &Recording, run: &ProgramRun<'_>) -> Option<Finding> {
    let first_fault_ns = run.faults.first().filter(|_| run.has_settled)?.injected_ns;
    let mut cases = Vec::new();
    for ((stream, group), consumers) in recovery::missing_consumers(recording, first_fault_ns, run.healed_ns)
    {
        for (consumer, last_ns) in consumers {
            let who = group.map_or_else(
                || "a blocking XREAD".to_owned(),
                |group| format!("{consumer} in group {group}"),
            );
            cases.push((last_ns, format!("{who} last read {stream} {}", moment(last_ns, run.faults))));
        }
    }
    let summary = |consumers| format!("{consumers} never came back");
    Finding::new(
        FindingKind::ConsumerNeverCameBack,
        cases,
        ["consumer", "consumers"],
        summary,
        cures::reconnect(),
    )
}
