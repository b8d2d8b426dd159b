//! The promises about the stream itself: `never_early` for delayed entries, `retention_exact`, and those that every stream
//! keeps.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;

use super::evidence::{GroupEvidence, StreamEvidence, shown};
use super::queue::{Call, FinalQueue, Request, Retention};
use crate::operation::Reply;
use crate::violation::{Invariant, Violation};

/// RETAIN-AGE removes an entry at most this long after its time.
const AGE_TOLERANCE_MS: u64 = 1_000;
/// RETAIN-BYTES keeps the newest block, which is no larger than the default of `stream-node-max-bytes`.
const NEWEST_BLOCK_BYTES: u64 = 4_096;
/// A range is compared with no more than this many of the entries before it, so that the check takes linear time.
const COMPARED_MAX: usize = 300;

pub fn check(stream: &StreamEvidence<'_>, groups: &[GroupEvidence<'_>]) -> Vec<Violation> {
    let queue = stream.queue;

    let mut found = Vec::new();
    let mut acknowledged = BTreeMap::new();
    for (payload, ids) in &stream.ids {
        let Some(adds) = stream.adds.get(payload) else {
            found.push(queue.violation(Invariant::OnlyAttempted, &[], &format!("nobody added {payload:?}")));
            continue;
        };
        let replied: BTreeSet<EntryId> = adds.iter().filter_map(|add| added_id(add)).collect();
        if replied.len() > 1 || ids.len() > 1 {
            found.push(queue.violation(
                Invariant::AppliedOnce,
                adds,
                &format!("{payload:?} has the ids {ids:?}"),
            ));
        }
        acknowledged.extend(adds.iter().find_map(|add| Some((added_id(add)?, *add))));
    }
    for call in &queue.calls {
        found.extend(shown(call).into_iter().filter_map(|(id, payload)| untimely(stream, call, id, payload)));
        found.extend(missing_in_range(stream, groups, &acknowledged, call));
    }
    found.extend(queue.last.iter().flat_map(|last| in_the_end(stream, groups, &acknowledged, last)));
    found
}

fn added_id(call: &Call) -> Option<EntryId> {
    if let Some(Reply::Added { id }) = call.reply { Some(id) } else { None }
}

/// An entry that a call showed too early, or too late.
fn untimely(stream: &StreamEvidence<'_>, call: &Call, id: EntryId, payload: &str) -> Option<Violation> {
    let queue = stream.queue;
    let adds = stream.adds.get(payload)?;
    if let Request::Add { due_ms: Some(due_ms), .. } = adds[0].request
        && id.ms.min(stream.clock.ceiling(call)) < due_ms
    {
        return Some(queue.violation(
            Invariant::NeverEarly,
            &[adds[0], call],
            &format!("{id} appeared before it was due"),
        ));
    }
    // The holder of a lease gets the group's copy of a trimmed job.
    let may_be_copy = !call.takes_free_entries()
        && queue.groups.get(&call.group).is_some_and(|policy| policy.dead_letter.is_some());
    // After an outage, a delayed entry can be too old when it is appended, and stays for one more batch.
    if matches!(adds[0].request, Request::Add { due_ms: None, .. })
        && !may_be_copy
        && is_expired(stream, id, stream.clock.floor(call))
    {
        return Some(queue.violation(
            Invariant::RetentionExact,
            &[call],
            &format!("{id} outlived RETAIN-AGE"),
        ));
    }
    let delete = stream.deletes.get(&id)?.iter().find(|delete| delete.precedes(call))?;
    Some(queue.violation(
        Invariant::DeletedStaysDeleted,
        &[delete, call],
        &format!("{id} appeared after its deletion"),
    ))
}

fn is_expired(stream: &StreamEvidence<'_>, id: EntryId, now_ms: u64) -> bool {
    matches!(stream.queue.retention, Retention::AgeSeconds(age) if id.ms + age * 1_000 + AGE_TOLERANCE_MS < now_ms)
}

