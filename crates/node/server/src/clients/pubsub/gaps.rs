//! Which nodes have been skipped, and what this node has been told about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_types::NodeId;
use rivermark_wire::peer::Gap;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Gaps {
    process: u64,
    /// For each other node, how often it was skipped, and when last.
    recorded: BTreeMap<NodeId, (u64, Instant)>,
    /// The latest gap that each other node has reported, by its process and number.
    reported: BTreeMap<NodeId, (u64, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    Known,
    /// This node was skipped at this time, or before.
    New(Instant),
    /// A later one has overtaken it, and so have later messages.
    Outdated,
}

impl Gaps {
    pub fn new(process: u64) -> Self {
        Self { process, recorded: BTreeMap::new(), reported: BTreeMap::new() }
    }

    pub fn record(&mut self, nodes: impl IntoIterator<Item = NodeId>, now: Instant) {
        for node in nodes {
            let (number, at) = self.recorded.entry(node).or_insert((0, now));
            *number += 1;
            *at = now;
        }
    }

    pub fn report_to(&self, node: NodeId, now: Instant) -> Gap {
        let (number, at) = self.recorded.get(&node).copied().unzip();
        Gap { process: self.process, number: number.unwrap_or(0), age_us: at.map(|at| age_us(at, now)) }
    }

    pub fn take_report(&mut self, from: NodeId, gap: &Gap, now: Instant) -> Report {
        let known =
            self.reported.get(&from).filter(|(process, _)| *process == gap.process).map_or(0, |it| it.1);
        if gap.number < known {
            return Report::Outdated;
        }
        self.reported.insert(from, (gap.process, gap.number));
        time_of(gap, now).filter(|_| gap.number > known).map_or(Report::Known, Report::New)
    }
}

/// The processes that have answered the polls which reached a majority. A gap is recorded only in the memory of a majority.
#[derive(Debug, Default)]
pub(super) struct PolledProcesses(BTreeMap<NodeId, u64>);

impl PolledProcesses {
    /// Takes the processes that have answered such a poll. Returns whether all nodes that recorded a gap may have restarted since the last.
    pub fn may_have_forgotten(&mut self, answered: BTreeMap<NodeId, u64>, other_nodes: usize) -> bool {
        let is_first = self.0.is_empty();
        let continuing = answered.iter().filter(|(node, process)| self.0.get(node) == Some(process)).count();
        self.0.extend(answered);
        !is_first && continuing < other_nodes / 2
    }
}

pub(super) fn age_us(at: Instant, now: Instant) -> u64 {
    now.saturating_duration_since(at).as_micros() as u64
}

/// The time in transit only makes it later, which is safe.
pub(super) fn time_of(gap: &Gap, now: Instant) -> Option<Instant> {
    now.checked_sub(Duration::from_micros(gap.age_us?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_restart_of_a_majority_between_two_polls_can_lose_a_gap() {
        let mut polled = PolledProcesses::default();
        let mut poll = |answered: &[(u64, u64)]| {
            polled.may_have_forgotten(
                answered.iter().map(|(node, process)| (NodeId::new(*node), *process)).collect(),
                2,
            )
        };
        assert!(!poll(&[(1, 10), (2, 20)]));
        assert!(!poll(&[(1, 11), (2, 20)]));
        assert!(!poll(&[(1, 11)]));
        assert!(poll(&[(1, 12), (2, 21)]));
        assert!(poll(&[(2, 22)]));
        assert!(!poll(&[(2, 22)]));
    }

    #[test]
    fn each_gap_is_news_once_and_outdates_earlier_requests() {
        let [one, two] = [1, 2].map(NodeId::new);
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut sender = Gaps::new(7);
        let mut receiver = Gaps::new(8);
        let before = sender.report_to(two, at(0));
        assert_eq!(receiver.take_report(one, &before, at(1)), Report::Known);
        sender.record([two], at(10));
        let after = sender.report_to(two, at(30));
        assert_eq!(receiver.take_report(one, &after, at(32)), Report::New(at(12)));
        assert_eq!(receiver.take_report(one, &after, at(90)), Report::Known);
        assert_eq!(receiver.take_report(one, &before, at(91)), Report::Outdated);
        let mut restarted = Gaps::new(9);
        restarted.record([two], at(100));
        assert_eq!(
            receiver.take_report(one, &restarted.report_to(two, at(100)), at(100)),
            Report::New(at(100))
        );
    }
}
