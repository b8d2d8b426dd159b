//! Samples the progress of each replica and of the disk on every tick, and has leaders that do not serve their shards hand over. It
//! takes no lock that a stalled replica could hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rivermark_fs::{DiskMonitor, PendingOperation};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::spawn;
use rivermark_types::NodeId;
use tokio::time::Instant;

use crate::node::cluster_view::ClusterView;
use crate::node::leadership::failures::Failure;
use crate::node::leadership::handover::{
    Handover, StalledLeader, decide_unreachable, followers, is_unreachable, writers_wait,
};
use crate::node::leadership::transfer;
use crate::node::peers::node_info::{Condition, NodeStalls};
use crate::node::peers::probes::{Path, Probes};
use crate::replica::Replica;
use crate::replica::status::stall::{
    HANDOVER_AFTER, STALL_REPORTED_AFTER, Stall, StallReport, StallTimer, Work,
};

/// Peers learn of stalls in steps of this length, from the second step up to [`ANNOUNCED_MAX`]. Each step is a message to each.
const STEP_MS: u128 = 250;
const ANNOUNCED_MAX: Duration = Duration::from_secs(30);
/// What a replica counts as that applies its log, but has not reached what was committed this long ago.
const LAG: Duration = Duration::from_secs(2);
/// An operation that has been pending for this long is named as the cause of a stall.
const CAUSE_AFTER: Duration = Duration::from_secs(1);
/// A leader that has waited for a quorum this long probes the paths to its followers.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// No snapshot can shorten the part of a log that is not applied, so without a limit a stalled follower would fill its disk.
const BACKLOG_BYTES_MAX: u64 = 256 << 20;

pub(crate) struct StallMonitor {
    pub(crate) tick: Duration,
    pub(crate) disk: Arc<DiskMonitor>,
    pub(crate) disk_timer: StallTimer,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) probes: Arc<Probes>,
    /// The time during which any replica was stalled by its own node.
    pub(crate) stalled_ms: Arc<AtomicU64>,
}

impl StallMonitor {
    /// Must be called once per tick.
    pub(crate) fn sample(
        &mut self,
        replicas: &[Arc<Replica>],
        peers: &BTreeMap<NodeId, Condition>,
    ) -> NodeStalls {
        let oldest = self.disk.oldest();
        let disk = self.disk_timer.sample(oldest.as_ref().map(|oldest| oldest.number), false, self.tick);
        let hung = oldest.filter(|_| disk.current >= CAUSE_AFTER);
        let mut own = NodeStalls { disk: announced(disk), ..Default::default() };
        let mut is_stalled = false;
        for replica in replicas {
            let (work, mut stall) = self.sample_replica(replica, hung.as_ref(), peers);
            is_stalled |= work != Some(Work::Commit) && !stall.current.is_zero();
            self.check_progress(replica, work, stall.current, disk, hung.as_ref(), peers);
            self.check_reachability(replica, peers);
            let lags = replica.is_known_to_lag();
            replica.is_backlogged.store(
                lags && replica.backlog_bytes() > BACKLOG_BYTES_MAX && !replica.history.awaits_amendment(),
                Ordering::Relaxed,
            );
            if lags {
                stall.recent = stall.recent.max(LAG);
            }
            own.shards.extend(Some((replica.shard, announced(stall))).filter(|of| of.1 != Stall::default()));
        }
        if is_stalled {
            self.stalled_ms.fetch_add(self.tick.as_millis() as u64, Ordering::Relaxed);
        }
        own
    }

    /// Has a leader hand over if it is stalled, and another replica would do better.
    fn check_progress(
        &self,
        replica: &Arc<Replica>,
        work: Option<Work>,
        stalled_for: Duration,
        disk: Stall,
        hung: Option<&PendingOperation>,
        peers: &BTreeMap<NodeId, Condition>,
    ) {
        if stalled_for < PROBE_AFTER && disk.current < STALL_REPORTED_AFTER || !replica.is_leader() {
            return;
        }
        let mut followers = followers(replica, peers);
        if work == Some(Work::Commit) {
            for follower in &mut followers {
                self.probes.request(follower.node);
                follower.path = self.probes.path_to(follower.node);
            }
        }
        let voters = replica.voters().len();
        let leader = match work {
            Some(work) if stalled_for >= HANDOVER_AFTER => {
                let backlog_bytes = if work == Work::Commit { replica.backlog_bytes() } else { 0 };
                let is_inherited = replica.stalls.lock().is_inherited;
                StalledLeader { work, stalled_for, is_inherited, disk, voters, backlog_bytes }
            }
            _ if disk.current >= STALL_REPORTED_AFTER => StalledLeader::on_hung_disk(voters),
            _ => return,
        };
        if let Some(handover) = leader.decide(&followers)
            && !mutants::is_on(Mutant::LeadWhileStalled)
        {
            let cause = self.describe(replica, leader.work, hung).0;
            self.begin(replica, handover, Failure::Stalled, cause);
        }
    }