fn missing_in_range(
    stream: &StreamEvidence<'_>,
    groups: &[GroupEvidence<'_>],
    acknowledged: &BTreeMap<EntryId, &Call>,
    range: &Call,
) -> Option<Violation> {
    let (Request::Range { count }, Some(Reply::Entries { entries })) = (&range.request, &range.reply) else {
        return None;
    };
    let present: BTreeSet<EntryId> = entries.iter().map(|entry| entry.id).collect();
    let oldest = present.first().copied().filter(|_| entries.len() == *count).unwrap_or(EntryId::MIN);
    let due =
        acknowledged.range(..=EntryId::new(stream.clock.floor(range), u64::MAX)).rev().take(COMPARED_MAX);
    let (id, add) = due.take_while(|(id, _)| **id >= oldest).find(|(id, add)| {
        add.precedes(range)
            && !present.contains(id)
            && !may_be_removed(stream, groups, **id, &present, range.ended_ns)
    })?;
    Some(missing(stream, *id, &[add, range]))
}

fn missing(stream: &StreamEvidence<'_>, id: EntryId, calls: &[&Call]) -> Violation {
    let is_kept = stream.queue.retention == Retention::Forever;
    let invariant = if is_kept { Invariant::AcknowledgedPresent } else { Invariant::RetentionExact };
    stream.queue.violation(
        invariant,
        calls,
        &format!("{id} is missing, although nothing may have removed it"),
    )
}

/// Whether an entry can be gone by a time at which the stream had the entries `present`.
fn may_be_removed(
    stream: &StreamEvidence<'_>,
    groups: &[GroupEvidence<'_>],
    id: EntryId,
    present: &BTreeSet<EntryId>,
    by_ns: u64,
) -> bool {
    let is_sent = |call: &&Call| call.invoked_ns <= by_ns;
    let may_be_finished = |group: &GroupEvidence<'_>| {
        let entry = group.entries.get(&id);
        let gives_up = group.policy.dead_letter.is_some();
        let is_filtered =
            || stream.ids.iter().any(|(payload, ids)| ids.contains(&id) && group.filters_out(payload));
        !group.policy.filter.is_empty() && is_filtered()
            || entry.is_some_and(|entry| {
                entry.acks.iter().any(is_sent) || (gives_up && entry.assignments.iter().any(is_sent))
            })
            || (gives_up && group.unknown_takes.iter().any(is_sent))
    };
    stream.deletes.get(&id).is_some_and(|deletes| deletes.iter().any(is_sent))
        || match stream.queue.retention {
            Retention::Forever => false,
            Retention::AgeSeconds(age) => id.ms + age * 1_000 <= stream.clock.ceiling_at(by_ns),
            Retention::Bytes(_) => present.first().is_some_and(|first| id < *first),
            Retention::UntilAcked => groups.iter().all(may_be_finished),
        }
}

fn in_the_end(
    stream: &StreamEvidence<'_>,
    groups: &[GroupEvidence<'_>],
    acknowledged: &BTreeMap<EntryId, &Call>,
    last: &FinalQueue,
) -> Vec<Violation> {
    let present: BTreeSet<EntryId> = last.entries.iter().map(|entry| entry.id).collect();
    let gone = acknowledged.iter().filter(|(id, _)| !present.contains(id));
    let lost = gone.filter(|(id, _)| !may_be_removed(stream, groups, **id, &present, u64::MAX));
    let mut found: Vec<_> = lost.map(|(id, add)| missing(stream, *id, &[add])).collect();
    let pending: BTreeSet<&EntryId> = last.groups.values().flat_map(|group| &group.pending).collect();
    let payload_bytes = last.entries.iter().map(|entry| entry.payload.len() as u64).sum::<u64>();
    let kept = present.iter().find(|id| match stream.queue.retention {
        Retention::UntilAcked => !pending.contains(id),
        Retention::Bytes(max) => payload_bytes > max + NEWEST_BLOCK_BYTES,
        _ => is_expired(stream, **id, stream.clock.floor_at(u64::MAX)),
    });
    found.extend(kept.map(|id| {
        stream.queue.violation(Invariant::RetentionExact, &[], &format!("retention has not removed {id}"))
    }));
    found
}
