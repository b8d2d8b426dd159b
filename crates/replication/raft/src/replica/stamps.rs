//! A shard's time: the timestamps that its leader assigns to commands, and at which it answers queries.
//!
//! The time moves ahead as far as a majority of the voters' clocks has ([`crate::clocks`]). If those are set back, it goes on by the
//! monotonic clock, so that locks and leases still end, until real time has caught up or an operator resets it.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use rivermark_commands::StateMachine;
use rivermark_commands::command::ResetTime;
use rivermark_tiering::MachineCell;
use rivermark_types::{NodeId, Stamp, UnixMillis};

use crate::clocks::bounds::Bounds;
use crate::clocks::{CLOCK_DIFFERENCE_MAX_MS, Clocks, LocalTime};
use crate::replica::apply::Raft;

/// A shard whose time is further ahead of its replicas' clocks is reported.
pub const TIME_AHEAD_MAX_MS: u64 = 2 * CLOCK_DIFFERENCE_MAX_MS;
/// How often to ask [`Stamps::is_settled`] again.
pub(crate) const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(2);
const REFRESH_INTERVAL_MS: i64 = 50;
/// If the first clocks that a replica hears disagree, it waits this long for the others before it goes by the earlier one.
const AGREEMENT_TIMEOUT_MS: i64 = 1_500;
/// A time that is ahead loses one millisecond in this many.
const SLEW_PERIOD_MS: u64 = 20;
/// Below this lead it runs at half speed instead, so that a small step of the clocks needs no operator.
const FAST_SLEW_BELOW_MS: u64 = 10_000;

pub(crate) struct Stamps {
    node: NodeId,
    raft: Raft,
    clocks: Arc<Clocks>,
    cell: Arc<MachineCell>,
    clock: Mutex<ShardClock>,
}

impl Stamps {
    pub(crate) fn new(node: NodeId, raft: Raft, clocks: Arc<Clocks>, cell: Arc<MachineCell>) -> Self {
        Self { node, raft, clocks, cell, clock: Mutex::default() }
    }

    /// Returns the current time. It is never before a stamp that the machine has seen, and monotonic while this replica leads.
    pub(crate) fn next(&self) -> Stamp {
        self.read().stamp
    }

    /// Whether enough clocks are known. Before that, the time may be far behind, and a lock that is taken would end early.
    pub(crate) fn is_settled(&self) -> bool {
        let is_settled = self.clock.lock().is_settled;
        if !is_settled {
            self.read();
        }
        is_settled || self.clock.lock().is_settled
    }

    pub(crate) fn read(&self) -> ShardTime {
        let mut clock = self.clock.lock();
        let local = self.clocks.local();
        if !clock.is_settled || local.monotonic_ms >= clock.refreshed_at + REFRESH_INTERVAL_MS {
            let members = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
            clock.refresh(
                self.clocks.of_voters(members.membership().get_joint_config(), self.node, local),
                local,
            );
        }
        clock.read(self.cell.stamp(), self.cell.leads(), local)
    }

    /// The time for reports, which a replica without a quorum also makes.
    pub(crate) fn approximate(&self) -> UnixMillis {
        if self.is_settled() { self.next().at } else { self.clocks.now().max(self.cell.stamp().at) }
    }

    /// The time left until the machine's next deadline. It takes effect only through a batch with a new timestamp.
    pub(crate) fn until_deadline(&self) -> Option<Duration> {
        let deadline = self.cell.read(StateMachine::next_change_at)?;
        Some(Duration::from_millis(deadline.since_ms(self.next().at)))
    }

