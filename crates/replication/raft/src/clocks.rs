//! Cluster time: the median of the nodes' clocks.
//!
//! A leader's timestamps decide when keys expire and when a consumer counts as idle, but a single machine's clock may
//! jump, stall or run fast. So nodes exchange their time in heartbeats and use the median. Between two readings, time
//! advances with the machine's monotonic clock, which cannot be set.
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

const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a peer's last clock reading stays valid. The monotonic clock is accurate enough over that period.
const READING_TTL: Duration = Duration::from_secs(600);
/// An older reading may come from a clock that has since been corrected. A follower hears only from its leaders, so it
/// may never find out.
const RECENT_FOR: Duration = Duration::from_secs(5);

/// The greatest apparent skew that is tolerated. Messages take time, so small differences mean nothing.
pub const CLOCK_DIFFERENCE_MAX_MS: u64 = 1_000;

/// How far the machine's own clock may be from the median and still be used. It exceeds the usual delay of a heartbeat, and
/// bounds the error that one bad clock can cause.
const OWN_CLOCK_TOLERANCE_MS: u64 = 250;

fn own_unless_wrong(own: u64, median: u64) -> UnixMillis {
    UnixMillis::new(if own.abs_diff(median) <= OWN_CLOCK_TOLERANCE_MS { own } else { median })
}

/// Returns the median of these times. If there are two in the middle, it returns the one nearer to the expected time.
fn median_of(mut times: Vec<u64>, expected: u64) -> u64 {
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
    fn extrapolate_to(self, now: Instant) -> u64 {
        self.ms + u64::try_from((now - self.at).as_millis()).unwrap_or(u64::MAX / 2)
    }
}

/// This machine's clock, and the readings that other nodes have reported.
pub(crate) struct Clocks {
    own: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    peers: BTreeMap<NodeId, Reading>,
    agreed: Option<Reading>,
    /// How far this machine's clock is ahead of `agreed`. Zero without a recent reading, because the skew is then
    /// unknown.
    ahead_ms: i64,
}

impl State {
    /// Forgets readings that are too old, and earlier ones that this machine's clock and all recent ones contradict. Returns
    /// whether any is recent.
    fn forget_outdated(&mut self, own: u64, now: Instant) -> bool {
        let agrees = |reading: &Reading| {
            reading.extrapolate_to(now.max(reading.at)).abs_diff(own) <= CLOCK_DIFFERENCE_MAX_MS
        };
        let mut recent = self.peers.values().filter(|reading| now < reading.at + RECENT_FOR).peekable();
        let has_recent = recent.peek().is_some();
        let is_confirmed = has_recent && recent.all(agrees);
        self.peers.retain(|_, reading| now < reading.at + READING_TTL && (!is_confirmed || agrees(reading)));
        has_recent
    }
}

