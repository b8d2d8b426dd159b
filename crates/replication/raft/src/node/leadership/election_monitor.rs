//! Checks each replica on every tick: it may have stalled or lost its quorum, or its leadership transfer may have failed.

use std::sync::Arc;

use rivermark_tasks::{Ticker, spawn};
use tokio_util::sync::CancellationToken;

use crate::node::hosted::HostedReplicas;
use crate::node::leadership::handover::HANDOVER_AFTER;
use crate::node::leadership::leaders::Leaders;
use crate::node::leadership::stall_monitor::StallMonitor;
use crate::node::leadership::{fast_failover, quorum_loss, transfer};
use crate::replica::Replica;
use crate::replica::election_clock::Suspension;
use crate::replica::leadership::Leadership;
use crate::timing::Timing;

/// How many election timeouts a replica waits before it checks whether an election can succeed, and before it campaigns although it
/// is stalled. The others campaign after at most two.
const ELECTION_TIMEOUTS_MAX: u32 = 3;

pub(crate) struct ElectionMonitor {
    pub(crate) ticker: Ticker,
    pub(crate) timing: Timing,

    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) stalls: StallMonitor,
    pub(crate) stopping: CancellationToken,
}

impl ElectionMonitor {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut ticks = self.ticker.heartbeats();
        let timeout_ticks =
            self.timing.election_max_ms * u64::from(ELECTION_TIMEOUTS_MAX) / self.timing.heartbeat_ms;
        let timeout_ticks = u32::try_from(timeout_ticks).unwrap_or(u32::MAX).max(1);
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    let replicas = self.hosted.all();
                    let stalls = self.stalls.sample(&replicas);
                    for replica in replicas {
                        let is_stalled = stalls.current(replica.shard) >= HANDOVER_AFTER;
                        // A shard's time keeps running while nothing else reads it.
                        replica.stamps.next();
                        check_replica(&self.leaders, replica, is_stalled, timeout_ticks);
                    }
                }
                () = self.stopping.cancelled() => return,
            }
        }
    }
}

/// Counts a tick for a replica, and acts on what is overdue. `timeout_ticks` is the number of ticks without a leader after which a
/// replica looks for the cause.
fn check_replica(leaders: &Leaders, replica: Arc<Replica>, is_stalled: bool, timeout_ticks: u32) {
    let Leadership { term, is_local_leader: leads, .. } = *replica.leadership().borrow();
    if leads
        && replica.election_clock.has_transfer_failed(term, timeout_ticks.div_ceil(ELECTION_TIMEOUTS_MAX))
    {
        spawn(transfer::step_down(Arc::clone(&replica), term, "leadership transfer timed out"));
    }
    replica.election_clock.note_majority(leads && !replica.has_quorum_contact());
    leaders.set_cut_off(replica.shard(), replica.election_clock.is_cut_off());
    if replica.election_clock.is_cut_off() {
        replica.proposals.refuse_behind_in_flight();
    }
    let silent_ticks = replica.election_clock.count_silent_tick(leads);
    // A stalled replica lets the others campaign first. It may have the longest log, though, and then only it can win.
    if is_stalled && silent_ticks < timeout_ticks {
        replica.suspend_elections(Suspension::Stalled);
    } else {
        replica.resume_elections(Suspension::Stalled);
    }
    if silent_ticks == 0 && !replica.election_clock.is_cut_off() {
        *replica.lost_majority.lock() = None;
    }
    if replica.election_clock.has_been_cut_off_for(timeout_ticks) {
        spawn(quorum_loss::check_quorum_loss(Arc::clone(&replica)));
    }
    if silent_ticks > 0 && silent_ticks.is_multiple_of(timeout_ticks) {
        spawn(quorum_loss::check_quorum_loss(Arc::clone(&replica)));
        spawn(fast_failover::lead_as_learner(replica));
    }
}