    /// Has a leader hand over if a majority cannot forward commands to it.
    fn check_reachability(&self, replica: &Arc<Replica>, peers: &BTreeMap<NodeId, Condition>) {
        let is_missed = peers.values().any(|peer| peer.unreachable.contains(&replica.id.node()));
        let followers = if is_missed && replica.is_leader() { followers(replica, peers) } else { Vec::new() };
        let unreachable_for = if !followers.is_empty() && is_unreachable(&followers, replica.voters().len()) {
            replica.stalls.lock().unreachable_for + self.tick
        } else {
            Duration::ZERO
        };
        replica.stalls.lock().unreachable_for = unreachable_for;
        if let Some(handover) = decide_unreachable(unreachable_for, &followers) {
            let cause = "a majority of the replicas cannot forward commands to this node".to_owned();
            self.begin(replica, handover, Failure::Unreachable, cause);
        }
    }

    fn begin(&self, replica: &Arc<Replica>, handover: Handover, failure: Failure, cause: String) {
        self.view.failures.lock().note(failure, Instant::now());
        spawn(hand_over(Arc::clone(replica), handover, cause));
    }

    fn sample_replica(
        &self,
        replica: &Replica,
        hung: Option<&PendingOperation>,
        peers: &BTreeMap<NodeId, Condition>,
    ) -> (Option<Work>, Stall) {
        let (work, applied_next) = replica.next_work();
        let position = work.map(|_| applied_next);
        let stall = replica.stalls.lock().timer.sample(position, work == Some(Work::Commit), self.tick);
        let preflight = replica.proposals.preflight.lock().filter(|_| !replica.history.is_advancing());
        let preflight = replica.stalls.lock().preflight_timer.sample(preflight, false, self.tick);
        let work = if preflight.current > stall.current { Some(Work::Propose) } else { work };
        let stall = Stall {
            current: stall.current.max(preflight.current),
            recent: stall.recent.max(preflight.recent),
        };
        let led_for =
            if replica.is_leader() { replica.stalls.lock().led_for + self.tick } else { Duration::ZERO };
        let waited = if led_for.is_zero() || stall.current.is_zero() {
            stall.current
        } else {
            writers_wait(stall.current, led_for, &followers(replica, peers))
        };
        let is_reported = waited >= STALL_REPORTED_AFTER && !mutants::is_on(Mutant::HideStalls);
        let report = work.filter(|_| is_reported).map(|work| {
            let (cause, awaited) = self.describe(replica, work, hung);
            StallReport { duration: stall.current, cause, awaited }
        });
        let stalled = peers.iter().filter(|(_, of)| !of.stalls.of_shard(replica.shard).current.is_zero());
        let mut stalls = replica.stalls.lock();
        stalls.led_for = led_for;
        let goes_on = !led_for.is_zero() && stall.recent >= HANDOVER_AFTER;
        stalls.is_inherited = goes_on && (stalls.is_inherited || waited > stall.current);
        stalls.report = report;
        stalls.peers = stalled.map(|(node, _)| *node).collect();
        (work, stall)
    }

    /// The likely cause of a stall, and the node on which it is if that is another.
    fn describe(
        &self,
        replica: &Replica,
        work: Work,
        hung: Option<&PendingOperation>,
    ) -> (String, Option<NodeId>) {
        let cause = match (work, hung) {
            (Work::Commit, None) if let Some(node) = replica.slowest_voter() => {
                if self.probes.path_to(node) == Path::Broken {
                    return (format!("its log does not get through the network to node {node}"), None);
                }
                if self
                    .view
                    .peers
                    .conditions()
                    .get(&node)
                    .is_some_and(|of| of.stalls.disk == Stall::default())
                {
                    return (
                        format!("its log takes long to reach node {node}, whose disk is idle"),
                        Some(node),
                    );
                }
                return (
                    format!("it lacks a quorum, and waits for node {node} to store its log"),
                    Some(node),
                );
            }
            (_, Some(hung)) => format!("{} does not return", describe_operation(hung)),
            (Work::Apply, None) if replica.history.is_awaiting() => {
                "a log entry needs data that this replica lacks".to_owned()
            }
            (Work::WriteOut, None) => {
                "entries or a snapshot are still being written to free memory".to_owned()
            }
            (Work::Apply, None) => "a log entry or a snapshot is still being applied".to_owned(),
            (Work::Propose | Work::Commit, None) => "commands do not reach its log".to_owned(),
        };
        (cause, None)
    }
}

async fn hand_over(replica: Arc<Replica>, handover: Handover, cause: String) {
    let term = replica.leadership().borrow().term;
    if replica.election_clock.is_transferring(term) {
        return;
    }
    match handover {
        Handover::StepDown => {
            replica.election_clock.note_giving_up(term);
            transfer::step_down(replica, term, &cause).await;
        }
        Handover::Transfer(targets) => {
            for target in targets {
                if replica.transfer_leadership(target).await.is_ok() {
                    tracing::warn!(shard = %replica.shard, %target, cause, "the leader has stalled or cannot be reached; transferring leadership");
                    return;
                }
            }
        }
    }
}

pub(crate) fn describe_operation(PendingOperation { operation, path, .. }: &PendingOperation) -> String {
    format!("a {operation} of {}", path.display())
}

fn announced(stall: Stall) -> Stall {
    let round = |time: Duration| match time.min(ANNOUNCED_MAX).as_millis() / STEP_MS {
        0 | 1 => Duration::ZERO,
        steps => Duration::from_millis((steps * STEP_MS) as u64),
    };
    Stall { current: round(stall.current), recent: round(stall.recent) }
}
