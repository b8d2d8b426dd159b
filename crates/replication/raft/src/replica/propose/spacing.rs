//! Spreads the batches in flight over the time of a commit.
//!
//! Otherwise a few small batches fill the window at once. On a slow disk, the commands behind them then miss the next sync.

use std::time::Duration;

use rivermark_types::limits::BATCHES_IN_FLIGHT_MAX;
use tokio::time::Instant;

/// So many batches go at once, because a few clients cannot fill the window.
const UNSPACED_MAX: usize = 2;
/// With shorter commits, little is lost by a full window, and timers are too coarse.
const COMMIT_TIME_MIN: Duration = Duration::from_millis(3);
/// One commit that has stalled must not slow down many later ones.
const COMMIT_TIME_MAX: Duration = Duration::from_millis(80);

#[derive(Clone, Copy, Debug, Default)]
pub struct Spacing {
    last_sent: Option<Instant>,
    /// A moving average.
    commit_time: Duration,
}

impl Spacing {
    pub fn note_sent(&mut self, now: Instant) {
        self.last_sent = Some(now);
    }

    pub fn note_commit(&mut self, took: Duration) {
        self.commit_time = (3 * self.commit_time + took.min(COMMIT_TIME_MAX)) / 4;
    }

    /// When the next batch may go, unless it may go now.
    pub fn wait_until(&self, in_flight: usize, now: Instant) -> Option<Instant> {
        if in_flight < UNSPACED_MAX || self.commit_time < COMMIT_TIME_MIN {
            return None;
        }
        Some(self.last_sent? + self.commit_time / BATCHES_IN_FLIGHT_MAX as u32).filter(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_an_eighth_of_a_slow_commit_apart() {
        let sent = Instant::now();
        for (case, commit_ms, in_flight, waited_ms, until_ms) in [
            ("a slow disk", 16, 2, 1, Some(2)),
            ("it has waited", 16, 2, 2, None),
            ("few batches", 16, 1, 0, None),
            ("a fast disk", 2, 7, 0, None),
            ("a stall", 5000, 2, 0, Some(10)),
        ] {
            let mut spacing = Spacing::default();
            for _ in 0..100 {
                spacing.note_commit(Duration::from_millis(commit_ms));
            }
            spacing.note_sent(sent);
            let until = spacing.wait_until(in_flight, sent + Duration::from_millis(waited_ms));
            assert_eq!(
                until.map(|until| ((until - sent).as_secs_f64() * 1000.0).round() as u64),
                until_ms,
                "{case}"
            );
        }
    }
}
