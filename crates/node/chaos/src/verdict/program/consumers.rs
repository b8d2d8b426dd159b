//! What the program's consumers left undone.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::observation::{FinalGroup, FinalPending};
use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Case, Finding, FindingKind, ProgramRun, moment};
use crate::clock::{SECOND_NS, nanoseconds};
use crate::recording::{Effect, Origin, Recording};
use crate::verdict::coverage::Generation;
use crate::verdict::{fixes, recovery};

/// A worker that is behind may have been stopped in the middle of a job that it got this shortly before the final state was read.
const IN_PROGRESS_NS: u64 = 3 * SECOND_NS;

pub fn is_given_up(pending: &FinalPending) -> bool {
    pending.delivery_count >= i64::MAX as u64
}

pub fn never_acknowledged(
    recording: &Recording,
    generation: &Generation<'_>,
    run: &ProgramRun<'_>,
) -> Vec<Finding> {
    let stream = generation.stream;
    let mut first_deliveries: BTreeMap<(&str, EntryId), (u64, bool)> = BTreeMap::new();
    let mut groups = BTreeSet::new();
    let mut received_again = BTreeSet::new();
    for record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        let Operation::Xreadgroup { group, .. } = &record.operation else { continue };
        groups.insert(group);
        if let Some(Reply::Deliveries { entries }) = record.reply() {
            let delivery = (record.exchange.ended_ns, record.exchange.was_received);
            for entry in entries {
                let first = *first_deliveries.entry((group, entry.id)).or_insert(delivery);
                if first != delivery && first.1 && delivery.1 {
                    received_again.insert((group.as_str(), entry.id));
                }
            }
        }
    }
    let of_group = |group: &String| {
        let has_policy = generation.automation.redelivers(group);
        let has_received =
            first_deliveries.iter().any(|((own, _), (_, was_received))| own == group && *was_received);
        let has_answered = has_answered(generation, group);
        // A policy brings an entry back by itself, so one counts only if the worker has had its second chance.
        let may_come_back =
            has_policy && (!has_received || has_answered) && !has_waited_for_policies(recording, run);
        let end = run.ends.get(&(stream.to_owned(), group.clone()))?;
        let stuck = generation.last?.groups.get(group)?.pending.iter().filter(|pending| {
            let job = (group.as_str(), pending.id);
            let is_in_progress = |(at_ns, _): &(u64, bool)| {
                run.has_settled && *at_ns > run.healed_ns && at_ns + IN_PROGRESS_NS > run.observed_ns
            };
            pending.id <= *end
                && !first_deliveries.get(&job).is_some_and(is_in_progress)
                && (!may_come_back || received_again.contains(&job) || is_given_up(pending))
        });
        let cases = stuck.map(|pending| describe(pending, first_deliveries.get(&(group, pending.id)), run));
        let claims = recording.claim_idle_ms.contains_key(&(stream.to_owned(), group.clone()));
        let fix = if has_policy && has_answered {
            fixes::finish_jobs(&recording.key_name(stream), group)
        } else if has_policy {
            fixes::answer_deliveries()
        } else if claims {
            fixes::repair_claim_loop()
        } else {
            fixes::add_claim_loop(&recording.key_name(stream), group)
        };
        let summary =
            |entries| format!("{entries} delivered to group {group} of {stream} and never acknowledged");
        Finding::new(
            FindingKind::NeverAcknowledged,
            cases.collect(),
            ["entry was", "entries were"],
            summary,
            fix,
        )
    };
    groups.into_iter().filter_map(of_group).collect()
}

/// Takes the time of the first delivery, and whether its reply arrived.
fn describe(pending: &FinalPending, first_delivery: Option<&(u64, bool)>, run: &ProgramRun<'_>) -> Case {
    let (at_ns, how) = match first_delivery {
        None if pending.delivery_count == 0 => {
            return (0, format!("{} is pending, and has not been delivered", pending.id));
        }
        Some((at_ns, true)) => (*at_ns, format!("received it {}", moment(*at_ns, run.faults))),
        Some((at_ns, false)) => (*at_ns, format!("did not get the reply {}", moment(*at_ns, run.faults))),
        None => (0, "did not get the reply".to_owned()),
    };
    let state = match &*pending.consumer {
        "" if is_given_up(pending) => "was given up with XNACK FATAL by a consumer",
        "" => "was given back by a consumer",
        consumer => &format!("is pending for {consumer}"),
    };
    (at_ns, format!("{} {state}, which {how}", pending.id))
}

pub fn has_waited_for_policies(recording: &Recording, run: &ProgramRun<'_>) -> bool {
    let due_ns = run.healed_ns.saturating_add(nanoseconds(recovery::redelivery_time(recording)));
    run.has_settled && run.observed_ns >= due_ns
}

pub fn never_delivered(generation: &Generation<'_>, run: &ProgramRun<'_>) -> Vec<Finding> {
    let (stream, Some(last)) = (generation.stream, generation.last) else { return Vec::new() };
    let of_group = |(group, state): (&String, &FinalGroup)| {
        let end = run.ends.get(&(stream.to_owned(), group.clone()))?;
        let unread = last.entries.iter().filter(|entry| state.last_delivered < entry.id && entry.id <= *end);
        let cases = unread.map(|entry| {
            (run.healed_ns, format!("{} is after the group's cursor {}", entry.id, state.last_delivered))
        });
        let summary = |jobs| format!("{jobs} never delivered to group {group} of {stream}");
        Finding::new(
            FindingKind::NeverDelivered,
            cases.collect(),
            ["job was", "jobs were"],
            summary,
            fixes::keep_reading(),
        )
    };
    last.groups.iter().filter_map(of_group).collect()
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
        fixes::resume_reading(),
    )
}
