//! Checks the node and each replica on every tick, and tells the peers the node's condition. A replica may have stalled or lost its
//! quorum, or its leadership transfer may have failed.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{Ticker, spawn};
use rivermark_types::{NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clocks::{CLOCK_DIFFERENCE_MAX_MS, Clocks};
use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::failures::Failure;
use crate::node::leadership::stall_monitor::StallMonitor;
use crate::node::leadership::{fast_failover, quorum_loss, transfer};
use crate::node::peers::node_info::{Condition, Fitness, NodeInfo, NodeStalls};
use crate::node::peers::probes::Path;
use crate::replica::Replica;
use crate::replica::election_clock::{Contact, Lapse, Suspension};
use crate::replica::leadership::Leadership;
use crate::replica::status::stall::STALL_REPORTED_AFTER;
use crate::timing::Timing;
use crate::transport::Peers;

/// How many election timeouts a replica waits before it checks whether an election can succeed, and before it campaigns although it
/// is stalled. The others campaign after at most two.
const ELECTION_TIMEOUTS_MAX: u32 = 3;
/// A leader that has given up has the longest log, so it would win any election that it entered. It has checked that the others
/// are a majority, and lets them try several times.
const GIVEN_UP_TIMEOUTS: u32 = 8;

pub(crate) struct ElectionMonitor {
    pub(crate) node: NodeId,
    pub(crate) ticker: Ticker,
    pub(crate) timing: Timing,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) clocks: Arc<Clocks>,
    /// The info that this node reports to its peers. Only `condition` is changed here.
    pub(crate) info: watch::Sender<NodeInfo>,
    pub(crate) stalls: StallMonitor,
    pub(crate) stopping: CancellationToken,
}

