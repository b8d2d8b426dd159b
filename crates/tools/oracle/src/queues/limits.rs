//! `within_limits`: MAXPENDING, PREFETCH and PAUSE.

use std::collections::BTreeSet;

use super::evidence::GroupEvidence;
use super::queue::{Call, Request};
use crate::violation::{Invariant, Violation};

pub fn check(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let pause = |call: &&'_ Call| if let Request::Pause { ms } = call.request { Some(ms) } else { None };
    let pauses: Vec<(&Call, u64)> =
        group.calls.iter().filter_map(|call| Some((*call, pause(call)?))).collect();
    let assignments: Vec<&Call> =
        group.calls.iter().copied().filter(|call| call.assigned().next().is_some()).collect();
    let mut found = Vec::new();
    for (index, assignment) in assignments.iter().enumerate() {
        found.extend(over_limit(group, assignment, &assignments[..index]));
        found.extend(while_paused(group, assignment, &pauses));
    }
    found
}

fn over_limit(group: &GroupEvidence<'_>, assignment: &Call, earlier: &[&Call]) -> Option<Violation> {
    let clock = &group.stream.clock;
    let policy = group.policy;
    let limits =
        [("MAXPENDING", policy.max_pending, None), ("PREFETCH", policy.prefetch, Some(&assignment.consumer))];
    for (option, limit, consumer) in limits {
        if limit == 0 {
            continue;
        }
        let recent = earlier
            .iter()
            .rev()
            .take_while(|call| clock.ceiling(assignment) < clock.floor(call) + policy.ack_wait_ms);
        let held = recent
            .filter(|call| consumer.is_none_or(|consumer| call.consumer == *consumer))
            .flat_map(|call| call.assigned().filter(move |id| group.is_leased_during(*id, call, assignment)));
        let leased = held.chain(assignment.assigned()).collect::<BTreeSet<_>>().len() as u64;
        if leased > limit {
            let what = format!("{leased} entries were leased, although {option} is {limit}");
            return Some(group.violation(Invariant::WithinLimits, &[assignment], &what));
        }
    }
    None
}

fn while_paused(group: &GroupEvidence<'_>, assignment: &Call, pauses: &[(&Call, u64)]) -> Option<Violation> {
    let clock = &group.stream.clock;
    if !assignment.takes_free_entries() {
        return None;
    }
    let (pause, ms) = pauses.iter().rfind(|(pause, _)| pause.precedes(assignment))?;
    // Another PAUSE replaces it.
    let others = pauses.iter().filter(|(other, _)| other.fits_between(pause, assignment));
    let until_ms = clock.floor(pause) + others.fold(*ms, |least, (_, ms)| least.min(*ms));
    if clock.ceiling(assignment) >= until_ms {
        return None;
    }
    let what = format!("a reader got entries during a pause until {until_ms}");
    Some(group.violation(Invariant::WithinLimits, &[pause, assignment], &what))
}
