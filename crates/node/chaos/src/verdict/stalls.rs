//! What each fault cost the clients.
//!
//! A stall is the longest time without progress: between acknowledged writes to a stream, between deliveries to a group, or
//! waiting for one reply. Gaps count only in steady traffic, because a stream that is written once a minute, or in bursts,
//! has long gaps anyway.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::Operation;

use crate::clock::SECOND_NS;
use crate::fault::{FaultSpan, outages};
use crate::recording::{Origin, Outcome, Record, VALUES};

const STEADY_EVENTS_MIN: usize = 10;
const STEADY_MEDIAN_GAP_NS: u64 = 2 * SECOND_NS;
/// A pause is this many median gaps, and at least a second, without a fault.
const PAUSE_MEDIAN_GAPS: u64 = 3;
/// Traffic with more pauses comes in bursts. A busy machine causes a few in any traffic.
const PAUSED_PERCENT_MAX: u64 = 25;
/// Clients may notice a fault, or the leaders' return, only after the nodes are ready again.
const AFTERMATH_NS: u64 = SECOND_NS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    pub ns: u64,
    pub stream: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Impact {
    /// The longest one. `None` if no client made progress across the fault.
    pub stall: Option<Stall>,
    /// The longest one without the time in which no program could have made progress.
    pub avoidable: Option<Stall>,
    /// Whether that stall lasted for as long as one node was down, although the others served.
    pub waited_for_node: bool,
    /// Commands that failed or got no reply.
    pub failed: usize,
    /// The longest wait for a reply, and the failed commands, of clients that were connected to other nodes.
    pub others_wait_ns: u64,
    pub others_failed: usize,
}

impl Impact {
    pub fn stall_ns(&self) -> Option<u64> {
        self.stall.as_ref().map(|stall| stall.ns)
    }
}

impl Record {
    /// Errors that a healthy cluster gives too, such as BUSYGROUP, do not count.
    pub(crate) fn has_failed(&self) -> bool {
        match &self.outcome {
            Outcome::Reply(_) => !self.exchange.was_received,
            Outcome::Refused(error) => {
                ["CLUSTERDOWN", "TRYAGAIN", "LOADING"].iter().any(|code| error.starts_with(code))
            }
            Outcome::Unknown(_) => true,
        }
    }

    /// How long the client waited, unless it had asked to wait.
    pub(crate) fn latency_ns(&self) -> Option<u64> {
        (!self.operation.may_wait()).then_some(self.exchange.ended_ns - self.exchange.sent_ns)
    }

    pub(crate) fn is_acknowledged_write(&self) -> bool {
        matches!(self.operation, Operation::Xadd { .. }) && self.received().is_some()
    }
}

pub fn impacts(records: &[&Record], faults: &[FaultSpan]) -> Vec<Impact> {
    let mut impacts = vec![Impact::default(); faults.len()];
    // Faults begin in order, and those that overlap are healed together.
    let overlapping = |from_ns: u64, to_ns: u64, aftermath_ns: u64| {
        let end = faults.partition_point(|fault| fault.injected_ns <= to_ns);
        faults.partition_point(|fault| fault.healed_ns + aftermath_ns < from_ns).min(end)..end
    };
    // The built-in load keeps clients at every node on purpose, so their waits say nothing about the cluster's progress.
    let waits = records
        .iter()
        .filter(|record| record.exchange.origin == Origin::Program && record.latency_ns().is_some());
    let waits =
        waits.map(|record| (record.operation.key(), record.exchange.sent_ns, record.exchange.ended_ns));
    let outages = outages(faults);
    for (stream, from_ns, to_ns) in gaps(records, faults).into_iter().chain(waits) {
        for impact in &mut impacts[overlapping(from_ns, to_ns, 0)] {
            let down_ns: u64 =
                outages.iter().map(|down| down.end.min(to_ns).saturating_sub(down.start.max(from_ns))).sum();
            for (longest, ns) in
                [(&mut impact.stall, to_ns - from_ns), (&mut impact.avoidable, to_ns - from_ns - down_ns)]
            {
                if longest.as_ref().is_none_or(|stall| stall.ns < ns) {
                    *longest = Some(Stall { ns, stream: stream.to_owned() });
                }
            }
        }
    }
    for record in records {
        let ended_ns = record.exchange.ended_ns;
        for index in overlapping(ended_ns, ended_ns, AFTERMATH_NS) {
            let fault = &faults[index];
            let impact = &mut impacts[index];
            impact.failed += usize::from(record.has_failed());
            if fault.node != Some(record.exchange.node) {
                impact.others_failed += usize::from(record.has_failed());
                impact.others_wait_ns = impact.others_wait_ns.max(record.latency_ns().unwrap_or_default());
            }
        }
    }
    let mut served: Vec<u64> =
        records.iter().filter(|r| r.received().is_some()).map(|r| r.exchange.ended_ns).collect();
    served.sort_unstable();
    for (fault, impact) in faults.iter().zip(&mut impacts) {
        // Replies that were on their way still arrive just after the fault begins.
        let from_ns = fault.injected_ns + SECOND_NS / 2;
        let next_ns = served.get(served.partition_point(|ns| *ns < from_ns));
        let is_long = |until_ns: &u64| {
            *until_ns > from_ns + 2 * SECOND_NS && impact.stall_ns() >= Some(until_ns - from_ns)
        };
        impact.waited_for_node =
            fault.node_down_until_ns.filter(is_long).is_some_and(|until_ns| next_ns >= Some(&until_ns));
    }
    impacts
}

