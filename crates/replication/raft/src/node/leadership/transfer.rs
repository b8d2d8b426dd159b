//! Transfers leadership to followers that have caught up, before this node or one of its replicas stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use rivermark_types::{ReplicaId, Term};
use tokio::time::Instant;

use crate::node::hosted::HostedReplicas;
use crate::node::leadership::fast_failover::log_position;
use crate::node::leadership::handover::followers;
use crate::node::peers::states::PeerStates;
use crate::replica::Replica;
use crate::replica::election_clock::Suspension;
use crate::type_config::Vote;

/// How long to wait before trying again once every follower has been tried.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// How long one follower may take before another one is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// Transfers the leadership of all shards led here, and stops campaigning. Returns whether all transfers finished in
/// time.
pub(crate) async fn transfer_all(hosted: &HostedReplicas, peers: &PeerStates, deadline: Instant) -> bool {
    let mut replicas = hosted.all();
    replicas.retain(|replica| replica.voters().len() > 1);
    for replica in &replicas {
        replica.suspend_elections(Suspension::Draining);
    }
    let transfers = replicas.iter().map(|replica| transfer_one(replica, peers, deadline));
    futures_util::future::join_all(transfers).await.into_iter().all(|is_transferred| is_transferred)
}

/// Transfers the leadership of one shard if it is led here. Returns whether this replica no longer leads.
pub(crate) async fn transfer_one(replica: &Replica, peers: &PeerStates, deadline: Instant) -> bool {
    let mut tried = BTreeSet::new();
    loop {
        if !replica.is_leader() {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        let followers = followers(replica, &peers.conditions());
        let mut candidates = followers.into_iter().map(|follower| follower.node);
        let Some(candidate) = candidates.find(|node| !tried.contains(node)) else {
            tried.clear();
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        tried.insert(candidate);
        if replica.transfer_leadership(candidate).await.is_err() {
            continue;
        }
        let attempt_ends = (Instant::now() + ATTEMPT_TIMEOUT).min(deadline);
        let mut leadership = replica.leadership();
        let lost = leadership.wait_for(|leadership| !leadership.is_local_leader);
        if tokio::time::timeout_at(attempt_ends, lost).await.is_ok() {
            return true;
        }
    }
}

/// Ends the term of a leader that cannot transfer its leadership, so that an ordinary election follows.
///
/// The engine accepts no writes once a transfer has begun. It ends a failed one by campaigning again, but not while its
/// elections are suspended, as they are on a leader that is draining, damaged or stalled. Followers do not campaign either, as
/// long as they hear from it. So the leader votes for a replica that does not exist. That replica has the lowest id, so any
/// candidate of the same term overrides the vote.
pub(crate) async fn step_down(replica: Arc<Replica>, term: Term, cause: &str) {
    let Ok(_once) = replica.election_clock.stepping_down.try_lock() else { return };
    tracing::warn!(shard = %replica.shard(), %term, "{cause}; stepping down");
    let Some(own) = log_position(&replica).await else { return };
    let vote = Vote::new(term.get() + 1, ReplicaId::default());
    let request =
        VoteRequest { vote, last_log_id: own.last_log_id, leadership_transfer_from: Some(own.vote) };
    if let Err(error) = replica.raft.vote(request).await {
        tracing::debug!(shard = %replica.shard(), %error, "the Raft engine has stopped");
    }
}