impl ElectionMonitor {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut ticks = self.ticker.heartbeats();
        while self.stopping.run_until_cancelled(ticks.tick()).await.is_some() {
            let replicas = self.hosted.all();
            let peers = self.view.peers.conditions();
            let stalls = self.stalls.sample(&replicas, &peers);
            self.note_failures(&stalls, &peers);
            let own = self.announce(stalls, &replicas, &peers);
            for replica in replicas {
                // A shard's time keeps running while nothing else reads it.
                replica.stamps.next();
                self.check_replica(replica, &own, &peers);
            }
        }
    }

    /// Records the failures of the node as a whole.
    fn note_failures(&self, stalls: &NodeStalls, peers: &BTreeMap<NodeId, Condition>) {
        let disk_hangs =
            stalls.disk.current >= STALL_REPORTED_AFTER && !mutants::is_on(Mutant::LeadWhileStalled);
        let checks = [
            (Failure::WrongClock, self.clocks.ahead_ms().unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS),
            (Failure::HungDisk, disk_hangs),
            (Failure::Relayed, !self.peers.relay().relayed_peers().is_empty()),
        ];
        let now = Instant::now();
        let mut failures = self.view.failures.lock();
        for (failure, _) in checks.into_iter().filter(|(_, applies)| *applies) {
            failures.note(failure, now);
        }
        for restarts in peers.values().filter_map(|peer| peer.restarts.get(&self.node)) {
            failures.note_restarts(*restarts, now);
        }
    }

    /// Returns this node's condition, and sends it to the peers if it has changed.
    fn announce(
        &self,
        stalls: NodeStalls,
        replicas: &[Arc<Replica>],
        peers: &BTreeMap<NodeId, Condition>,
    ) -> Condition {
        let hold = self.view.failures.lock().hold(Instant::now());
        let is_unreachable = |node: &NodeId| {
            *node != self.node
                && (!peers.contains_key(node) || self.stalls.probes.path_to(*node) == Path::Broken)
        };
        let timeout_ticks = self.ticks_in(ELECTION_TIMEOUTS_MAX);
        let leaderless =
            replicas.iter().filter(|replica| replica.election_clock.is_leaderless(timeout_ticks));
        let own = Condition {
            avoids_leadership: hold.is_some(),
            stalls,
            unreachable: self.peers.nodes().into_iter().filter(is_unreachable).collect(),
            restarts: self.view.peers.repeated_restarts(),
            leaderless: leaderless.map(|replica| replica.shard).collect(),
        };
        let before = self.info.borrow().condition.clone();
        if own != before {
            self.info.send_modify(|info| info.condition.clone_from(&own));
        }
        match (before.avoids_leadership, hold) {
            (false, Some(hold)) => {
                let reason = hold.last.description();
                tracing::info!(yields = true, reason, failures = hold.failures, "avoiding leadership");
            }
            (true, None) => tracing::info!(yields = false, "accepting leadership again"),
            _ => {}
        }
        own
    }

    /// The number of ticks in this many election timeouts.
    fn ticks_in(&self, timeouts: u32) -> u32 {
        let ticks = self.timing.election_max_ms * u64::from(timeouts) / self.timing.heartbeat_ms;
        u32::try_from(ticks).unwrap_or(u32::MAX).max(1)
    }

    /// Counts a tick for a replica, and acts on what is overdue.
    fn check_replica(&self, replica: Arc<Replica>, own: &Condition, peers: &BTreeMap<NodeId, Condition>) {
        let timeout_ticks = self.ticks_in(ELECTION_TIMEOUTS_MAX);
        let Leadership { term, is_local_leader: leads, .. } = *replica.leadership().borrow();
        let clock = &replica.election_clock;
        if leads && clock.has_transfer_failed(term, timeout_ticks.div_ceil(ELECTION_TIMEOUTS_MAX)) {
            spawn(transfer::step_down(Arc::clone(&replica), term, "leadership transfer timed out"));
        }
        clock.note_majority(leads && !replica.has_quorum_contact());
        self.view.leaders.set_cut_off(replica.shard(), clock.is_cut_off());
        if clock.is_cut_off() {
            replica.proposals.refuse_behind_in_flight();
        }
        let silent_ticks = clock.count_silent_tick(leads);
        if silent_ticks == 0 {
            let at = Instant::now();
            match clock.note_contact(Contact { at, term, leads }, self.timing.election_max()) {
                Some(Lapse::Deposed) => self.view.failures.lock().note(Failure::Deposed, at),
                Some(Lapse::Absent) => self.view.failures.lock().note_if_held(Failure::Absent, at),
                None => {}
            }
        }
        if silent_ticks < self.head_start_of_others(&replica, own, peers) {
            replica.suspend_elections(Suspension::Unfit);
        } else {
            replica.resume_elections(Suspension::Unfit);
        }
        self.back_off(&replica, term, silent_ticks == 0);
        if silent_ticks == 0 && !clock.is_cut_off() {
            *replica.lost_majority.lock() = None;
        }
        let is_leaderless = silent_ticks > 0 && silent_ticks.is_multiple_of(timeout_ticks);
        if is_leaderless || clock.has_been_cut_off_for(timeout_ticks) {
            spawn(quorum_loss::check_quorum_loss(Arc::clone(&replica), Arc::clone(&self.view)));
        }
        if is_leaderless {
            spawn(fast_failover::lead_as_learner(replica));
        }
    }

    /// Keeps a replica from campaigning while an election that follows failed ones may still succeed.
    fn back_off(&self, replica: &Replica, reported_term: Term, has_leader: bool) {
        // The engine reports a term only once it has stored its vote, and by then its timeout may have expired.
        let term = if has_leader { reported_term } else { replica.network.queued_term() };
        let must_wait = replica.election_clock.backoff.lock().count_tick(term, has_leader, self.ticks_in(1));
        if must_wait && !mutants::is_on(Mutant::SkipElectionBackoff) {
            replica.suspend_elections(Suspension::Backoff);
        } else {
            replica.resume_elections(Suspension::Backoff);
        }
    }

    /// For how many ticks without a leader a replica lets the others campaign first. It campaigns after that, because it may have the
    /// longest log, and then only it can win.
    fn head_start_of_others(
        &self,
        replica: &Replica,
        own: &Condition,
        peers: &BTreeMap<NodeId, Condition>,
    ) -> u32 {
        let has_fitter_follower = || {
            let leader = replica.leadership().borrow().leader;
            let is_fit =
                |node: &NodeId| peers.get(node).is_some_and(|of| of.fitness(replica.shard) == Fitness::Fit);
            replica.voters().iter().any(|voter| Some(*voter) != leader && is_fit(voter))
        };
        match own.fitness(replica.shard) {
            _ if replica.election_clock.has_given_up() => self.ticks_in(GIVEN_UP_TIMEOUTS),
            Fitness::Stalled => self.ticks_in(ELECTION_TIMEOUTS_MAX),
            Fitness::PassedOver if has_fitter_follower() => self.ticks_in(ELECTION_TIMEOUTS_MAX - 1) + 1,
            Fitness::PassedOver | Fitness::Fit => 0,
        }
    }
}