    pub(crate) async fn deadline_advanced(&self) {
        self.cell.deadline_advanced.notified().await;
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardTime {
    pub(crate) stamp: Stamp,
    /// How far that is ahead of a majority of the voters' clocks, at least.
    pub(crate) ahead_ms: u64,
    /// The time on which a majority of those clocks agrees.
    pub(crate) agreed: Option<UnixMillis>,
}

impl ShardTime {
    /// The command that returns the shard to the agreed time.
    pub(crate) fn reset(self) -> Option<ResetTime> {
        Some(ResetTime { epoch: self.stamp.epoch, back_ms: self.stamp.at.since_ms(self.agreed?) })
    }
}

/// Derives the time from the clocks and the applied stamps. Moments are those of [`LocalTime::monotonic_ms`].
#[derive(Default)]
struct ShardClock {
    voters: Option<Bounds>,
    refreshed_at: i64,
    first_majority_at: Option<i64>,
    last_agreed: Option<i64>,
    is_settled: bool,
    /// The greatest stamp that was applied, or returned while leading.
    last: Stamp,
    /// A time that the shard had, and when. It runs on from there while the clocks are behind it.
    reference: (UnixMillis, i64),
    slews_fast: bool,
}

impl ShardClock {
    fn refresh(&mut self, voters: Option<Bounds>, local: LocalTime) {
        self.voters = voters;
        self.refreshed_at = local.monotonic_ms;
        if voters.is_some() {
            let since = *self.first_majority_at.get_or_insert(local.monotonic_ms);
            self.is_settled |= local.monotonic_ms >= since + AGREEMENT_TIMEOUT_MS;
        }
    }

    fn read(&mut self, applied: Stamp, leads: bool, local: LocalTime) -> ShardTime {
        let estimate = self.voters.map(|voters| voters.estimate(local.offset, self.last_agreed));
        let agreed = estimate.filter(|it| it.is_agreed).map(|it| it.offset);
        if agreed.is_some() {
            self.last_agreed = agreed;
            self.is_settled = true;
        }
        let real = estimate
            .map(|it| it.offset)
            .or(self.last_agreed)
            .map(|offset| local.at_offset(offset))
            .unwrap_or_default();
        // A former leader forgets the time that it has not logged, because the next leader has not gone by it.
        if applied > self.last || (!leads && applied != self.last) {
            self.last = applied;
            self.reference = (applied.at, local.monotonic_ms);
        }
        // A small lead is the usual difference between two leaders' clocks, and is waited out.
        let is_near = agreed.is_some() && self.last.at.since_ms(real) <= CLOCK_DIFFERENCE_MAX_MS;
        let running = self.running(local);
        let at = real.max(if is_near { self.last.at } else { running });
        debug_assert!(
            self.last >= applied && at >= self.last.at,
            "a stamp is never below one that the leader or the machine has seen"
        );
        if leads {
            self.last.at = at;
            let slews_fast = agreed.is_some() && !is_near && at.since_ms(real) < FAST_SLEW_BELOW_MS;
            if is_near || at > running || slews_fast != self.slews_fast {
                self.reference = (at, local.monotonic_ms);
                self.slews_fast = slews_fast;
            }
        }
        ShardTime {
            stamp: Stamp { epoch: self.last.epoch, at },
            ahead_ms: self.voters.map_or(0, |voters| at.since_ms(local.at_offset(voters.latest).max(real))),
            agreed: agreed.map(|_| real),
        }
    }

    fn running(&self, local: LocalTime) -> UnixMillis {
        let (reference, since) = self.reference;
        let elapsed_ms = local.monotonic_ms.abs_diff(since);
        let period_ms = if self.slews_fast { 2 } else { SLEW_PERIOD_MS };
        reference.plus_ms(elapsed_ms - elapsed_ms / period_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    fn stamp(epoch: u32, after_start: i64) -> Stamp {
        Stamp { epoch, at: UnixMillis::new((START + after_start).cast_unsigned()) }
    }

    /// A leader's time while all clocks have the same skew.
    fn read(clock: &mut ShardClock, applied: Stamp, monotonic_ms: i64, skew: i64) -> ShardTime {
        let local = LocalTime { monotonic_ms, offset: START + skew };
        clock.refresh(Some(Bounds::exactly(local.offset)), local);
        clock.read(applied, true, local)
    }

    #[test]
    fn durations_keep_running_after_all_clocks_are_set_back() {
        let mut clock = ShardClock::default();
        let logged = read(&mut clock, stamp(0, 0), 0, HOUR).stamp;
        assert_eq!(logged, stamp(0, HOUR));
        let time =
            (1..=1000).map(|ms| read(&mut clock, logged, ms, 0)).max_by_key(|it| it.stamp).expect("times");
        assert_eq!((time.stamp, time.ahead_ms), (stamp(0, HOUR + 950), 3_599_950));
        assert_eq!(time.reset(), Some(ResetTime { epoch: 0, back_ms: 3_599_950 }));
        assert_eq!(read(&mut clock, stamp(1, 1000), 1005, 0).stamp, stamp(1, 1005));
    }

    #[test]
    fn a_lead_from_before_a_restart_shrinks_until_it_is_gone() {
        let mut clock = ShardClock::default();
        let leads: Vec<u64> =
            (0..50).map(|second| read(&mut clock, stamp(0, 11_000), second * 1000, 0).ahead_ms).collect();
        assert_eq!([leads[0], leads[20], leads[21], leads[23], leads[49]], [11_000, 10_000, 9_950, 8_950, 0]);
    }

    #[test]
    fn a_shard_that_was_off_for_a_week_waits_for_a_majority_of_clocks() {
        let mut clock = ShardClock::default();
        let logged = stamp(0, -7 * 24 * HOUR);
        let local = LocalTime { monotonic_ms: 0, offset: START };
        clock.refresh(None, local);
        assert_eq!((clock.read(logged, true, local).stamp, clock.is_settled), (logged, false));
        assert_eq!((read(&mut clock, logged, 5, 0).stamp, clock.is_settled), (stamp(0, 5), true));
    }

    #[test]
    fn clocks_that_disagree_hold_up_a_start_only_briefly() {
        let mut clock = ShardClock::default();
        for (monotonic_ms, is_settled) in
            [(0, false), (AGREEMENT_TIMEOUT_MS - 1, false), (AGREEMENT_TIMEOUT_MS, true)]
        {
            let local = LocalTime { monotonic_ms, offset: START };
            clock.refresh(Some(Bounds { earliest: START, latest: START + HOUR }), local);
            let time = clock.read(stamp(0, -HOUR), true, local);
            assert_eq!(
                (time.stamp, time.reset(), clock.is_settled),
                (stamp(0, monotonic_ms), None, is_settled)
            );
        }
    }
}
