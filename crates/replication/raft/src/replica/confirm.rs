//! Confirms with the followers that this node still leads, and finds out which of them respond.
//!
//! The engine could do this as well, but it relies on replication progress. There, a response counts for all earlier
//! requests, so a delayed response can be mistaken for the response to a request that was just sent. A read would then
//! be confirmed although another leader has accepted later writes. Here, only responses to heartbeats that were sent
//! for this purpose count.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::AppendError;
use rivermark_types::ReplicaId;
use rivermark_wire::raft as wire;
use tokio::time::Instant;

use crate::error::ReadError;
use crate::replica::apply::Raft;
use crate::replica::convert;
use crate::replica::membership::members::is_majority;
use crate::replica::network::ReplicaNetwork;
use crate::type_config::{StoredMembership, Vote};

/// How long to wait for responses. Followers may be far away, and broken connections are detected sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long followers have to prove that they are responsive.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(300);
/// The pause before an unreachable follower is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Returns once a majority of each set has accepted a heartbeat from this leader that was sent after the call.
///
/// # Errors
/// A follower knows a later leader, or no majority answered in time.
pub(crate) async fn confirm(
    network: &ReplicaNetwork,
    vote: Vote,
    voters: &[BTreeSet<ReplicaId>],
) -> Result<(), ReadError> {
    let mut followed_by = BTreeSet::from([network.replica]);
    let others: BTreeSet<_> = voters.iter().flatten().copied().filter(|id| *id != network.replica).collect();
    let mut answers: FuturesUnordered<_> =
        others.into_iter().map(|peer| is_followed_by(network, vote, peer)).collect();
    let majority = async {
        while !is_majority(voters, &followed_by) {
            let follower = answers.next().await.ok_or(ReadError::Timeout)??;
            followed_by.insert(follower);
        }
        Ok(())
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, majority).await.unwrap_or(Err(ReadError::Timeout))
}

/// Returns the voters that accept a heartbeat from this leader that was sent after the call, and this replica itself.
///
/// # Errors
/// A follower knows a later leader, or this node does not lead.
pub(crate) async fn followers(
    raft: &Raft,
    network: &ReplicaNetwork,
) -> Result<BTreeSet<ReplicaId>, ReadError> {
    let (vote, membership) = own_leadership(raft, network).await?;
    let others = membership.membership().voter_ids().filter(|id| *id != network.replica);
    let mut answers: FuturesUnordered<_> = others.map(|peer| is_followed_by(network, vote, peer)).collect();
    let mut followers = BTreeSet::from([network.replica]);
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    while let Ok(Some(follower)) = tokio::time::timeout_at(deadline, answers.next()).await {
        followers.insert(follower?);
    }
    Ok(followers)
}

/// Returns the vote and the latest membership at one moment.
pub(crate) async fn leadership(raft: &Raft) -> Result<(Vote, Arc<StoredMembership>), ReadError> {
    let state =
        raft.with_raft_state(|state| (*state.vote_ref(), Arc::clone(state.membership_state.effective())));
    state.await.map_err(|_| ReadError::ShuttingDown)
}

/// Like [`leadership`], but fails unless this replica leads.
pub(crate) async fn own_leadership(
    raft: &Raft,
    network: &ReplicaNetwork,
) -> Result<(Vote, Arc<StoredMembership>), ReadError> {
    let (vote, membership) = leadership(raft).await?;
    if !vote.committed || vote.leader_id.node_id != network.replica {
        return Err(ReadError::NotLeader { leader: None });
    }
    Ok((vote, membership))
}

/// Sends heartbeats to a follower until it responds. Returns the follower if it accepts this leader.
async fn is_followed_by(
    network: &ReplicaNetwork,
    vote: Vote,
    peer: ReplicaId,
) -> Result<ReplicaId, ReadError> {
    loop {
        let heartbeat = wire::AppendRequest {
            target: Some(network.target(peer)),
            vote: Some(convert::vote_to_wire(&vote)),
            ..Default::default()
        };
        let answer = network.heartbeats.send(peer.node(), heartbeat, RESPONSE_TIMEOUT).await;
        match answer.and_then(convert::append_result_from_wire) {
            Ok(Err(AppendError::HigherVote(later))) => {
                let leader = later.committed.then(|| later.leader_id.node_id.node());
                return Err(ReadError::NotLeader { leader });
            }
            Ok(_) => return Ok(peer),
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