impl Clocks {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self { own, state: Mutex::default() }
    }

    /// The time of this machine's own clock, to be sent to other nodes. It arrives late by the time that the message takes, which
    /// does not matter here.
    pub(crate) fn own_ms(&self) -> u64 {
        self.own.now().get()
    }

    /// Records another node's time. Nodes of earlier releases send zero.
    pub(crate) fn record_peer_time(&self, node: NodeId, ms: u64) {
        if ms > 0 {
            self.state.lock().peers.insert(node, Reading { at: Instant::now(), ms });
        }
    }

    pub(crate) fn now(&self) -> UnixMillis {
        self.at(Instant::now())
    }

    fn at(&self, now: Instant) -> UnixMillis {
        let mut state = self.state.lock();
        let own = self.own_ms();
        if let Some(agreed) = state.agreed.filter(|agreed| now < agreed.at + REFRESH_INTERVAL) {
            return own_unless_wrong(own, agreed.extrapolate_to(now.max(agreed.at)));
        }
        let has_recent = state.forget_outdated(own, now);
        let mut times: Vec<u64> =
            state.peers.values().map(|reading| reading.extrapolate_to(now.max(reading.at))).collect();
        times.push(own);
        let ms = median_of(times, state.agreed.map_or(own, |agreed| agreed.extrapolate_to(now)));
        state.agreed = Some(Reading { at: now, ms });
        let ahead_ms = if has_recent { own.cast_signed().saturating_sub(ms.cast_signed()) } else { 0 };
        let is_wrong = |ahead_ms: i64| ahead_ms.unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS;
        match (is_wrong(state.ahead_ms), is_wrong(ahead_ms)) {
            (false, true) => {
                tracing::warn!(ahead_ms, "clock skew detected: sync this machine's clock with NTP");
            }
            (true, false) => tracing::info!(ahead_ms, "clock skew resolved"),
            _ => {}
        }
        state.ahead_ms = ahead_ms;
        own_unless_wrong(own, ms)
    }

    /// Returns how far this machine's clock is ahead of the median.
    pub(crate) fn ahead_ms(&self) -> i64 {
        self.now();
        self.state.lock().ahead_ms
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    struct ManualClock(Arc<AtomicU64>);

    impl Clock for ManualClock {
        fn now(&self) -> UnixMillis {
            UnixMillis::new(self.0.load(Ordering::Relaxed))
        }
    }

    /// Returns a settable clock, and the clocks of a node to which two peers have reported 10,000.
    fn manual_clocks() -> (Arc<AtomicU64>, Clocks, Instant) {
        let own = Arc::new(AtomicU64::new(10_000));
        let clocks = Clocks::new(Arc::new(ManualClock(Arc::clone(&own))));
        [2, 3].into_iter().for_each(|node| clocks.record_peer_time(NodeId::new(node), 10_000));
        // The real clock may have advanced between the two.
        let reported_at = Instant::now();
        clocks.state.lock().peers.values_mut().for_each(|reading| reading.at = reported_at);
        (own, clocks, reported_at)
    }

    #[test]
    fn no_single_clock_makes_time_jump_or_stand_still() {
        let (own, clocks, start) = manual_clocks();
        let after = |seconds| clocks.at(start + Duration::from_secs(seconds)).get() / 100;
        assert_eq!(after(0), 100);
        own.store(700_000, Ordering::Relaxed);
        assert_eq!(after(1), 110);
        assert_eq!(clocks.state.lock().ahead_ms / 100, 6_890);
        own.store(0, Ordering::Relaxed);
        assert_eq!(after(5), 150);
    }

    #[test]
    fn one_node_uses_its_own_clock_and_two_use_the_one_nearer_the_expected_time() {
        let (own, clocks, start) = manual_clocks();
        let after = |seconds| clocks.at(start + Duration::from_secs(seconds)).get() / 100;
        assert_eq!(after(0), 100);
        clocks.state.lock().peers.remove(&NodeId::new(2));
        for wrong in [0, 700_000] {
            own.store(wrong, Ordering::Relaxed);
            assert_eq!(after(1 + wrong / 700_000), 110 + wrong / 70_000, "the other one goes on as expected");
        }
        own.store(20_000, Ordering::Relaxed);
        assert_eq!(after(READING_TTL.as_secs() + 1), 200);
    }

    #[test]
    fn stale_readings_do_not_report_skew() {
        let (own, clocks, start) = manual_clocks();
        let after = |seconds| {
            own.store(50_000 + seconds * 1000, Ordering::Relaxed);
            let now = clocks.at(start + Duration::from_secs(seconds)).get() / 1000;
            (now, clocks.state.lock().ahead_ms > 0)
        };
        assert_eq!([after(0), after(10)], [(10, true), (20, false)]);
        let leaders = Reading { at: start + Duration::from_secs(11), ms: 61_000 };
        clocks.state.lock().peers.insert(NodeId::new(4), leaders);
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
            let (own, clocks, start) = manual_clocks();
            clocks.state.lock().peers.values_mut().for_each(|reading| reading.at = start);
            assert_eq!(clocks.at(start).get(), 10_000);
            own.store(own_ms, Ordering::Relaxed);
            assert_eq!(clocks.at(start + Duration::from_micros(elapsed_us)).get(), expected, "{case}");
        }
    }

    #[test]
    fn an_even_median_is_the_one_nearer_the_expected_time() {
        assert_eq!(median_of(vec![7], 0), 7);
        assert_eq!(median_of(vec![900, 10, 11], 0), 11);
        assert_eq!((median_of(vec![900, 10], 12), median_of(vec![900, 10], 899)), (10, 900));
        assert_eq!(median_of(vec![1, 10, 11, 900], 0), 10);
    }
}
