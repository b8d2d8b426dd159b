//! `ready_first`: `>` returns the ready entries in the order in which they became ready, and then the new ones by id.

use std::collections::BTreeMap;

use rivermark_types::EntryId;

use super::evidence::GroupEvidence;
use super::queue::{Call, NackMode, Request, Source};
use crate::violation::{Invariant, Violation};

/// An entry that nobody had between an XNACK and a read.
struct Released<'a> {
    nack: &'a Call,
    read: &'a Call,
    /// When it was ready at the latest, on the shard's clock. Zero if it was ready at once.
    ready_ms: u64,
}

pub fn check(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let reads = group.calls.iter().copied();
    let reads: Vec<&Call> =
        reads.filter(|call| matches!(call.source(), Some(Source::Next(_))) && call.reply.is_some()).collect();
    let released = released(group);
    let mut found = by_id(group, &reads);
    for ((id, _), own) in &released {
        let after = &reads[reads.partition_point(|read| !own.nack.precedes(read))..];
        let is_passed_by = |read: &Call, other: EntryId| {
            let later = released.get(&(other, read.number)).filter(|later| own.nack.precedes(later.nack));
            is_new(group, other, read) || (own.ready_ms == 0 && later.is_some())
        };
        let mut before = after.iter().take_while(|read| read.number <= own.read.number).filter(|read| {
            (read.number == own.read.number || read.precedes(own.read))
                && group.stream.clock.floor(read) >= own.ready_ms
        });
        found.extend(before.find_map(|read| {
            let other =
                read.assigned().take_while(|other| other != id).find(|other| is_passed_by(read, *other));
            let what = match other {
                Some(other) => format!("{other} was delivered before {id}, which was ready first"),
                None if read.deliveries().is_empty() && !is_limited(group) => {
                    format!("a reader got nothing while {id} was ready")
                }
                None => return None,
            };
            Some(group.violation(Invariant::ReadyFirst, &[own.nack, read], &what))
        }));
    }
    found
}

fn is_limited(group: &GroupEvidence<'_>) -> bool {
    group.policy.max_pending > 0
        || group.policy.prefetch > 0
        || group.calls.iter().any(|call| matches!(call.request, Request::Pause { .. }))
}

/// Checks the order of deliveries. New entries come by id. With MAXPENDING 1 and BACKOFF 0, all entries do.
fn by_id(group: &GroupEvidence<'_>, reads: &[&Call]) -> Vec<Violation> {
    let policy = group.policy;
    let is_strict = policy.max_pending == 1
        && policy.backoff_ms.iter().all(|ms| *ms == 0)
        && policy.dead_letter.is_some()
        && group.redrives.is_empty();
    let mut by_end = reads.to_vec();
    by_end.sort_by_key(|read| read.ended_ns);
    let mut ended = by_end.into_iter().peekable();
    let mut greatest = EntryId::MIN;
    let mut found = Vec::new();
    for read in reads {
        while let Some(earlier) = ended.next_if(|earlier| earlier.precedes(read)) {
            greatest = earlier.assigned().fold(greatest, EntryId::max);
        }
        let mut before = greatest;
        for id in read.assigned() {
            if id < before && (is_strict || is_new(group, id, read)) {
                found.push(group.violation(
                    Invariant::ReadyFirst,
                    &[read],
                    &format!("{id} was delivered after {before}"),
                ));
            }
            before = before.max(id);
        }
    }
    found
}

/// Returns the released entries that were read again, by the entry and the number of the read.
fn released<'a>(group: &GroupEvidence<'a>) -> BTreeMap<(EntryId, usize), Released<'a>> {
    let clock = &group.stream.clock;
    let mut found = BTreeMap::new();
    let longest_wait_ms = group.policy.backoff_ms.iter().copied().max().unwrap_or_default();
    // After XNACK FATAL, an entry may rest again whenever it is released.
    let retried = group
        .entries
        .iter()
        .filter(|(_, entry)| !entry.nacks.iter().any(|nack| nack.is_nack(NackMode::Fatal)));
    for (id, entry) in retried {
        for nack in entry.nacks.iter().filter(|nack| nack.affected_all()) {
            // A history read or a heartbeat can show an entry that a read without a reply has taken.
            let next = entry.assignments.iter().find(|assignment| nack.precedes(assignment));
            let Some(read) = next.filter(|assignment| assignment.takes_free_entries()) else { continue };
            let mut others =
                entry.assignments.iter().chain(&entry.nacks).chain(&entry.renewals).chain(&group.redrives);
            if others.any(|call| call.fits_between(nack, read))
                || may_be_taken_unseen(group, clock.floor(nack), read)
            {
                continue;
            }
            let is_at_once = nack.is_nack(NackMode::Silent) || longest_wait_ms == 0;
            let ready_ms = if is_at_once { 0 } else { clock.ceiling(nack).saturating_add(longest_wait_ms) };
            found.insert((*id, read.number), Released { nack, read, ready_ms });
        }
    }
    found
}

/// Whether a read was certainly the first to reach an entry. With ORDERFIELD, another may have queued it.
fn is_new(group: &GroupEvidence<'_>, id: EntryId, read: &Call) -> bool {
    let entry = &group.entries[&id];
    !group.policy.is_ordered
        && entry
            .assignments
            .iter()
            .chain(&entry.nacks)
            .all(|call| call.number == read.number || read.precedes(call))
        && !may_be_taken_unseen(group, id.ms, read)
}

/// Whether a read without a reply can have got an entry after a time on the shard's clock, and have lost it before `read`.
fn may_be_taken_unseen(group: &GroupEvidence<'_>, since_ms: u64, read: &Call) -> bool {
    let clock = &group.stream.clock;
    let is_in_time = |call: &&Call| !read.precedes(call) && clock.ceiling(call) >= since_ms;
    let mut unknown = group.unknown_takes.iter().filter(|take| !read.precedes(take)).peekable();
    unknown.peek().is_some()
        && (clock.ceiling(read) >= since_ms + group.shortest_lease_ms()
            || group.redrives.iter().any(is_in_time)
            || unknown.any(|take| group.deletions(&take.consumer).iter().any(is_in_time)))
}
