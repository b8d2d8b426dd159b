//! The times at which a node does its regular work.
//!
//! An idle node spends most of its time waking up, with cold caches. So the heartbeats of all its shards and its other loops fall
//! on the same instants. These are round times of the wall clock, so the heartbeats of its peers arrive at about the same moment.
//! Nothing but the cost depends on that.

use std::time::Duration;

use rivermark_types::UnixMillis;
use tokio::time::{Instant, Interval, MissedTickBehavior};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Beat {
    first: Instant,
    every: Duration,
}

impl Beat {
    /// `wall` is what the wall clock shows at `now`.
    pub(crate) fn new(every_ms: u64, now: Instant, wall: UnixMillis) -> Self {
        let since_last = Duration::from_millis(wall.get() % every_ms);
        Self { first: now.checked_sub(since_last).unwrap_or(now), every: Duration::from_millis(every_ms) }
    }

    /// Ticks at once, and then at each heartbeat.
    pub(crate) fn heartbeats(&self) -> Interval {
        self.ticks(self.every)
    }

    /// Ticks at once, and then in step with the heartbeats.
    pub(crate) fn ticks(&self, every: Duration) -> Interval {
        let mut interval = tokio::time::interval_at(self.first, every);
        // After a delay, the next tick is at a common time again.
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_fall_on_round_times_whenever_a_node_or_a_loop_starts() {
        for (started_ms, expected) in [(7_000, [7_250, 7_400, 7_600]), (7_037, [7_287, 7_400, 7_600])] {
            let start = Instant::now();
            let beat = Beat::new(100, start, UnixMillis::new(started_ms));
            tokio::time::sleep(Duration::from_millis(250)).await;
            let mut ticks = beat.ticks(Duration::from_millis(200));
            for ms in expected {
                ticks.tick().await;
                assert_eq!(u128::from(started_ms) + start.elapsed().as_millis(), ms);
            }
        }
    }
}
