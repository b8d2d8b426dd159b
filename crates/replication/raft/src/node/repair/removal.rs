//! The rule for dropping a replica: if that leaves fewer copies or follows a recovery, the replicas that stay are verified first.
//! They may have damage that nobody has read yet, of which the dropped replica has the last intact copy.
//!
//! Whoever removes a voter or deletes a replica's data needs a [`Permit`], which only [`RemovalGuard::permit`] gives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::spawn;
use rivermark_types::{NodeId, ShardId};
use tokio::time::Instant;

use crate::node::recovery::fence::fenced_by;
use crate::node::repair::verification::Verifier;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Callers ask again and again. If they stop, the removal is done or no longer wanted.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);

/// Proof that a removal has passed the rule.
pub(crate) struct Permit(());

#[derive(Clone, Debug)]
pub(crate) enum Removal {
    /// This node leads, and replaces so many voters by those on these nodes.
    Voters { before: usize, after: BTreeSet<NodeId> },
    /// This node deletes its own replica, which last knew so many voters, if it runs.
    Own { voters: Option<usize> },
}

/// What must be verified.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Evidence {
    ReplicasOn(BTreeSet<NodeId>),
    /// All voters of these shards, except on this node.
    OtherVotersOf(Vec<ShardId>),
}

fn evidence_for(
    removal: Removal,
    shard: ShardId,
    node: NodeId,
    topology: &Topology,
    is_fenced: bool,
) -> Option<Evidence> {
    let placed = topology.replicas(shard);
    match removal {
        Removal::Voters { before, after } => (after.len() < before).then_some(Evidence::ReplicasOn(after)),
        // A recovery has undone the split that made this shard, so any other may own its keys.
        Removal::Own { .. } if topology.is_shard_forgotten(shard) => {
            Some(Evidence::OtherVotersOf(topology.slot_owners().map(|owner| owner.id).collect()))
        }
        // A removed shard's keys and files have passed to another shard's replica on this node.
        Removal::Own { .. } if topology.is_shard_removed(shard) => None,
        Removal::Own { voters } => {
            // A successor on this node keeps the history files. One on another node has verified all that it received.
            let is_replaced = placed.contains(&node) || voters.is_some_and(|voters| voters <= placed.len());
            (is_fenced || !is_replaced).then(|| Evidence::OtherVotersOf(vec![shard]))
        }
    }
}

struct Check {
    evidence: Evidence,
    wanted_at: Instant,
    is_running: bool,
    last: Option<(Instant, Result<(), String>)>,
}

pub(crate) struct RemovalGuard {
    pub(crate) verifier: Arc<Verifier>,
    checks: Mutex<BTreeMap<ShardId, Check>>,
}

impl RemovalGuard {
    pub(crate) fn new(verifier: Verifier) -> Self {
        Self { verifier: Arc::new(verifier), checks: Mutex::default() }
    }

    /// Never waits. A verification runs in the background, while the caller keeps asking.
    ///
    /// # Errors
    /// Why the replica has to stay for now, for people.
    pub(crate) fn permit(self: &Arc<Self>, shard: ShardId, removal: Removal) -> Result<Permit, String> {
        let Verifier { view, scrubber, caller, .. } = &*self.verifier;
        let topology = view.topology();
        let is_fenced = fenced_by(&topology, &scrubber.directory, shard).is_some();
        let evidence = evidence_for(removal, shard, caller.node, &topology, is_fenced);
        let mut checks = self.checks.lock();
        let Some(evidence) = evidence.filter(|_| !mutants::is_on(Mutant::DropUnverified)) else {
            checks.remove(&shard);
            return Ok(Permit(()));
        };
        checks.retain(|of, check| {
            check.wanted_at.elapsed() < ABANDONED_AFTER && (*of != shard || check.evidence == evidence)
        });
        let wanted_at = Instant::now();
        let check =
            checks.entry(shard).or_insert(Check { evidence, wanted_at, is_running: false, last: None });
        check.wanted_at = wanted_at;
        let (is_due, reason) = match &check.last {
            Some((_, Ok(()))) => {
                checks.remove(&shard);
                return Ok(Permit(()));
            }
            Some((at, Err(reason))) => (at.elapsed() >= RETRY_INTERVAL, reason.as_str()),
            None => (true, "they are being read"),
        };
        let obstacle = format!("the other replicas are not verified yet: {reason}");
        if is_due && !check.is_running {
            check.is_running = true;
            spawn(Arc::clone(self).collect(shard, check.evidence.clone()));
        }
        Err(obstacle)
    }

    async fn collect(self: Arc<Self>, shard: ShardId, evidence: Evidence) {
        let verifying = async {
            match &evidence {
                Evidence::ReplicasOn(nodes) => self.verifier.verify_on(shard, nodes).await,
                Evidence::OtherVotersOf(shards) => self.verifier.ask_leaders(shards).await,
            }
        };
        let Some(result) = self.verifier.scrubber.stopping.run_until_cancelled(verifying).await else {
            return;
        };
        if let Some(check) = self.checks.lock().get_mut(&shard).filter(|check| check.evidence == evidence) {
            check.is_running = false;
            check.last = Some((Instant::now(), result));
        }
    }

    /// The shards that keep a replica because a verification has failed, each with the reason.
    pub(crate) fn failures(&self) -> Vec<(ShardId, String)> {
        let failure = |(shard, check): (&ShardId, &Check)| match &check.last {
            Some((_, Err(reason))) if check.wanted_at.elapsed() < ABANDONED_AFTER => {
                Some((*shard, reason.clone()))
            }
            _ => None,
        };
        self.checks.lock().iter().filter_map(failure).collect()
    }
}
