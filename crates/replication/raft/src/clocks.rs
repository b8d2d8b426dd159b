//! Tells the time by the clocks of most nodes.
//!
//! A leader's stamps decide when keys expire and when a consumer counts as idle, but a single machine's clock may jump, stand
//! still or run too fast. So nodes send each other their time with heartbeats and use the median. Between two readings, time
//! passes as on the machine's monotonic clock, which nobody sets.
//!
//! The median is always a little late, because readings are rounded down and arrive after a network delay. So it only checks
//! the machine's own clock, and replaces it when the two disagree. Otherwise a client that shares the leader's clock would get
//! ids from before it sent the command, and see keys after their deadline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::{Clock, NodeId, UnixMillis};
use tokio::time::Instant;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// How long another node's clock counts after that node last sent its time. The monotonic clock is accurate enough for that long.
const COUNTS_FOR: Duration = Duration::from_secs(600);
/// An older reading may be of a clock that has been corrected since. A follower only hears its leaders, so it may never find out.
const RECENT_FOR: Duration = Duration::from_secs(5);

/// By how much clocks may seem to differ before one of them counts as wrong. Messages take time, so small differences mean
/// nothing.
pub const CLOCK_DIFFERENCE_MAX_MS: u64 = 1_000;

/// How far the machine's own clock may be from the median and still be used. It exceeds the usual delay of a heartbeat, and
/// bounds the error that one bad clock can cause.
const OWN_CLOCK_TOLERANCE_MS: u64 = 250;

fn own_unless_wrong(own: u64, median: u64) -> UnixMillis {
    UnixMillis::new(if own.abs_diff(median) <= OWN_CLOCK_TOLERANCE_MS { own } else { median })
}

/// Returns the median of these times. If there are two in the middle, it returns the one nearer to the expected time.
fn middle(mut times: Vec<u64>, expected: u64) -> u64 {
    times.sort_unstable();
    let (low, high) = (times[(times.len() - 1) / 2], times[times.len() / 2]);
    if high.abs_diff(expected) < low.abs_diff(expected) { high } else { low }
}

/// A time in milliseconds, and when it was read.
#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    ms: u64,
}

impl Reading {
    fn by(self, now: Instant) -> u64 {
        self.ms + u64::try_from((now - self.at).as_millis()).unwrap_or(u64::MAX / 2)
    }
}

/// This machine's clock, and what other nodes have told about theirs.
pub(crate) struct Clocks {
    own: Arc<dyn Clock>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    told: BTreeMap<NodeId, Reading>,
    agreed: Option<Reading>,
    /// How far this machine's clock is ahead of `agreed`; zero without a recent reading, since nobody can tell then.
    ahead_ms: i64,
}

impl Known {
    /// Forgets readings that are too old, and earlier ones that this machine's clock and all recent ones contradict. Returns
    /// whether any is recent.
    fn forget_outdated(&mut self, own: u64, now: Instant) -> bool {
        let agrees = |told: &Reading| told.by(now.max(told.at)).abs_diff(own) <= CLOCK_DIFFERENCE_MAX_MS;
        let mut recent = self.told.values().filter(|told| now < told.at + RECENT_FOR).peekable();
        let has_recent = recent.peek().is_some();
        let is_confirmed = has_recent && recent.all(agrees);
        self.told.retain(|_, told| now < told.at + COUNTS_FOR && (!is_confirmed || agrees(told)));
        has_recent
    }
}

