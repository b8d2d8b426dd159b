//! `within_limits`: MAXPENDING, PREFETCH and PAUSE.

use std::collections::BTreeSet;

use super::evidence::GroupEvidence;
use super::queue::{Call, Request};
use crate::violation::{Invariant, Violation};

pub fn check(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let pause = |call: &&'_ Call| if let Request::Pause { ms } = call.request { Some(ms) } else { None };
    let pauses: Vec<(&Call, u64)> =
        group.calls.iter().filter_map(|call| Some((*call, pause(call)?))).collect();
    let grants: Vec<&Call> =
        group.calls.iter().copied().filter(|call| call.granted().next().is_some()).collect();
    let mut found = Vec::new();
    for (index, grant) in grants.iter().enumerate() {
        found.extend(over_limit(group, grant, &grants[..index]));
        found.extend(while_paused(group, grant, &pauses));
    }
    found
}

fn over_limit(group: &GroupEvidence<'_>, grant: &Call, earlier: &[&Call]) -> Option<Violation> {
    let clock = &group.stream.clock;
    let policy = group.policy;
    [("MAXPENDING", policy.max_pending, None), ("PREFETCH", policy.prefetch, Some(&grant.consumer))]
        .into_iter()
        .filter(|(_, limit, _)| *limit > 0)
        .find_map(|(option, limit, consumer)| {
            let recent = earlier
                .iter()
                .rev()
                .take_while(|call| clock.ceiling(grant) < clock.floor(call) + policy.ack_wait_ms);
            let held = recent
                .filter(|call| consumer.is_none_or(|consumer| call.consumer == *consumer))
                .flat_map(|call| call.granted().filter(move |id| group.is_leased_during(*id, call, grant)));
            let leased = held.chain(grant.granted()).collect::<BTreeSet<_>>().len() as u64;
            (leased > limit).then(|| {
                let what = format!("{leased} entries were leased, although {option} is {limit}");
                group.violation(Invariant::WithinLimits, &[grant], &what)
            })
        })
}

fn while_paused(group: &GroupEvidence<'_>, grant: &Call, pauses: &[(&Call, u64)]) -> Option<Violation> {
    let clock = &group.stream.clock;
    let (pause, ms) =
        pauses.iter().rfind(|(pause, _)| pause.precedes(grant)).filter(|_| grant.takes_free_entries())?;
    // Another PAUSE replaces it.
    let others = pauses.iter().filter(|(other, _)| other.fits_between(pause, grant));
    let until_ms = clock.floor(pause) + others.fold(*ms, |least, (_, ms)| least.min(*ms));
    (clock.ceiling(grant) < until_ms).then(|| {
        group.violation(
            Invariant::WithinLimits,
            &[pause, grant],
            &format!("a reader got entries during a pause until {until_ms}"),
        )
    })
}
