//! `lease_exclusive`, `leases_held`, and `never_early` for retries.
//!
//! Any two assignments of an entry happened in some order. Between them, the first lease must have been able to end, and the
//! wait after it to pass. Reads without a reply need no place in this: they can only make an entry come later.

use rivermark_types::EntryId;

use super::evidence::{EntryCalls, GroupEvidence};
use super::queue::{Call, Failover, NackMode, Request};
use crate::violation::{Invariant, Violation};

/// After a leader change, no lease of the shard ends for this long, provided that it had one at the change.
const HOLD_MS: u64 = 15_000;

/// No lease ends between these times on the shard's clock.
pub struct Hold {
    from_ms: u64,
    until_ms: u64,
}

/// The holds after the failovers that a lease is known to have spanned.
pub fn holds(groups: &[GroupEvidence<'_>], failovers: &[Failover]) -> Vec<Hold> {
    let hold = |failover: &Failover| {
        let clock = &groups.first()?.stream.clock;
        let from_ms = clock.ceiling_at(failover.by_ns);
        let spans = |group: &GroupEvidence<'_>, assignment: &Call| {
            assignment.ended_ns < failover.after_ns
                && assignment.assigned().any(|id| {
                    from_ms < group.lease_end_ms(assignment)
                        && !group.may_be_released(id, assignment, failover.by_ns)
                })
        };
        let has_lease = groups.iter().any(|group| group.calls.iter().any(|call| spans(group, call)));
        has_lease.then(|| Hold { from_ms, until_ms: clock.floor_at(failover.after_ns) + HOLD_MS })
    };
    failovers.iter().filter_map(hold).collect()
}

pub fn check(group: &GroupEvidence<'_>, holds: &[Hold]) -> Vec<Violation> {
    let mut found = refused_heartbeats(group);
    for (id, entry) in &group.entries {
        let pairs = entry.assignments.iter().enumerate().flat_map(|(index, second)| {
            entry.assignments[..index].iter().rev().map(move |first| (*first, *second))
        });
        let mut violations = pairs.filter_map(|(first, second)| {
            let (invariant, what) = objection(group, holds, entry, first, second)?;
            let is_certain =
                first.precedes(second) || objection(group, holds, entry, second, first).is_some();
            is_certain.then(|| {
                group.violation(invariant, &[first, second], &format!("{id} was delivered again {what}"))
            })
        });
        found.extend(violations.next());
        found.extend(after_ack(group, *id, entry));
    }
    found
}

/// Why `second` cannot have got the entry after `first`.
fn objection(
    group: &GroupEvidence<'_>,
    holds: &[Hold],
    entry: &EntryCalls<'_>,
    first: &Call,
    second: &Call,
) -> Option<(Invariant, String)> {
    let is_between = |call: &&&Call| call.fits_between(first, second);
    let nacks = || entry.nacks.iter().filter(is_between);
    if (first.consumer == second.consumer && !second.takes_free_entries())
        || nacks().any(|nack| nack.is_nack(NackMode::Silent))
        || group.deletions(&first.consumer).iter().chain(&group.redrives).any(|call| is_between(&call))
    {
        return None;
    }
    let clock = &group.stream.clock;
    let by_ms = clock.ceiling(second);
    let end_ms = group.lease_end_ms(first);
    let held_ms =
        holds.iter().fold(end_ms, |ms, hold| if ms > hold.from_ms { ms.max(hold.until_ms) } else { ms });
    let nacked_ms = nacks().map(|nack| clock.floor(nack).max(clock.floor(first))).min();
    if nacked_ms.is_none() && by_ms < end_ms {
        return Some((
            Invariant::LeaseExclusive,
            format!("by {by_ms}, although its lease ran until {end_ms}"),
        ));
    }
    if nacked_ms.is_none() && by_ms < held_ms {
        return Some((
            Invariant::LeasesHeld,
            format!("by {by_ms}, although a new leader held its lease until {held_ms}"),
        ));
    }
    let due_ms = held_ms.min(nacked_ms.unwrap_or(u64::MAX)) + shortest_wait_ms(group, entry, first, second);
    let has_waited = second.takes_free_entries() && !entry.renewals.iter().any(|call| is_between(&call));
    (has_waited && by_ms < due_ms)
        .then(|| (Invariant::NeverEarly, format!("by {by_ms}, although it had to wait until {due_ms}")))
}

/// The shortest step of BACKOFF that can apply between two assignments.
fn shortest_wait_ms(group: &GroupEvidence<'_>, entry: &EntryCalls<'_>, first: &Call, second: &Call) -> u64 {
    let delivered =
        entry.deliveries.iter().filter(|call| call.number == first.number || call.precedes(first)).count();
    let undone =
        entry.nacks.iter().filter(|nack| nack.is_nack(NackMode::Silent) && !second.precedes(nack)).count();
    let may_be_reset = group.redrives.iter().any(|call| call.fits_between(entry.assignments[0], second));
    let steps = &group.policy.backoff_ms;
    let step = if may_be_reset { 0 } else { delivered.saturating_sub(undone + 1).min(steps.len() - 1) };
    steps[step..].iter().copied().min().unwrap_or_default()
}

/// Finds the heartbeats that were wrongly refused. A heartbeat must succeed while the lease runs.
fn refused_heartbeats(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for call in &group.calls {
        let (Request::Renew { ids, .. }, Some(_)) = (&call.request, &call.reply) else { continue };
        for id in ids.iter().filter(|id| call.assigned().all(|assigned| assigned != **id)) {
            let mut assignments = group.entries.get(id).into_iter().flat_map(|entry| &entry.assignments);
            let own = assignments.find(|assignment| {
                assignment.consumer == call.consumer && group.is_leased_during(*id, assignment, call)
            });
            found.extend(own.map(|assignment| {
                group.violation(
                    Invariant::LeaseExclusive,
                    &[assignment, call],
                    &format!("the holder of {id} could not renew its lease"),
                )
            }));
        }
    }
    found
}

fn after_ack(group: &GroupEvidence<'_>, id: EntryId, entry: &EntryCalls<'_>) -> Option<Violation> {
    let mut acks = entry.acks.iter().filter(|ack| ack.affected_all());
    let ack = acks.next()?;
    let later =
        acks.next().or_else(|| entry.assignments.iter().find(|assignment| ack.precedes(assignment)))?;
    Some(group.violation(
        Invariant::AckedStaysAcked,
        &[ack, later],
        &format!("{id} was pending after its ack"),
    ))
}
