//! Whether a node's machine keeps up. A node that does not leaves its shards to the others.
//!
//! Waits are compared with those of the other nodes, because a handover gains nothing where all are slow. They are
//! medians, because one long sync or pause is over before a handover could help.

use std::collections::VecDeque;
use std::time::Duration;

use rivermark_wire::peer as wire;
use serde::{Deserialize, Serialize};

use crate::health::Finding;

/// Out of step with the 100 ms in which containers get their share of the processor, so that throttling shows. Each sample
/// therefore wakes an idle node.
pub const SAMPLED_EVERY: Duration = Duration::from_millis(330);
/// Four seconds.
const SAMPLES: usize = 13;
const SLOW_WAIT_MS: u64 = 50;
/// How many times longer than on the other nodes a wait must be.
const SLOW_FACTOR: u64 = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// How long the write to the log that is under way has typically lasted.
    pub disk_wait_ms: u64,
    /// How late timers typically fire.
    pub processor_wait_ms: u64,
    pub lacks_memory: bool,
    pub lacks_disk_room: bool,
}

/// The latest samples of a wait.
pub struct Waits(VecDeque<Duration>);

impl Default for Waits {
    fn default() -> Self {
        Self([Duration::ZERO; SAMPLES].into())
    }
}

impl Waits {
    /// Adds a sample, and returns the median in milliseconds.
    pub fn note(&mut self, wait: Duration) -> u64 {
        self.0.pop_front();
        self.0.push_back(wait);
        median(self.0.iter().map(|wait| wait.as_millis() as u64)).unwrap_or(0)
    }
}

/// The lower one, if two values are in the middle.
fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    values.get(values.len().checked_sub(1)? / 2).copied()
}

impl Vitals {
    /// The reasons why the node with these vitals should not lead.
    pub fn findings(&self, node: u64, others: &[Self]) -> Vec<Finding> {
        let slow = |part: &str, wait: fn(&Self) -> u64| {
            let (own, usual) = (wait(self), median(others.iter().map(wait))?);
            (own >= SLOW_WAIT_MS.max(usual.saturating_mul(SLOW_FACTOR)))
                .then(|| format!("node {node} waits {own} ms for its {part}, and other nodes {usual} ms"))
        };
        let short = |lacks: bool, what: &str| lacks.then(|| format!("node {node} is short of {what}"));
        let checks = [
            ("disk-slow", slow("disk", |of| of.disk_wait_ms), "check the disk and what else uses it"),
            (
                "processor-slow",
                slow("processor", |of| of.processor_wait_ms),
                "check its load, CPU limit and swapping",
            ),
            ("memory-short", short(self.lacks_memory, "memory"), "trim streams, or give it more memory"),
            ("disk-short", short(self.lacks_disk_room, "disk space"), "make room before it stops"),
        ];
        let found = checks.into_iter().filter_map(|(kind, what, cure)| {
            Some(
                Finding::new(kind, what?, format!("{cure}; meanwhile other nodes lead if they can")).on(node),
            )
        });
        found.collect()
    }
}

impl From<wire::Vitals> for Vitals {
    fn from(
        wire::Vitals { disk_wait_ms, processor_wait_ms, lacks_memory, lacks_disk_room }: wire::Vitals,
    ) -> Self {
        Self { disk_wait_ms, processor_wait_ms, lacks_memory, lacks_disk_room }
    }
}

impl From<Vitals> for wire::Vitals {
    fn from(Vitals { disk_wait_ms, processor_wait_ms, lacks_memory, lacks_disk_room }: Vitals) -> Self {
        Self { disk_wait_ms, processor_wait_ms, lacks_memory, lacks_disk_room }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_slow_only_beside_faster_ones() {
        let disk = |disk_wait_ms| Vitals { disk_wait_ms, ..Vitals::default() };
        for (own, others, is_slow) in [
            (49, &[0, 0][..], false),
            (50, &[0, 0], true),
            (499, &[100, 100], false),
            (500, &[100, 100], true),
            (500, &[500, 1], true),
            (500, &[0, 400, 400, 400], false),
            (9000, &[], false),
        ] {
            let others: Vec<Vitals> = others.iter().copied().map(disk).collect();
            assert_eq!(disk(own).findings(1, &others).len(), usize::from(is_slow), "{own} {others:?}");
        }
    }

    #[test]
    fn a_shortage_is_reported_even_if_all_nodes_have_it() {
        let full = Vitals { lacks_memory: true, lacks_disk_room: true, ..Vitals::default() };
        let found: Vec<String> = full.findings(2, &[full]).into_iter().map(|finding| finding.what).collect();
        assert_eq!(found, ["node 2 is short of memory", "node 2 is short of disk space"]);
    }

    #[test]
    fn a_wait_counts_while_most_samples_show_it() {
        let mut waits = Waits::default();
        let mut samples_until = |ms| (1..100).find(|_| waits.note(Duration::from_millis(ms)) == ms);
        assert_eq!((samples_until(10_000), samples_until(0)), (Some(7), Some(7)));
    }
}
