//! Limits how fast a node receives the replicas that move to it, so that its clients keep their share of the network and the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Unused time is made up for within this window, or the time that is spent on writing would lower the rate.
const BURST: Duration = Duration::from_millis(100);

/// Shared by all replicas of a node.
#[derive(Debug, Default)]
pub struct MoveThrottle {
    /// Zero is no limit.
    pub bytes_per_second: AtomicU64,
    /// When the bytes so far will have had their time.
    paid_until: Mutex<Option<Instant>>,
}

impl MoveThrottle {
    /// Counts bytes that have arrived, and returns when more may be read.
    pub fn admit(&self, bytes: usize, now: Instant) -> Instant {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        if rate == 0 {
            return now;
        }
        let mut paid_until = self.paid_until.lock();
        let start = paid_until.map_or(now, |until| until.max(now.checked_sub(BURST).unwrap_or(now)));
        *paid_until.insert(start + Duration::from_secs_f64(bytes as f64 / rate as f64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_rate_and_idle_time_is_not_saved_up() {
        let throttle = MoveThrottle::default();
        let start = Instant::now();
        let wait_ms = |bytes, at_ms| {
            let now = start + Duration::from_millis(at_ms);
            (throttle.admit(bytes, now) - now).as_millis()
        };
        assert_eq!(wait_ms(1 << 30, 0), 0, "there is no limit");
        throttle.bytes_per_second.store(1000, Ordering::Relaxed);
        assert_eq!(
            [wait_ms(500, 0), wait_ms(500, 0), wait_ms(500, 1050), wait_ms(500, 60_000)],
            [500, 1000, 450, 400]
        );
    }
}
