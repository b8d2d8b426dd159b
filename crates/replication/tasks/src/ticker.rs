//! Aligned ticks for a node's periodic work.
//!
//! An idle node spends most of its CPU time waking up with cold caches. So the heartbeats of all its shards and its
//! other periodic loops tick at the same instants. These are round wall-clock times, so its peers' heartbeats arrive at
//! about the same moment. The alignment affects only performance.

use std::time::Duration;

use rivermark_types::UnixMillis;
use tokio::time::{Instant, Interval, MissedTickBehavior};

#[derive(Clone, Copy, Debug)]
pub struct Ticker {
    first: Instant,
    period: Duration,
}

impl Ticker {
    /// `wall` is the wall-clock time at `now`.
    pub fn new(every_ms: u64, now: Instant, wall: UnixMillis) -> Self {
        let since_last = Duration::from_millis(wall.get() % every_ms);
        Self { first: now.checked_sub(since_last).unwrap_or(now), period: Duration::from_millis(every_ms) }
    }

    /// Ticks at once, and then at each heartbeat.
    pub fn heartbeats(&self) -> Interval {
        self.ticks(self.period)
    }

    /// Ticks at once, and then in step with the heartbeats.
    pub fn ticks(&self, period: Duration) -> Interval {
        let mut interval = tokio::time::interval_at(self.first, period);
        // After a delay, the next tick is aligned again.
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_are_aligned_whenever_a_node_or_a_loop_starts() {
        for (started_ms, expected) in [(7_000, [7_250, 7_400, 7_600]), (7_037, [7_287, 7_400, 7_600])] {
            let start = Instant::now();
            let ticker = Ticker::new(100, start, UnixMillis::new(started_ms));
            tokio::time::sleep(Duration::from_millis(250)).await;
            let mut ticks = ticker.ticks(Duration::from_millis(200));
            for ms in expected {
                ticks.tick().await;
                assert_eq!(u128::from(started_ms) + start.elapsed().as_millis(), ms);
            }
        }
    }
}
