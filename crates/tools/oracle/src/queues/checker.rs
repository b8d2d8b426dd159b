//! Runs the checks of a queue.

use super::evidence::{GroupEvidence, StreamEvidence};
use super::queue::Queue;
use super::{dead_letters, entries, leases, limits, order, selection, totals};
use crate::violation::Findings;

/// Checks every promise. Each violation is certain, whatever became of the calls without a reply, and whatever the clocks did.
pub fn check(queue: &Queue) -> Findings {
    let stream = StreamEvidence::of(queue);
    let groups: Vec<_> =
        queue.groups.iter().map(|(name, policy)| GroupEvidence::of(&stream, name, policy)).collect();
    let holds = leases::holds(&groups, &queue.failovers);
    let mut violations = entries::check(&stream, &groups);
    for group in &groups {
        violations.extend(leases::check(group, &holds));
        for check in [dead_letters::check, order::check, selection::check, limits::check, totals::check] {
            violations.extend(check(group));
        }
    }
    violations.into()
}