/// The intervals between successive writes or deliveries, each with its stream.
fn gaps<'a>(records: &[&'a Record], faults: &[FaultSpan]) -> Vec<(&'a str, u64, u64)> {
    let mut series: BTreeMap<(&str, Option<&str>, bool), Vec<u64>> = BTreeMap::new();
    let mut failed_writes: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for record in records {
        let stream = record.operation.key();
        let is_write = matches!(record.operation, Operation::Xadd { .. });
        // The built-in load has writers at three nodes, but its reader waits for a single one.
        let is_delivery = record.exchange.origin == Origin::Program && record.entries_delivered() > 0;
        let is_on_values = stream == VALUES && record.received().is_some() && !record.operation.may_wait();
        if record.is_acknowledged_write() || is_delivery || is_on_values {
            series
                .entry((stream, record.operation.group(), is_write))
                .or_default()
                .push(record.exchange.ended_ns);
        } else if is_write && record.has_failed() {
            failed_writes.entry(stream).or_default().insert(record.exchange.sent_ns);
        }
    }
    let mut gaps = Vec::new();
    for ((stream, _, is_write), mut times) in
        series.into_iter().filter(|(_, times)| times.len() >= STEADY_EVENTS_MIN)
    {
        times.sort_unstable();
        let own = times.windows(2).map(|pair| (stream, pair[0], pair[1]));
        if is_steady(&times, faults) {
            gaps.extend(own);
        } else if let Some(failed) = failed_writes.get(stream).filter(|_| is_write) {
            // From a failed write on, the producer is known to have been waiting.
            gaps.extend(own.filter_map(|(_, from_ns, to_ns)| {
                Some((stream, *failed.range(from_ns..to_ns).next()?, to_ns))
            }));
        }
    }
    gaps
}

