//! What this node knows of the other nodes' clocks.
//!
//! A leader's timestamps decide when keys expire and entries are deleted, but a single machine's clock may be wrong by any amount.
//! So every response to a heartbeat has its sender's time. The peer has read its clock at some moment of the round trip, which gives
//! a lower and an upper bound. A late response therefore says little, and nothing false.
//!
//! Times are kept as offsets from this machine's monotonic clock, which cannot be set.

pub(crate) mod bounds;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{Clock, NodeId, ReplicaId, UnixMillis};
use tokio::time::Instant;

use self::bounds::Bounds;

/// The greatest skew of a node's clock that is not reported.
pub const CLOCK_DIFFERENCE_MAX_MS: u64 = 1_000;
/// How often a node reads the clock of a peer to which it sends no heartbeats.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// An older reading may come from a clock that has since been set.
const READING_TTL: Duration = Duration::from_secs(5);
/// Two clocks drift apart by at most a millisecond in this time. NTP slews each by up to 500 ppm.
const DRIFT_PERIOD: Duration = Duration::from_secs(1);

/// This machine's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalTime {
    pub(crate) monotonic_ms: i64,
    /// The wall clock less the monotonic one.
    pub(crate) offset: i64,
}

impl LocalTime {
    pub(crate) fn at_offset(self, offset: i64) -> UnixMillis {
        UnixMillis::new(self.monotonic_ms.saturating_add(offset).max(0).cast_unsigned())
    }
}

#[derive(Clone, Copy)]
struct Reading {
    bounds: Bounds,
    at: Instant,
}

pub(crate) struct Clocks {
    own: Arc<dyn Clock>,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    peers: BTreeMap<NodeId, Reading>,
    /// The offset on which this node and most of its peers last agreed.
    agreed: Option<i64>,
    /// The last estimate that had enough clocks to outvote this node's.
    of_majority: Option<i64>,
    is_skewed: bool,
}

impl Clocks {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self { own, started: Instant::now(), state: Mutex::default() }
    }

    /// The time of this machine's own clock, to be sent to other nodes.
    pub(crate) fn own_ms(&self) -> u64 {
        self.own.now().get()
    }

    pub(crate) fn local(&self) -> LocalTime {
        // In this order, a pause of the process between the two cannot make the wall clock look ahead.
        let wall_ms = self.own_ms().cast_signed();
        let monotonic_ms = self.monotonic_ms(Instant::now());
        LocalTime { monotonic_ms, offset: wall_ms - monotonic_ms }
    }

    fn monotonic_ms(&self, at: Instant) -> i64 {
        (at - self.started).as_millis() as i64
    }

    /// Records the time in a peer's response to a request that was sent at `sent_at`.
    pub(crate) fn record(&self, peer: NodeId, peer_ms: u64, sent_at: Instant) {
        let now = Instant::now();
        // The first release sends no time, and trusts its leader's.
        let peer_ms = if peer_ms == 0 { self.own_ms() } else { peer_ms }.cast_signed();
        let sent_at = if mutants::is_on(Mutant::IgnoreHeartbeatDelay) { now } else { sent_at };
        // Both clocks are rounded down.
        let mut bounds = Bounds {
            earliest: peer_ms.saturating_sub(self.monotonic_ms(now) + 1),
            latest: peer_ms.saturating_sub(self.monotonic_ms(sent_at) - 1),
        };
        let mut state = self.state.lock();
        if let Some(earlier) = state.peers.get(&peer) {
            let periods = |at| self.monotonic_ms(at) / DRIFT_PERIOD.as_millis() as i64;
            bounds = bounds.narrowed_by(earlier.bounds, periods(now) - periods(earlier.at));
        }
        state.peers.insert(peer, Reading { bounds, at: now });
    }

    pub(crate) fn needs_probe(&self, peer: NodeId) -> bool {
        self.state.lock().peers.get(&peer).is_none_or(|reading| reading.at.elapsed() >= PROBE_INTERVAL / 2)
    }

    /// The bounds of true time, if most clocks of each set of voters are right. `None` if too few of them are known.
    pub(crate) fn of_voters(
        &self,
        voters: &[BTreeSet<ReplicaId>],
        own: NodeId,
        local: LocalTime,
    ) -> Option<Bounds> {
        let state = self.state.lock();
        let of_voter = |voter: &ReplicaId| {
            if voter.node() == own || mutants::is_on(Mutant::TrustOwnClock) {
                return Some(Bounds::exactly(local.offset));
            }
            state.peers.get(&voter.node()).and_then(Reading::if_recent)
        };
        let of_set = |set: &BTreeSet<ReplicaId>| {
            Bounds::of_majority(set.iter().filter_map(of_voter).collect(), set.len())
        };
        voters.iter().map(of_set).collect::<Option<Vec<_>>>()?.into_iter().reduce(Bounds::union)
    }

    /// The time according to most of the nodes that respond. It is for reports: a shard goes by [`Self::of_voters`].
    pub(crate) fn now(&self) -> UnixMillis {
        let local = self.local();
        local.at_offset(local.offset - self.skew_ms(local))
    }

    /// How far this machine's clock is ahead of [`Self::now`].
    pub(crate) fn ahead_ms(&self) -> i64 {
        self.skew_ms(self.local())
    }

    /// Like [`Self::ahead_ms`], but it is not forgotten when the peers stop responding.
    pub(crate) fn last_known_ahead_ms(&self) -> i64 {
        let local = self.local();
        let present = self.skew_ms(local);
        self.state.lock().of_majority.map_or(present, |offset| local.offset.saturating_sub(offset))
    }

    fn skew_ms(&self, local: LocalTime) -> i64 {
        let mut state = self.state.lock();
        // Of the times that a peer may have, the one nearest to this machine's, so that a slow network is no skew.
        let nearest = |bounds: Bounds| Bounds::exactly(local.offset.clamp(bounds.earliest, bounds.latest));
        let mut all: Vec<Bounds> = state.peers.values().filter_map(Reading::if_recent).map(nearest).collect();
        all.push(Bounds::exactly(local.offset));
        let count = all.len();
        let bounds = Bounds::of_majority(all, count).expect("all of them are known");
        let estimate = bounds.estimate(local.offset, state.agreed);
        if estimate.is_agreed && count > 1 {
            state.agreed = Some(estimate.offset);
        }
        if count > 2 {
            state.of_majority = Some(estimate.offset);
        }
        let ahead_ms = local.offset.saturating_sub(estimate.offset);
        let is_skewed = ahead_ms.unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS;
        match (state.is_skewed, is_skewed) {
            (false, true) => {
                tracing::warn!(ahead_ms, "clock skew detected: sync this machine's clock with NTP")
            }
            (true, false) => tracing::info!(ahead_ms, "clock skew resolved"),
            _ => {}
        }
        state.is_skewed = is_skewed;
        ahead_ms
    }
}

