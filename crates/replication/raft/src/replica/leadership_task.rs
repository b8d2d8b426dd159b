//! Reports a shard's leadership changes to the node, and the failure of the shard's engine.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use rivermark_tiering::MachineCell;
use rivermark_types::{ReplicaId, ShardId, Term};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::{FatalError, ReplicaError};
use crate::replica::apply::{Observers, Raft};
use crate::replica::leadership::Leadership;

/// Publishes the leadership, keeps [`MachineCell::leads`] up to date, and reports the end of the engine.
pub(crate) struct LeadershipTask {
    pub(crate) shard: ShardId,
    pub(crate) raft: Raft,
    pub(crate) cell: Arc<MachineCell>,
    pub(crate) observers: Observers,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) on_fatal: Arc<dyn Fn(FatalError) + Send + Sync>,
    pub(crate) stopping: CancellationToken,
}

impl LeadershipTask {
    /// Runs until the replica stops or its engine does.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let stopping = self.stopping.cancelled();
        tokio::pin!(stopping);
        let mut published = None;
        loop {
            let (leadership, membership) = {
                let metrics = metrics.borrow_and_update();
                let is_local_leader =
                    metrics.state == ServerState::Leader && metrics.current_leader == Some(metrics.id);
                let leadership = Leadership {
                    term: Term::new(metrics.vote.leader_id.term),
                    leader: metrics.current_leader.map(ReplicaId::node),
                    is_local_leader,
                };
                (leadership, Arc::clone(&metrics.committed_membership_config))
            };
            // On a follower, the metrics change with each message from the leader.
            let current = Some((leadership, *membership.log_id()));
            if std::mem::replace(&mut published, current) != current {
                self.publish(
                    leadership,
                    &membership.membership().nodes().map(|(replica, _)| *replica).collect(),
                );
            }
            tokio::select! {
                biased;
                () = &mut stopping => break,
                changed = metrics.changed() => if changed.is_err() { break },
            }
        }
        // The term is read in advance. Publishing while `leadership` is borrowed would be a deadlock.
        let term = self.leadership.borrow().term;
        self.publish(Leadership { term, leader: None, is_local_leader: false }, &BTreeSet::new());
        if !self.stopping.is_cancelled() {
            let reason = match &self.raft.metrics().borrow_watched().running_state {
                Ok(()) => "the Raft engine stopped unexpectedly".to_owned(),
                Err(fatal) => fatal.to_string(),
            };
            tracing::error!(shard = %self.shard, reason, "replica failed");
            (self.on_fatal)(FatalError::Replica { shard: self.shard, source: ReplicaError::Failed(reason) });
        }
    }

    /// The flag that apply checks is set before anyone can learn about the leadership, and cleared before waiters are sent away.
    /// So no waiter is left behind.
    fn publish(&self, leadership: Leadership, members: &BTreeSet<ReplicaId>) {
        let changed = self.cell.set_leads(leadership.is_local_leader);
        self.leadership.send_if_modified(|known| {
            let differs = *known != leadership;
            *known = leadership;
            differs
        });
        (self.observers.leadership)(self.shard, &leadership, members);
        if changed {
            tracing::info!(shard = %self.shard, term = %leadership.term, leader = leadership.leader.map(tracing::field::display),
                leads = leadership.is_local_leader, "leadership changed");
            if !leadership.is_local_leader {
                self.observers.effects.leadership_lost(self.shard);
            }
        }
    }
}
