//! Gives leadership to followers that have caught up, before this node or one of its replicas goes away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use rivermark_types::{ReplicaId, Term};
use tokio::time::Instant;

use crate::node::hosted::HostedReplicas;
use crate::node::leadership::fast_failover::position;
use crate::node::peers::states::PeerStates;
use crate::replica::Replica;
use crate::type_config::Vote;

/// How long to wait before trying again once every follower has been tried.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// How long one follower may take before another one is tried.
const ATTEMPT_MAX: Duration = Duration::from_millis(500);

/// Gives away everything that is led here, and stops campaigning. Returns whether all of it was given away in time.
pub(crate) async fn hand_over_all(hosted: &HostedReplicas, peers: &PeerStates, deadline: Instant) -> bool {
    let mut replicas = hosted.all();
    replicas.retain(|replica| replica.voters().len() > 1);
    for replica in &replicas {
        replica.raft.runtime_config().elect(false);
    }
    let handing = replicas.iter().map(|replica| hand_over(replica, peers, deadline));
    futures_util::future::join_all(handing).await.into_iter().all(|is_handed| is_handed)
}

/// Gives away one shard if it is led here. Returns whether this replica no longer leads.
pub(crate) async fn hand_over(replica: &Replica, peers: &PeerStates, deadline: Instant) -> bool {
    let mut tried = BTreeSet::new();
    loop {
        if !replica.is_leader() {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        let mut candidates = replica.voters().into_iter().filter(|node| peers.is_up(*node));
        let Some(candidate) = candidates.find(|node| !tried.contains(node)) else {
            tried.clear();
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        tried.insert(candidate);
        if replica.transfer_leadership(candidate).await.is_err() {
            continue;
        }
        let attempt_ends = (Instant::now() + ATTEMPT_MAX).min(deadline);
        let mut leadership = replica.leadership();
        let lost = leadership.wait_for(|leadership| !leadership.is_local_leader);
        if tokio::time::timeout_at(attempt_ends, lost).await.is_ok() {
            return true;
        }
    }
}

/// Ends the term of a leader whose successor has not taken over, so that an ordinary election follows.
///
/// The engine cannot call a handover off, and takes no writes once one has begun. Followers do not campaign either, as long as
/// a damaged replica makes this node ask which of them answer. So the leader votes for a replica that does not exist. That has the
/// lowest id, and the vote gives way to any candidate of the same term.
pub(crate) async fn resign(replica: Arc<Replica>, term: Term) {
    tracing::warn!(shard = %replica.shard(), %term, "nobody has taken over: resigning");
    let Some(own) = position(&replica).await else { return };
    let vote = Vote::new(term.get() + 1, ReplicaId::default());
    let request =
        VoteRequest { vote, last_log_id: own.last_log_id, leadership_transfer_from: Some(own.vote) };
    if let Err(error) = replica.raft.vote(request).await {
        tracing::debug!(shard = %replica.shard(), %error, "the engine is gone");
    }
}
