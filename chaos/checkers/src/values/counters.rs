//! `counter_exact`: a counter is the sum of the acknowledged increments and of some whose outcome is unknown.
//!
//! A counter only grows, so the totals in the replies give the order of the increments.

use std::collections::BTreeMap;

use rivermark_oracle::{Invariant, Violation};

/// A counter that begins at zero. One that only shrinks is recorded with the opposite signs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    pub key: String,
    /// Without those that were refused.
    pub increments: Vec<Increment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Increment {
    /// Zero for a read.
    pub amount: i64,
    pub invoked_ns: u64,
    /// `None` if its outcome is unknown.
    pub answer: Option<Total>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Total {
    pub at_ns: u64,
    pub value: i64,
}

/// Returns the first violation, because all later totals depend on it.
pub fn check(Counter { key, increments }: &Counter) -> Option<Violation> {
    let mut answered: Vec<_> =
        increments.iter().enumerate().filter_map(|(index, it)| Some((index, it, it.answer?))).collect();
    // Reads follow the increment whose total they show.
    answered.sort_by_key(|(_, it, total)| (total.value, it.amount == 0, it.invoked_ns));
    let possible = sums_of_unknown(increments);
    let mut acknowledged = 0;
    let mut previous = 0;
    let mut earliest_ns = 0;
    for (index, Increment { amount, invoked_ns, .. }, Total { at_ns, value }) in answered {
        acknowledged += amount;
        earliest_ns = earliest_ns.max(*invoked_ns);
        let why = if value - amount < previous {
            format!("it has overlooked a total of {previous}")
        } else if at_ns < earliest_ns {
            format!("a command that began at {earliest_ns} ns has found no more")
        } else if possible.get(&(value - acknowledged)).is_none_or(|from_ns| at_ns < *from_ns) {
            format!("the acknowledged increments make {acknowledged}, and no unknown ones make the rest")
        } else {
            previous = value;
            continue;
        };
        let message = format!("adding {amount} to {key} gave {value} at {at_ns} ns, but {why}");
        return Some(Violation { invariant: Invariant::CounterExact, message, events: vec![index] });
    }
    None
}

/// Each sum of increments with an unknown outcome, and the earliest time at which they had all been sent.
fn sums_of_unknown(increments: &[Increment]) -> BTreeMap<i64, u64> {
    let mut unknown: Vec<_> = increments.iter().filter(|increment| increment.answer.is_none()).collect();
    unknown.sort_by_key(|increment| increment.invoked_ns);
    let mut sums = BTreeMap::from([(0, 0)]);
    for increment in unknown {
        for sum in sums.keys().copied().collect::<Vec<_>>() {
            sums.entry(sum + increment.amount).or_insert(increment.invoked_ns);
        }
    }
    sums
}
