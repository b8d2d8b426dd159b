//! Samples the end of a shard's log over time, to distinguish replicas that keep up from replicas that lag.
//!
//! The number of missing log entries is no measure of lag. A log entry may have a byte or a mebibyte, and a slow link
//! may need minutes for what a fast one transfers at once. If leadership were transferred to a lagging replica, the
//! shard would have no leader until that replica had received the rest.

use std::collections::VecDeque;
use std::time::Duration;

/// The time between two samples.
pub(crate) const LAG_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// Two seconds of samples are kept, so that one slow sync does not make a replica count as lagging.
const SAMPLES_MAX: usize = 9;

/// Recent ends of a shard's log: the leader's own, or those reported to a follower.
#[derive(Debug, Default)]
pub(crate) struct LagTracker {
    as_leader: bool,
    ends: VecDeque<u64>,
}

impl LagTracker {
    /// Must be called every [`LAG_SAMPLE_INTERVAL`].
    pub(crate) fn sample(&mut self, end: u64, as_leader: bool) {
        if self.as_leader != as_leader {
            // A leader also counts what is not committed yet, and may never be.
            self.ends.clear();
            self.as_leader = as_leader;
        }
        if self.ends.len() == SAMPLES_MAX {
            self.ends.pop_front();
        }
        self.ends.push_back(end);
    }

    /// Whether a replica with the log up to `index` has everything that existed a quarter to half a second ago. `end`
    /// is the current end of the log, which is used while there are no samples.
    pub(crate) fn is_caught_up(&self, index: u64, end: u64) -> bool {
        let before_last = self.ends.len().saturating_sub(2);
        index >= self.ends.get(before_last).copied().unwrap_or(end)
    }

    /// Whether a replica with the log up to `index` lacks something that existed two seconds ago, or at the first
    /// sample.
    pub(crate) fn is_lagging(&self, index: u64, end: u64) -> bool {
        index < self.ends.front().copied().unwrap_or(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_measured_in_time_and_not_in_entries() {
        let mut ends = LagTracker::default();
        assert!(ends.is_caught_up(40, 40) && !ends.is_caught_up(39, 40), "nothing else is known yet");
        assert!(ends.is_lagging(39, 40) && !ends.is_lagging(40, 40));
        // The log grows by a thousand log entries in each quarter of a second.
        for end in (1..=20).map(|number| number * 1000) {
            ends.sample(end, true);
        }
        assert!(ends.is_caught_up(19_000, 20_500) && !ends.is_caught_up(18_999, 20_500));
        assert!(!ends.is_lagging(12_000, 20_500) && ends.is_lagging(11_999, 20_500));
        // The log stops growing, so a single missing log entry counts.
        for _ in 0..SAMPLES_MAX {
            ends.sample(20_000, true);
        }
        assert!(!ends.is_caught_up(19_999, 20_000) && ends.is_lagging(19_999, 20_000));
        // A follower only hears about what is committed.
        ends.sample(19_990, false);
        assert!(!ends.is_lagging(19_990, 19_990));
    }
}