impl Reading {
    fn if_recent(&self) -> Option<Bounds> {
        (self.at.elapsed() < READING_TTL).then_some(self.bounds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const HOUR_MS: u64 = 3_600_000;

    struct StoppedClock(u64);

    impl Clock for StoppedClock {
        fn now(&self) -> UnixMillis {
            UnixMillis::new(self.0)
        }
    }

    fn voters(nodes: [u64; 3]) -> BTreeSet<ReplicaId> {
        nodes.map(|node| ReplicaId::new(NodeId::new(node), 0)).into()
    }

    #[tokio::test(start_paused = true)]
    async fn only_recent_readings_of_a_majority_of_each_set_of_voters_count() {
        let clocks = Clocks::new(Arc::new(StoppedClock(NOW_MS + HOUR_MS)));
        let earliest =
            |sets: &[_]| clocks.of_voters(sets, NodeId::new(1), clocks.local()).map(|it| it.earliest);
        assert_eq!(earliest(&[voters([1, 2, 3])]), None);
        clocks.record(NodeId::new(2), NOW_MS, Instant::now());
        assert_eq!(earliest(&[voters([1, 2, 3])]), Some(NOW_MS.cast_signed() - 1));
        assert_eq!(earliest(&[voters([1, 2, 3]), voters([1, 3, 4])]), None);
        assert_eq!((clocks.ahead_ms() + 500) / 1000, 3_600);
        tokio::time::advance(READING_TTL).await;
        assert_eq!((earliest(&[voters([1, 2, 3])]), clocks.ahead_ms()), (None, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn late_responses_are_no_skew() {
        let clocks = Clocks::new(Arc::new(StoppedClock(NOW_MS)));
        let sent_at = Instant::now();
        tokio::time::advance(Duration::from_secs(3)).await;
        for peer in [2, 3] {
            clocks.record(NodeId::new(peer), NOW_MS - 2_900, sent_at);
        }
        assert_eq!(clocks.ahead_ms(), 0);
    }
}
