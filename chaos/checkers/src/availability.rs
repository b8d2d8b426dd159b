//! `writes_continue`: while a majority is healthy, every shard takes a write within a bound. `outage_reported`: whenever a shard has
//! taken none for long, whatever the cause, the status names it and the readiness probe fails.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use rivermark_oracle::{Findings, Invariant, Violation};

/// Nodes report a stall after five seconds. The rest is for the next write to arrive, and for the news to spread.
const REPORTED_WITHIN: Duration = Duration::from_millis(6_500);

/// A time in which only a minority had a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinorityFault {
    pub during: Range<Duration>,
    /// The longest that a shard may go without a write.
    pub bound: Duration,
}

/// What one node said about the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusSample {
    pub during: Range<Duration>,
    /// The shards that it reported as down.
    pub down: BTreeSet<u32>,
    pub is_ready: bool,
}

/// What clients saw that wrote to every shard all the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// When the writes to each shard were acknowledged, in order.
    pub acknowledged: BTreeMap<u32, Vec<Duration>>,
    /// When each shard had a leader during elections that may take several terms, in order. Nodes rightly report such a leader,
    /// although it may be deposed before its first write.
    pub had_leader: BTreeMap<u32, Vec<Duration>>,
    pub faults: Vec<MinorityFault>,
    pub statuses: Vec<StatusSample>,
}

/// The longest time within `during` without a write.
fn longest_gap(acknowledged: &[Duration], during: &Range<Duration>) -> Range<Duration> {
    let inside = acknowledged.iter().copied().filter(|at| during.contains(at));
    let starts = std::iter::once(during.start).chain(inside.clone());
    let gaps = starts.zip(inside.chain([during.end])).map(|(start, end)| start..end);
    gaps.max_by_key(|gap| gap.end - gap.start).expect("there is a first gap")
}

pub fn check(availability: &Availability) -> Findings {
    let mut violations = Vec::new();
    let mut violate =
        |invariant, message| violations.push(Violation { invariant, message, events: Vec::new() });
    for (shard, acknowledged) in &availability.acknowledged {
        for MinorityFault { during, bound } in &availability.faults {
            let gap = longest_gap(acknowledged, during);
            if gap.end - gap.start > *bound {
                let message =
                    format!("shard {shard} took no write during {gap:?}, although a majority was healthy");
                violate(Invariant::WritesContinue, message);
            }
        }
        let had_leader = availability.had_leader.get(shard).map_or(&[][..], Vec::as_slice);
        let hides_outage = |status: &&StatusSample| {
            // A write that is acknowledged just after the sample may have been applied before it.
            let until = status.during.end + Duration::from_millis(500);
            let last_of = |times: &[Duration]| times.iter().copied().rfind(|at| *at <= until);
            last_of(acknowledged)
                .max(last_of(had_leader))
                .is_some_and(|last| last + REPORTED_WITHIN < status.during.start)
                && (status.is_ready || !status.down.contains(shard))
        };
        if let Some(status) = availability.statuses.iter().find(hides_outage) {
            let message = format!(
                "shard {shard} had taken no write for {REPORTED_WITHIN:?}, but a node said {status:?}"
            );
            violate(Invariant::OutageReported, message);
        }
    }
    violations.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(range: Range<u64>) -> Range<Duration> {
        Duration::from_secs(range.start)..Duration::from_secs(range.end)
    }

    fn violated(writes: &[u64], faults: Vec<MinorityFault>, statuses: Vec<StatusSample>) -> Vec<Invariant> {
        let acknowledged = [(1, writes.iter().copied().map(Duration::from_secs).collect())].into();
        let found = check(&Availability { acknowledged, faults, statuses, ..Availability::default() });
        found.violations.into_iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn only_a_gap_during_the_fault_of_a_minority_counts() {
        let fault = || vec![MinorityFault { during: seconds(10..20), bound: Duration::from_secs(3) }];
        assert_eq!(violated(&[1, 13, 16, 17, 40], fault(), vec![]), []);
        for writes in [&[9, 14, 17][..], &[11, 15, 18], &[13, 16, 21], &[]] {
            assert_eq!(violated(writes, fault(), vec![]), [Invariant::WritesContinue], "{writes:?}");
        }
    }

    #[test]
    fn during_elections_an_outage_counts_from_the_last_leader() {
        let is_hidden_at = |second| {
            let availability = Availability {
                acknowledged: [(1, vec![Duration::from_secs(1)])].into(),
                had_leader: [(1, vec![Duration::from_secs(5)])].into(),
                faults: Vec::new(),
                statuses: vec![StatusSample {
                    during: seconds(second..second),
                    down: [].into(),
                    is_ready: true,
                }],
            };
            !check(&availability).violations.is_empty()
        };
        assert_eq!([11, 12].map(is_hidden_at), [false, true]);
    }

    #[test]
    fn a_long_outage_must_show_in_the_status_and_in_the_probe() {
        let at = |second, down: &[u32], is_ready| {
            let down = down.iter().copied().collect();
            violated(&[1, 20], vec![], vec![StatusSample { during: seconds(second..second), down, is_ready }])
        };
        assert_eq!([at(7, &[], true), at(8, &[1], false), at(20, &[], true)], [[]; 3]);
        assert_eq!([at(8, &[2], false), at(19, &[1], true)], [[Invariant::OutageReported]; 2]);
    }
}
