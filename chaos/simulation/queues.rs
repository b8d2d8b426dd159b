//! Work queues under faults, in seeds of their own: they make a run much longer, because leases are held after a failover.

pub mod accounts;
pub mod backup;
mod policies;
pub mod reports;
pub mod routing;
pub mod trimming;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join3;
use rivermark_cluster::{MigrationPhase, Topology};
use rivermark_oracle::queues::{Failover, Queue};
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_types::{ShardId, Slot, Term, versions};
use rivermark_workload::{QueueOptions, Queues, Recorder};
use tokio::time::sleep;

use crate::clients::SimulatedNodes;
use crate::cluster::{ClusterSpec, Machine, POLL_INTERVAL, latest_topology};
use crate::trials::hash_tag;

/// Queues run for this long before the first fault, because few leases end after it.
pub const CALM_PERIOD: Duration = Duration::from_secs(3);
const PAUSE_MS_MAX: u64 = 200;

pub struct SimulatedQueues {
    workload: Queues,
    recorder: Arc<Recorder>,
    spec: ClusterSpec,
    /// One for each hash tag.
    leaders: RefCell<Vec<LeaderWatch>>,
}

/// Finds the leader changes of a slot's shard in what its replicas show.
struct LeaderWatch {
    slot: Slot,
    /// `None` while the slot migrates, when a leader change may or may not concern it.
    shard: Option<ShardId>,
    /// The last leader's term, and until when no replica had a later one.
    last: Option<(Term, u64)>,
    is_interrupted: bool,
    failovers: Vec<Failover>,
}

impl SimulatedQueues {
    pub fn new(recorder: &Arc<Recorder>, spec: ClusterSpec, seed: u64) -> Self {
        let workload = Queues::new(&QueueOptions {
            nodes: Rc::new(SimulatedNodes(spec.nodes)),
            recorder: Arc::clone(recorder),
            seed,
            pause_ms_max: PAUSE_MS_MAX,
            has_keys: spec.version >= versions::SELECTION,
            prefix: &|number| hash_tag(number % spec.tags(), spec.tags()),
        });
        let watch = |number| LeaderWatch::new(Slot::of(hash_tag(number, spec.tags()).as_bytes()));
        let leaders = RefCell::new((0..spec.tags()).map(watch).collect());
        Self { workload, recorder: Arc::clone(recorder), spec, leaders }
    }

    /// Works until `is_over`, and drains the queues. Returns the findings that are not the oracle's.
    ///
    /// # Errors
    /// If a command gets a reply that no fault explains, or the repaired cluster does not serve.
    pub async fn run(&self, machines: &[Arc<Machine>], is_over: impl Fn() -> bool) -> Result<Vec<String>> {
        let watch = async {
            while !is_over() {
                self.observe(machines);
                sleep(POLL_INTERVAL).await;
            }
        };
        let (worked, rounds, ()) =
            join3(self.workload.run(&is_over), policies::change(self.spec, &is_over), watch).await;
        worked?;
        self.workload.settle().await?;
        policies::check(self.spec, &rounds).await
    }

    pub fn recorded(&self) -> Vec<Queue> {
        let leaders = self.leaders.borrow();
        let with_failovers = |(number, queue): (usize, Queue)| Queue {
            failovers: leaders[number % leaders.len()].failovers.clone(),

            ..queue
        };
        (0..).zip(self.workload.recorded()).map(with_failovers).collect()
    }

    fn observe(&self, machines: &[Arc<Machine>]) {
        let replicas: Vec<ReplicaStatus> = machines.iter().flat_map(|machine| machine.replicas()).collect();
        let topology = latest_topology(machines);
        for watch in self.leaders.borrow_mut().iter_mut() {
            let Some(shard) = watch.follow_slot(&topology) else { continue };
            let running = || replicas.iter().filter(|of| of.shard == shard && of.role != RaftRole::Stopped);
            let newest = running().map(|of| of.term).max();
            let term =
                running().find(|of| of.role == RaftRole::Leader && Some(of.term) == newest).map(|of| of.term);
            watch.observe(term, running().count() == 0, self.recorder.now_ns());
        }
    }
}

impl LeaderWatch {
    fn new(slot: Slot) -> Self {
        Self { slot, shard: None, last: None, is_interrupted: false, failovers: Vec::new() }
    }

    /// Returns the shard to observe.
    fn follow_slot(&mut self, topology: &Topology) -> Option<ShardId> {
        let is_migrating = topology.migrations().iter().any(|migration| {
            migration.phase != MigrationPhase::Switched && migration.slots.contains(self.slot)
        });
        let shard = topology.shard_of(self.slot).filter(|_| !is_migrating);
        if shard != self.shard {
            self.shard = shard;
            self.last = None;
            self.is_interrupted = false;
        }
        shard
    }

    /// `term` is that of the leader, unless a replica has a later one. A restart of all replicas counts even if the same leader
    /// returns in the same term.
    fn observe(&mut self, term: Option<Term>, are_all_down: bool, now_ns: u64) {
        self.is_interrupted |= are_all_down;
        let Some(term) = term.filter(|term| self.last.is_none_or(|(last, _)| last <= *term)) else { return };
        if let Some((last, seen_ns)) = self.last.replace((term, now_ns))
            && (std::mem::take(&mut self.is_interrupted) || last < term)
        {
            // What a machine shows can be one interval old.
            let after_ns = seen_ns.saturating_sub(2 * POLL_INTERVAL.as_nanos() as u64);
            self.failovers.push(Failover { after_ns, by_ns: now_ns });
        }
    }
}
