//! Remembers where a log ended a while ago, to tell replicas that keep up from replicas that lag.
//!
//! The number of missing log entries does not tell that. A log entry may have a byte or a mebibyte, and a slow link may need
//! minutes for what a fast one transfers at once. If a leader handed over to a replica that lags, the shard would have no leader
//! until that replica has received the rest.

use std::collections::VecDeque;
use std::time::Duration;

/// The time between two notes.
pub(crate) const NOTED_EVERY: Duration = Duration::from_millis(250);
/// How many notes are kept: those of two seconds, so that a replica does not count as lagging because of a slow sync.
const NOTED: usize = 9;

/// The latest ends of a shard's log, as its leader had them or as a follower has heard of them.
#[derive(Debug, Default)]
pub(crate) struct PastEnds {
    as_leader: bool,
    ends: VecDeque<u64>,
}

impl PastEnds {
    /// Must be called every [`NOTED_EVERY`].
    pub(crate) fn note(&mut self, end: u64, as_leader: bool) {
        if self.as_leader != as_leader {
            // A leader also counts what is not committed yet, and may never be.
            self.ends.clear();
            self.as_leader = as_leader;
        }
        if self.ends.len() == NOTED {
            self.ends.pop_front();
        }
        self.ends.push_back(end);
    }

    /// Whether a replica with the log up to `index` has everything that existed a quarter to half a second ago. `end` is the
    /// present end of the log, and counts as long as there are no notes.
    pub(crate) fn is_followed(&self, index: u64, end: u64) -> bool {
        let before_last = self.ends.len().saturating_sub(2);
        index >= self.ends.get(before_last).copied().unwrap_or(end)
    }

    /// Whether a replica with the log up to `index` lacks something that existed two seconds ago, or at the first note.
    pub(crate) fn is_missed(&self, index: u64, end: u64) -> bool {
        index < self.ends.front().copied().unwrap_or(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_lags_is_told_by_time_and_not_by_entries() {
        let mut ends = PastEnds::default();
        assert!(ends.is_followed(40, 40) && !ends.is_followed(39, 40), "nothing else is known yet");
        assert!(ends.is_missed(39, 40) && !ends.is_missed(40, 40));
        // The log grows by a thousand log entries in each quarter of a second.
        for end in (1..=20).map(|number| number * 1000) {
            ends.note(end, true);
        }
        assert!(ends.is_followed(19_000, 20_500) && !ends.is_followed(18_999, 20_500));
        assert!(!ends.is_missed(12_000, 20_500) && ends.is_missed(11_999, 20_500));
        // It stands still, so that a single missing log entry counts.
        for _ in 0..NOTED {
            ends.note(20_000, true);
        }
        assert!(!ends.is_followed(19_999, 20_000) && ends.is_missed(19_999, 20_000));
        // A follower only hears about what is committed.
        ends.note(19_990, false);
        assert!(!ends.is_missed(19_990, 19_990));
    }
}
