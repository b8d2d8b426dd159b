//! Looks at each replica at every beat: its election clock may have to run, a majority may not answer it, or its handover may
//! have failed.

use std::sync::Arc;

use tokio::sync::watch;

use crate::clocks::Clocks;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::leaders::Leaders;
use crate::node::leadership::{fast_failover, quorum_loss, transfer};
use crate::replica::Replica;
use crate::replica::leadership::Leadership;
use crate::runtime::spawn;
use crate::ticker::Beat;
use crate::timing::Timing;

/// How many elections a replica waits for before it asks whether one can succeed.
const ELECTIONS_AWAITED: u32 = 3;

pub(crate) struct ElectionWatch {
    pub(crate) beat: Beat,
    pub(crate) timing: Timing,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) stopping: watch::Receiver<bool>,
}

impl ElectionWatch {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut beats = self.beat.heartbeats();
        let patience = self.timing.election_max_ms * u64::from(ELECTIONS_AWAITED) / self.timing.heartbeat_ms;
        let patience = u32::try_from(patience).unwrap_or(u32::MAX).max(1);
        loop {
            tokio::select! {
                _ = beats.tick() => {
                    // This notices a wrong clock even if nothing else asks for the time.
                    self.clocks.now();
                    self.hosted.all().into_iter().for_each(|replica| look_at(&self.leaders, replica, patience));
                }
                _ = self.stopping.wait_for(|stopping| *stopping) => return,
            }
        }
    }
}

/// `patience` is how many beats a replica may be without a leader before somebody looks into it.
fn look_at(leaders: &Leaders, replica: Arc<Replica>, patience: u32) {
    let Leadership { term, is_local_leader: leads, .. } = *replica.leadership().borrow();
    if leads && replica.election_clock.has_handover_failed(term, patience.div_ceil(ELECTIONS_AWAITED)) {
        spawn(transfer::resign(Arc::clone(&replica), term));
    }
    replica.election_clock.note_majority(leads && !replica.hears_majority());
    leaders.set_cut_off(replica.shard(), replica.election_clock.is_cut_off());
    let is_needed = replica.election_clock.is_needed(leads);
    replica.raft.runtime_config().tick(is_needed);
    if !is_needed && !replica.election_clock.is_cut_off() {
        *replica.lost_majority.lock() = None;
    }
    if replica.election_clock.has_been_cut_off_for(patience) {
        spawn(quorum_loss::examine(Arc::clone(&replica)));
    }
    if replica.election_clock.has_been_silent_for(patience) {
        spawn(quorum_loss::examine(Arc::clone(&replica)));
        spawn(fast_failover::lead_as_learner(replica));
    }
}
