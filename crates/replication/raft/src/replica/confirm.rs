//! Asks the followers whether this node still leads, and which of them answer.
//!
//! The engine could do this as well, but it relies on the progress of replication. There, an answer counts for all earlier
//! requests, so an answer that was delayed can pass for the answer to a request that was just sent. A read would then be
//! confirmed although another leader has accepted later writes. Here, only the answers to heartbeats that were sent for this
//! purpose count.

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
use crate::replica::network::Speaker;
use crate::type_config::{StoredMembership, Vote};

/// How long to wait for answers. Followers may be far away, and broken connections are noticed earlier.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(1500);
/// How long followers have to show that they can answer now.
const ROLL_CALL: Duration = Duration::from_millis(300);
/// The pause before a follower that could not be asked is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Returns once a majority of each set has accepted a heartbeat from this leader that was sent after the call.
///
/// # Errors
/// A follower knows a later leader, or no majority answered in time.
pub(crate) async fn confirm(
    speaker: &Speaker,
    vote: Vote,
    voters: &[BTreeSet<ReplicaId>],
) -> Result<(), ReadError> {
    let mut followed_by = BTreeSet::from([speaker.replica]);
    let others: BTreeSet<_> = voters.iter().flatten().copied().filter(|id| *id != speaker.replica).collect();
    let mut answers: FuturesUnordered<_> =
        others.into_iter().map(|peer| is_followed_by(speaker, vote, peer)).collect();
    let majority = async {
        while !is_majority(voters, &followed_by) {
            let follower = answers.next().await.ok_or(ReadError::Timeout)??;
            followed_by.insert(follower);
        }
        Ok(())
    };
    tokio::time::timeout(ANSWER_WAIT_MAX, majority).await.unwrap_or(Err(ReadError::Timeout))
}

/// Returns the voters that accept a heartbeat from this leader that was sent after the call, and this replica itself.
///
/// # Errors
/// A follower knows a later leader, or this node does not lead.
pub(crate) async fn followers(raft: &Raft, speaker: &Speaker) -> Result<BTreeSet<ReplicaId>, ReadError> {
    let (vote, membership) = own_leadership(raft, speaker).await?;
    let others = membership.membership().voter_ids().filter(|id| *id != speaker.replica);
    let mut answers: FuturesUnordered<_> = others.map(|peer| is_followed_by(speaker, vote, peer)).collect();
    let mut followers = BTreeSet::from([speaker.replica]);
    let deadline = Instant::now() + ROLL_CALL;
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
    speaker: &Speaker,
) -> Result<(Vote, Arc<StoredMembership>), ReadError> {
    let (vote, membership) = leadership(raft).await?;
    if !vote.committed || vote.leader_id.node_id != speaker.replica {
        return Err(ReadError::NotLeader { leader: None });
    }
    Ok((vote, membership))
}

/// Asks a follower until it answers. Returns the follower if it accepts this leader.
async fn is_followed_by(speaker: &Speaker, vote: Vote, peer: ReplicaId) -> Result<ReplicaId, ReadError> {
    loop {
        let heartbeat = wire::AppendRequest {
            target: Some(speaker.target(peer)),
            vote: Some(convert::vote_to_wire(&vote)),
            ..Default::default()
        };
        let answer = speaker.heartbeats.send(peer.node(), heartbeat, ANSWER_WAIT_MAX).await;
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