fn is_steady(times: &[u64], faults: &[FaultSpan]) -> bool {
    let mut lengths: Vec<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    lengths.sort_unstable();
    let median_ns = lengths[lengths.len() / 2];
    // How much of a gap had passed before a fault could have caused it.
    let calm_ns = |pair: &[u64]| {
        let next = faults.get(faults.partition_point(|fault| fault.healed_ns + AFTERMATH_NS < pair[0]));
        next.map_or(pair[1], |fault| fault.injected_ns.min(pair[1])).saturating_sub(pair[0])
    };
    let pause_ns = SECOND_NS.max(PAUSE_MEDIAN_GAPS * median_ns);
    let calm = || times.windows(2).map(calm_ns);
    let paused_ns: u64 = calm().filter(|ns| *ns > pause_ns).sum();
    median_ns <= STEADY_MEDIAN_GAP_NS && paused_ns * 100 <= calm().sum::<u64>() * PAUSED_PERCENT_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::script::record;

    fn writes(count: usize) -> String {
        vec!["XADD s * f v => 1-0"; count].join("; ")
    }

    /// One command a second, and a node that is down from 11.2 s to 15.2 s.
    fn impact(before: &str, during: &str) -> Impact {
        let script =
            format!("XADD rare * f v => 1-0; {before}; {during}; {}; XADD rare * f v => 2-0", writes(5));
        let at = |tenths: u64| tenths * SECOND_NS / 10;
        let name = String::new();
        let description = String::new();
        let node = Some(2);
        let fault = FaultSpan {
            name,
            description,
            node,
            injected_ns: at(112),
            node_down_until_ns: Some(at(152)),
            healed_ns: at(155),
        };
        impacts(&record(None, &script).records.iter().collect::<Vec<_>>(), &[fault]).remove(0)
    }

    #[test]
    fn a_stall_is_the_longest_gap_in_steady_traffic() {
        let failed_over = impact(
            &writes(11),
            "XADD s * f v => ?; XADD s * f v => 1-0; XADD s * f v => 1-0; XGROUP CREATE s g 0 => -BUSYGROUP x",
        );
        assert_eq!(
            (failed_over.stall_ns(), failed_over.failed, failed_over.waited_for_node),
            (Some(2 * SECOND_NS), 1, false)
        );
        let waited =
            impact(&writes(11), "XADD s * f v => ?; XADD s * f v => -CLUSTERDOWN x; PING => ?; PING => ?");
        assert_eq!(
            (waited.stall_ns(), waited.failed, waited.waited_for_node),
            (Some(5 * SECOND_NS), 2, true)
        );
    }

    #[test]
    fn time_in_which_no_node_served_is_not_avoidable() {
        let recording =
            record(None, &format!("{}; {}; {}", writes(11), ["PING => ?"; 5].join("; "), writes(5)));
        let fault = |name: &str, node| FaultSpan {
            name: name.to_owned(),
            node,
            injected_ns: 11 * SECOND_NS,
            healed_ns: 15 * SECOND_NS,
            ..FaultSpan::default()
        };
        for (faults, seconds) in [
            (vec![fault("kill", Some(1))], 6),
            (vec![fault("kill-all", None)], 2),
            (vec![fault("kill", Some(1)), fault("pause", Some(2)), fault("kill-all", None)], 2),
        ] {
            let impact = impacts(&recording.records.iter().collect::<Vec<_>>(), &faults).remove(0);
            assert_eq!(
                (impact.stall_ns(), impact.avoidable.map(|it| it.ns)),
                (Some(6 * SECOND_NS), Some(seconds * SECOND_NS))
            );
        }
    }

    #[test]
    fn only_deliveries_to_the_program_count() {
        let mut recording = record(None, &["XREAD STREAMS s 0 => {s [[1-0 [f v]]]}"; 12].join("; "));
        for (origin, expected) in [(Origin::Program, 11), (Origin::Tool, 0)] {
            for record in &mut recording.records {
                record.exchange.origin = origin;
            }
            assert_eq!(gaps(&recording.records.iter().collect::<Vec<_>>(), &[]).len(), expected);
        }
    }

    #[test]
    fn one_pause_leaves_traffic_steady() {
        let times = |seconds: &[std::ops::Range<u64>]| {
            seconds.iter().cloned().flatten().map(|s| s * SECOND_NS).collect::<Vec<_>>()
        };
        assert!(is_steady(&times(&[0..20, 24..40]), &[]));
        assert!(!is_steady(&times(&[0..5, 9..14, 18..23]), &[]));
    }

    #[test]
    fn a_pause_between_bursts_is_no_stall() {
        let idle = ["PING => +PONG"; 4].join("; ");
        let bursts = format!("{}; {idle}; {}", writes(3), writes(4));
        assert_eq!(impact(&bursts, &idle).stall, None);
        let retried = impact(&bursts, "PING => +PONG; XADD s * f v => ?; PING => ?; PING => ?");
        assert_eq!(retried.stall, Some(Stall { ns: 3 * SECOND_NS + 1, stream: "s".to_owned() }));
    }
}
