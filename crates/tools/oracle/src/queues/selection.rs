//! `key_order`: with ORDERFIELD, an entry is delivered only after the earlier ones of its key were acknowledged, given up or removed.
//! `filter_exact`: with FILTER, a group gets only the entries that match.

use std::collections::BTreeMap;

use rivermark_types::EntryId;

use super::evidence::{EntryCalls, GroupEvidence, shown};
use super::queue::NackMode;
use crate::key_order::{KeyedJob, overtakings};
use crate::violation::{Invariant, Violation};

pub fn check(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let payloads: BTreeMap<EntryId, &str> = group.calls.iter().flat_map(|call| shown(call)).collect();
    let unwanted = payloads.iter().filter(|(_, payload)| group.filters_out(payload));
    let mut found: Vec<_> = unwanted
        .map(|(id, _)| {
            group.violation(
                Invariant::FilterExact,
                &[],
                &format!("{id} was delivered, although it does not match"),
            )
        })
        .collect();
    let job = |(id, payload): (&EntryId, &&str)| {
        let key = group.stream.queue.key_of(payload)?;
        let entry = group.entries.get(id)?;
        let begun_by = entry.assignments.iter().map(|assignment| assignment.ended_ns).min()?;
        Some(KeyedJob { key, id: *id, begun_by, unfinished_until: earliest_end_ns(group, *id, entry) })
    };
    let mut jobs: Vec<_> = payloads.iter().filter(|_| group.policy.is_ordered).filter_map(job).collect();
    found.extend(overtakings(&mut jobs).into_iter().map(|[earlier, later]| {
        let what = format!(
            "{} was delivered while {}, which has the same key, was unfinished",
            later.id, earlier.id
        );
        group.violation(Invariant::KeyOrder, &group.entries[&later.id].assignments[..1], &what)
    }));
    found
}

/// When the entry may first have left the group.
fn earliest_end_ns(group: &GroupEvidence<'_>, id: EntryId, entry: &EntryCalls<'_>) -> u64 {
    let deletes = group.stream.deletes.get(&id).into_iter().flatten();
    let by_command = entry.acks.iter().chain(deletes).map(|call| call.invoked_ns).min().unwrap_or(u64::MAX);
    if group.redrives.is_empty() && entry.acks.iter().any(|ack| ack.affected_all()) {
        return by_command;
    } else if group.stream.trims_unfinished() {
        return 0;
    }
    let takes = entry.assignments.iter().chain(&entry.renewals).chain(&group.unknown_takes);
    let mut attempts: Vec<u64> = takes.map(|call| call.invoked_ns).collect();
    attempts.sort_unstable();
    let last_attempt = group.policy.max_deliver.checked_sub(1).and_then(|last| attempts.get(last as usize));
    let fatal = entry.nacks.iter().filter(|nack| nack.is_nack(NackMode::Fatal)).map(|nack| &nack.invoked_ns);
    let given_up = fatal.chain(last_attempt).filter(|_| group.policy.dead_letter.is_some());
    given_up.copied().fold(by_command, u64::min)
}
