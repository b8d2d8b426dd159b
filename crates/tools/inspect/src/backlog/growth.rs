//! Tells a backlog that grows from one that fluctuates, or that a burst has left.

use rivermark_commands::codec::wire_struct;
use serde::{Deserialize, Serialize};

const SUSTAINED_AFTER_MS: u64 = 30_000;
/// Growth by fewer entries, or by less than one part in [`GROWTH_DIVISOR`], is noise.
const GROWTH_ENTRIES_MIN: u64 = 10;
const GROWTH_DIVISOR: u64 = 20;
/// Growth is over once the backlog has not reached a new peak for this long, and is below it.
const SHRINKING_AFTER_MS: u64 = 60_000;
/// How long a backlog may stay level at its peak, as in a queue with few entries, and still count as growing.
const LEVEL_AFTER_MS: u64 = 600_000;

/// A period in which a backlog has not fallen below the size at which it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Growth {
    pub since_at: u64,
    start: u64,
    peak: u64,
    peak_at: u64,
    /// How long the backlog went on reaching new peaks.
    rising_ms: u64,
}

wire_struct! { Growth { since_at, start, peak, peak_at, rising_ms } }

impl Growth {
    pub fn after(before: Option<Self>, backlog: u64, now: u64) -> Self {
        let restarted = Self { since_at: now, start: backlog, peak: backlog, peak_at: now, rising_ms: 0 };
        let Some(before) = before else { return restarted };
        let since_peak_ms = now.saturating_sub(before.peak_at);
        if backlog > before.peak {
            // One step after a long calm is a burst.
            let rising_ms = before.rising_ms + since_peak_ms.min(SUSTAINED_AFTER_MS / 2);
            return Self { peak: backlog, peak_at: now, rising_ms, ..before };
        }
        let timeout = if backlog < before.peak { SHRINKING_AFTER_MS } else { LEVEL_AFTER_MS };
        if backlog < before.start || since_peak_ms >= timeout { restarted } else { before }
    }

    pub fn is_sustained(self) -> bool {
        let growth = self.peak.saturating_sub(self.start);
        self.rising_ms >= SUSTAINED_AFTER_MS && growth >= GROWTH_ENTRIES_MIN.max(self.start / GROWTH_DIVISOR)
    }

    /// Leaves out the time for which the node was down.
    pub fn resumed(self, now: u64) -> Self {
        Self { peak_at: now, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A character for each backlog, ten seconds apart: `^` while the growth is sustained.
    fn verdicts(backlogs: &[u64]) -> String {
        let mut growth = None;
        let verdict = |(step, backlog): (usize, &u64)| {
            let next = *growth.insert(Growth::after(growth, *backlog, step as u64 * 10_000));
            if next.is_sustained() { '^' } else { '-' }
        };
        backlogs.iter().enumerate().map(verdict).collect()
    }

    #[test]
    fn only_sustained_growth_counts() {
        for (what, backlogs, expected) in [
            ("steady growth", &[100, 200, 300, 400, 500][..], "---^^"),
            ("a rising sawtooth", &[100, 200, 150, 250, 200, 300, 250], "-----^^"),
            ("a burst that drains", &[4000, 9000, 8000, 7000, 6000, 5000], "------"),
            ("a step after a calm", &[100, 100, 100, 100, 100, 900, 900], "-------"),
            ("noise on a large backlog", &[9000, 9010, 9030, 9020, 9050, 9060], "------"),
            ("a few entries", &[1, 2, 3, 4, 5, 6], "------"),
            ("catching up", &[100, 200, 300, 400, 390, 380, 370, 360, 350, 340], "---^^^^^^-"),
            ("caught up at once", &[100, 200, 300, 400, 50], "---^-"),
        ] {
            assert_eq!(verdicts(backlogs), expected, "{what}");
        }
    }
}
