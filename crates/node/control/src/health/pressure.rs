//! Resource pressure: whether a node's machine keeps up. A node under pressure transfers its leadership to other nodes.
//!
//! Waits are compared with those of the other nodes, because a leadership transfer gains nothing where all are slow.
//! They are medians, because one long sync or pause is over before a transfer could help.

use std::collections::VecDeque;
use std::time::Duration;

use rivermark_inspect::status::{Finding, Kind};
use rivermark_wire::peer::ResourcePressure;

/// Out of step with the 100 ms period of container CPU quotas, so that throttling shows. Each sample therefore wakes an
/// idle node.
pub const SAMPLED_EVERY: Duration = Duration::from_millis(330);
/// Four seconds.
const SAMPLES: usize = 13;
const SLOW_WAIT_MS: u64 = 50;
/// How many times longer than on the other nodes a wait must be.
const SLOW_FACTOR: u64 = 5;
/// Slow operations other than the log's count only if they hold up replicas for this share of the time.
const STALLED_PERCENT_MAX: u64 = 10;

/// The latest samples of a wait.
pub struct WaitSamples(VecDeque<Duration>);

impl Default for WaitSamples {
    fn default() -> Self {
        Self([Duration::ZERO; SAMPLES].into())
    }
}

impl WaitSamples {
    /// Adds a sample, and returns the median in milliseconds.
    pub fn note(&mut self, wait: Duration) -> u64 {
        self.0.pop_front();
        self.0.push_back(wait);
        median(self.0.iter().map(|wait| wait.as_millis() as u64)).unwrap_or(0)
    }

    /// Adds the time waited since the last sample, `interval` ago. Returns the share of the time, in percent.
    pub fn note_share(&mut self, waited: Duration, interval: Duration) -> u64 {
        self.note(waited);
        (self.0.iter().sum::<Duration>().as_millis() * 100 / (interval.as_millis() * SAMPLES as u128)) as u64
    }
}

/// The lower one, if two values are in the middle.
fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    values.get(values.len().checked_sub(1)? / 2).copied()
}

/// The reasons why a node under this pressure should not lead.
pub fn findings(own: &ResourcePressure, node: u64, others: &[ResourcePressure]) -> Vec<Finding> {
    let slow = |part: &str, wait: fn(&ResourcePressure) -> u64| {
        let waited = wait(own);
        let usual = median(others.iter().map(wait))?;
        (waited >= SLOW_WAIT_MS.max(usual.saturating_mul(SLOW_FACTOR))).then(|| {
            format!(
                "node {node} has high {part} latency: {waited} ms, compared with {usual} ms on other nodes"
            )
        })
    };
    let short = |lacks: bool, what: &str| lacks.then(|| format!("node {node} is low on {what}"));
    let slow_files =
        if own.stalled_percent >= STALLED_PERCENT_MAX { slow("disk", |of| of.disk_latency_ms) } else { None };
    let checks = [
        (
            Kind::DiskSlow,
            slow("disk", |of| of.disk_wait_ms).or(slow_files),
            "check the disk and what else uses it",
        ),
        (
            Kind::ProcessorSlow,
            slow("CPU scheduling", |of| of.processor_wait_ms),
            "check its load, CPU limit and swapping",
        ),
        (Kind::MemoryShort, short(own.lacks_memory, "memory"), "trim streams, or give it more memory"),
        (
            Kind::DiskShort,
            short(own.lacks_disk_room, "disk space"),
            "free up disk space before the node stops",
        ),
    ];
    let found = checks.into_iter().filter_map(|(kind, what, remedy)| {
        Some(
            Finding::new(
                kind,
                what?,
                format!("{remedy}; until then, leadership moves to other nodes where possible"),
            )
            .on(node),
        )
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_slow_only_relative_to_faster_ones() {
        let disk = |disk_wait_ms| ResourcePressure { disk_wait_ms, ..ResourcePressure::default() };
        for (own, others, is_slow) in [
            (49, &[0, 0][..], false),
            (50, &[0, 0], true),
            (499, &[100, 100], false),
            (500, &[100, 100], true),
            (500, &[500, 1], true),
            (500, &[0, 400, 400, 400], false),
            (9000, &[], false),
        ] {
            let others: Vec<ResourcePressure> = others.iter().copied().map(disk).collect();
            assert_eq!(findings(&disk(own), 1, &others).len(), usize::from(is_slow), "{own} {others:?}");
        }
    }

    #[test]
    fn slow_files_count_only_if_they_hold_up_replicas_and_other_disks_are_faster() {
        let disk = |disk_latency_ms, stalled_percent| ResourcePressure {
            disk_latency_ms,
            stalled_percent,
            ..ResourcePressure::default()
        };
        for (own, other, is_slow) in [
            (disk(200, 10), disk(40, 0), true),
            (disk(200, 9), disk(0, 0), false),
            (disk(200, 90), disk(41, 0), false),
            (disk(49, 90), disk(0, 0), false),
        ] {
            assert_eq!(findings(&own, 1, &[other]).len(), usize::from(is_slow), "{own:?} {other:?}");
        }
    }

    #[test]
    fn a_shortage_is_reported_even_if_all_nodes_have_it() {
        let full =
            ResourcePressure { lacks_memory: true, lacks_disk_room: true, ..ResourcePressure::default() };
        let found: Vec<String> =
            findings(&full, 2, &[full]).into_iter().map(|finding| finding.what).collect();
        assert_eq!(found, ["node 2 is low on memory", "node 2 is low on disk space"]);
    }

    #[test]
    fn a_wait_counts_while_most_samples_show_it() {
        let mut waits = WaitSamples::default();
        let mut samples_until = |ms| (1..100).find(|_| waits.note(Duration::from_millis(ms)) == ms);
        assert_eq!((samples_until(10_000), samples_until(0)), (Some(7), Some(7)));
    }
}
