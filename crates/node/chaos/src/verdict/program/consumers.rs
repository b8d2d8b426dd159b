//! What the program's consumers left undone.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Effect, Origin, Recording};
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
        // A policy brings entries back by itself, however long its leases and waits are. It cannot help a worker that never answers.
        let has_policy = generation.automation.redelivers(group);
        let has_received =
            first_deliveries.iter().any(|((own, _), (_, was_received))| own == group && *was_received);
        if has_policy && (!has_received || has_answered(generation, group)) {
            return None;
        }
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
        let claims = recording.claim_idle_ms.contains_key(&(stream.to_owned(), group.clone()));
        let cure = if has_policy {
            cures::answer_deliveries()
        } else if claims {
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

/// Whether an XACK was sent for the group, or an XNACK for the stream.
fn has_answered(generation: &Generation<'_>, group: &str) -> bool {
    let is_ack =
        |operation: &Operation| matches!(operation, Operation::Xack { group: own, .. } if own == group);
    generation.records.iter().any(|record| is_ack(&record.operation))
        || generation.notes.iter().any(|note| note.effect == Effect::GroupChange("xnack"))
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
            cases.push((
                last_ns,
                format!("{who} last read new entries of {stream} {}", moment(last_ns, run.faults)),
            ));
        }
    }
    let summary = |consumers| format!("{consumers} never came back");
    Finding::new(
        FindingKind::ConsumerNeverCameBack,
        cases,
        ["consumer", "consumers"],
        summary,
        cures::resume_reading(),
    )
}