impl Clocks {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self { own, known: Mutex::default() }
    }

    /// The time of this machine's own clock, to be sent to other nodes. It arrives late by the time that the message takes, which
    /// does not matter here.
    pub(crate) fn own_ms(&self) -> u64 {
        self.own.now().get()
    }

    /// Takes note of another node's time. Nodes of earlier releases send zero.
    pub(crate) fn hear(&self, node: NodeId, ms: u64) {
        if ms > 0 {
            self.known.lock().told.insert(node, Reading { at: Instant::now(), ms });
        }
    }

    pub(crate) fn now(&self) -> UnixMillis {
        self.at(Instant::now())
    }

    fn at(&self, now: Instant) -> UnixMillis {
        let mut known = self.known.lock();
        let own = self.own_ms();
        if let Some(agreed) = known.agreed.filter(|agreed| now < agreed.at + LOOK_INTERVAL) {
            return own_unless_wrong(own, agreed.by(now.max(agreed.at)));
        }
        let has_recent = known.forget_outdated(own, now);
        let mut times: Vec<u64> = known.told.values().map(|told| told.by(now.max(told.at))).collect();
        times.push(own);
        let ms = middle(times, known.agreed.map_or(own, |agreed| agreed.by(now)));
        known.agreed = Some(Reading { at: now, ms });
        let ahead_ms = if has_recent { own.cast_signed().saturating_sub(ms.cast_signed()) } else { 0 };
        let is_wrong = |ahead_ms: i64| ahead_ms.unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS;
        match (is_wrong(known.ahead_ms), is_wrong(ahead_ms)) {
            (false, true) => {
                tracing::warn!(ahead_ms, "clock skew detected: sync this machine's clock with NTP");
            }
            (true, false) => tracing::info!(ahead_ms, "clock skew resolved"),
            _ => {}
        }
        known.ahead_ms = ahead_ms;
        own_unless_wrong(own, ms)
    }

    /// Returns how far this machine's clock is ahead of the median.
    pub(crate) fn ahead_ms(&self) -> i64 {
        self.now();
        self.known.lock().ahead_ms
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    struct Wound(Arc<AtomicU64>);

    impl Clock for Wound {
        fn now(&self) -> UnixMillis {
            UnixMillis::new(self.0.load(Ordering::Relaxed))
        }
    }

    /// Returns a clock that can be set, and the clocks of a node that has heard 10,000 from two others.
    fn wound() -> (Arc<AtomicU64>, Clocks, Instant) {
        let own = Arc::new(AtomicU64::new(10_000));
        let clocks = Clocks::new(Arc::new(Wound(Arc::clone(&own))));
        [2, 3].into_iter().for_each(|node| clocks.hear(NodeId::new(node), 10_000));
        let told_at = clocks.known.lock().told[&NodeId::new(3)].at;
        (own, clocks, told_at)
    }

    #[test]
    fn no_single_clock_makes_time_jump_or_stand_still() {
        let (own, clocks, start) = wound();
        let after = |seconds| clocks.at(start + Duration::from_secs(seconds)).get() / 100;
        assert_eq!(after(0), 100);
        own.store(700_000, Ordering::Relaxed);
        assert_eq!(after(1), 110);
        assert_eq!(clocks.known.lock().ahead_ms / 100, 6_890);
        own.store(0, Ordering::Relaxed);
        assert_eq!(after(5), 150);
    }

    #[test]
    fn a_node_alone_goes_by_its_clock_and_two_by_what_time_it_was() {
        let (own, clocks, start) = wound();
        let after = |seconds| clocks.at(start + Duration::from_secs(seconds)).get() / 100;
        assert_eq!(after(0), 100);
        clocks.known.lock().told.remove(&NodeId::new(2));
        for wrong in [0, 700_000] {
            own.store(wrong, Ordering::Relaxed);
            assert_eq!(after(1 + wrong / 700_000), 110 + wrong / 70_000, "the other one goes on as expected");
        }
        own.store(20_000, Ordering::Relaxed);
        assert_eq!(after(COUNTS_FOR.as_secs() + 1), 200);
    }

    #[test]
    fn clocks_that_may_have_been_set_since_accuse_nobody() {
        let (own, clocks, start) = wound();
        let after = |seconds| {
            own.store(50_000 + seconds * 1000, Ordering::Relaxed);
            let now = clocks.at(start + Duration::from_secs(seconds)).get() / 1000;
            (now, clocks.known.lock().ahead_ms > 0)
        };
        assert_eq!([after(0), after(10)], [(10, true), (20, false)]);
        let leaders = Reading { at: start + Duration::from_secs(11), ms: 61_000 };
        clocks.known.lock().told.insert(NodeId::new(4), leaders);
        assert_eq!(after(11), (61, false));
    }

    #[test]
    fn the_own_clock_is_used_exactly_while_it_is_near_the_median() {
        for (case, elapsed_us, own_ms, expected) in [
            ("a millisecond has begun since the last reading", 600, 10_001, 10_001),
            ("the heartbeats were 30 ms late", 200_000, 10_230, 10_230),
            ("ahead by the tolerance", 200_000, 10_450, 10_450),
            ("further ahead", 200_000, 10_451, 10_200),
            ("behind by the tolerance", 200_000, 9_950, 9_950),
            ("further behind", 200_000, 9_949, 10_200),
            ("a jump between two readings", 50_000, 700_000, 10_050),
        ] {
            let (own, clocks, start) = wound();
            clocks.known.lock().told.values_mut().for_each(|reading| reading.at = start);
            assert_eq!(clocks.at(start).get(), 10_000);
            own.store(own_ms, Ordering::Relaxed);
            assert_eq!(clocks.at(start + Duration::from_micros(elapsed_us)).get(), expected, "{case}");
        }
    }

    #[test]
    fn the_middle_is_that_of_most() {
        assert_eq!(middle(vec![7], 0), 7);
        assert_eq!(middle(vec![900, 10, 11], 0), 11);
        assert_eq!((middle(vec![900, 10], 12), middle(vec![900, 10], 899)), (10, 900));
        assert_eq!(middle(vec![1, 10, 11, 900], 0), 10);
    }
}
