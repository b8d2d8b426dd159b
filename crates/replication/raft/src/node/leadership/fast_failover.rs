//! Has a shard elect another leader quickly when the process of its leader has ended.
//!
//! A follower that hears nothing waits until the leader's lease is over before it campaigns, because the leader may only be slow.
//! But if the leader's machine refuses connections, the process is gone, and waiting gains nothing. So the survivors ask each
//! other how far their logs reach, and the one with the longest log campaigns at once. Its request is marked like that of a
//! handover, so that voters grant it while the lease still runs.
//!
//! A learner campaigns only where no voter can win. That happens if a leader died after it had sent its first log entry to that
//! learner alone, and the voter that would win needs the learner's vote, because the members were changing, but has less of the
//! log. Such a learner hands its leadership over at once.
//!
//! If the evidence is wrong, only the time of the election is affected. A leader that still lives is deposed by a quorum like any
//! other, and reads ask a quorum, not a clock. If nobody wins here, the lease ends, and the engine's own elections follow. Lease
//! reads do rely on clocks, so with them the lease is always waited for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use rivermark_types::{NodeId, ReplicaId};
use rivermark_wire::raft::raft_client::RaftClient;
use tonic::Status;

use crate::mutants::{self, Mutant};
use crate::node::hosted::HostedReplicas;
use crate::node::lifetime::Lifetime;
use crate::replica::membership::members::is_majority;
use crate::replica::{Replica, convert};
use crate::runtime::spawn;
use crate::type_config::{LogId, TypeConfig, Vote};

/// How long the other replicas may take to say how far their logs reach.
const ANSWER_MAX: Duration = Duration::from_millis(50);
/// How much later each further candidate begins than the one before it, so that votes are not split.
const HEAD_START: Duration = Duration::from_millis(100);

/// Whether a connection was refused, which means that the machine answers and nothing listens there.
pub(crate) fn is_refusal(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<std::io::Error>()
            && error.kind() == std::io::ErrorKind::ConnectionRefused
        {
            return true;
        }
        source = error.source();
    }
    false
}

pub(crate) struct Succession {
    pub(crate) lease_reads: bool,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) lifetime: Arc<Lifetime>,
}

impl Succession {
    /// The process of node `gone` has ended. Has each shard that it led elect another leader now.
    pub(crate) fn succeed(&self, gone: NodeId) {
        if self.lease_reads {
            return;
        }
        for replica in self.hosted.all() {
            if replica.leadership().borrow().leader == Some(gone) {
                spawn(campaign_if_first(replica, gone, Arc::clone(&self.lifetime)));
            }
        }
    }
}

/// Campaigns unless a replica with a longer log does so first.
async fn campaign_if_first(replica: Arc<Replica>, gone: NodeId, lifetime: Arc<Lifetime>) {
    let mut others = replica.voter_ids();
    let is_voter = others.remove(&replica.id);
    if !is_voter || lifetime.is_handing_over() {
        return;
    }
    others.retain(|other| other.node() != gone);
    let Some(own) = position(&replica).await else { return };
    let ahead = ahead_of(&replica, &others, &own).await;
    if replica.speaker.check_memory(None).is_err() {
        return;
    }
    let mut leadership = replica.leadership();
    let settled = leadership.wait_for(|leadership| leadership.leader != Some(gone));
    if tokio::time::timeout(HEAD_START * ahead, settled).await.is_ok() {
        return;
    }
    tracing::info!(shard = %replica.shard(), %gone, ahead, "the leader's process has ended: campaigning at once");
    campaign(&replica, own.vote).await;
}

/// Campaigns although the lease of the leader may still run. The engine does so only if its vote is still `vote`.
async fn campaign(replica: &Replica, vote: Vote) {
    let request = TransferLeaderRequest::new(vote, replica.id, None);
    if let Err(error) = replica.raft.handle_transfer_leader(request).await {
        tracing::debug!(shard = %replica.shard(), %error, "the engine is gone");
    }
}

/// Whether a learner that hears of no leader must lead, because it has more of the log than every voter that answers, and they
/// would elect it. Each answer says whether the voter would, and how far its own log reaches.
fn is_needed(
    own: Option<LogId>,
    voters: &[BTreeSet<ReplicaId>],
    answers: &[(ReplicaId, bool, Option<LogId>)],
) -> bool {
    let is_longest = answers.iter().all(|(_, _, last)| *last < own);
    let granted = answers.iter().filter(|(_, is_granted, _)| *is_granted).map(|(voter, ..)| *voter).collect();
    is_longest && is_majority(voters, &granted)
}

/// Has a replica that hears of no leader campaign if it is a learner and no voter can win, see [`is_needed`].
pub(crate) async fn lead_as_learner(replica: Arc<Replica>) {
    let (members, _) = replica.members();
    if mutants::is_on(Mutant::KeepLearnersOut) {
        return;
    }
    if !members.learners.contains(&replica.id) || replica.speaker.check_memory(None).is_err() {
        return;
    }
    let Some(own) = position(&replica).await else { return };
    let vote = Vote::new(own.vote.leader_id.term + 1, replica.id);
    let voters: BTreeSet<ReplicaId> = members.voters.iter().flatten().copied().collect();
    let answers = ask(&replica, &voters, VoteRequest::new(vote, own.last_log_id)).await;
    let answers: Vec<_> =
        answers.into_iter().map(|(voter, answer)| (voter, answer.vote_granted, answer.last_log_id)).collect();
    if !is_needed(own.last_log_id, &members.voters, &answers) {
        return;
    }
    tracing::warn!(shard = %replica.shard(), "no voter has as much of the log as this learner: it leads until one has");
    campaign(&replica, own.vote).await;
}

/// A question that changes nothing, and whose answer tells how far a log reaches.
fn question(replica: &Replica) -> VoteRequest<TypeConfig> {
    VoteRequest::new(replica.vote(), None)
}

/// This node's own answer to the question; `None` if the engine has ended.
pub(crate) async fn position(replica: &Replica) -> Option<VoteResponse<TypeConfig>> {
    replica.raft.pre_vote(question(replica)).await.ok()
}

/// Returns how many of the others should campaign before this replica: those with a longer log, and those with an equal log and a
/// greater id.
async fn ahead_of(replica: &Replica, others: &BTreeSet<ReplicaId>, own: &VoteResponse<TypeConfig>) -> u32 {
    let own = (own.last_log_id, replica.id);
    let answers = ask(replica, others, question(replica)).await;
    let ahead = answers.into_iter().filter(|(other, answer)| (answer.last_log_id, *other) > own).count();
    u32::try_from(ahead).expect("a shard has few replicas")
}

/// Asks these replicas what they would answer a candidate. Leaves out those that do not answer in time.
async fn ask(
    replica: &Replica,
    others: &BTreeSet<ReplicaId>,
    question: VoteRequest<TypeConfig>,
) -> Vec<(ReplicaId, VoteResponse<TypeConfig>)> {
    let asked = others.iter().map(|other| {
        let question =
            convert::vote_request_to_wire(question.clone(), replica.speaker.reminding_target(*other));
        async move {
            let mut client = RaftClient::new(replica.speaker.peers.control(other.node())?);
            let answer = tokio::time::timeout(ANSWER_MAX, client.pre_vote(question)).await.ok()?.ok()?;
            let answer = answer.into_inner();
            replica.speaker.check_memory(answer.remembered).ok()?;
            Some((*other, convert::vote_response_from_wire(answer).ok()?))
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::type_config::LeaderId;

    /// A shard on nodes 1, 2 and 3 is moving from 2 to 4. Node 3 was elected, sent its first log entry to 4 alone, and died.
    /// Node 1, whose log ends in the term before, needs the vote of 4. Node 2 is behind both.
    #[test]
    fn a_learner_leads_if_it_alone_has_the_end_of_the_log() {
        let id = |node| ReplicaId::new(NodeId::new(node), 0);
        let at = |term, node, index| Some(LogId { leader_id: LeaderId { term, node_id: id(node) }, index });
        let voters = [BTreeSet::from([1, 2, 3].map(id))];
        let (first, second) = ((id(1), true, at(1, 1, 7)), (id(2), true, at(1, 1, 6)));
        assert!(is_needed(at(2, 3, 7), &voters, &[first, second]));
        assert!(!is_needed(at(2, 3, 7), &voters, &[first]), "nobody elects it");
        assert!(!is_needed(at(2, 3, 7), &voters, &[first, (id(2), false, at(1, 1, 6))]));
        assert!(!is_needed(at(2, 3, 7), &voters, &[first, second, (id(3), true, at(2, 3, 7))]), "3 can lead");
        let moving = [voters[0].clone(), BTreeSet::from([1, 3, 5].map(id))];
        assert!(
            !is_needed(at(2, 3, 7), &moving, &[first, second]),
            "a majority of both sets has to elect it"
        );
    }

    #[derive(Debug, thiserror::Error)]
    #[error("not connected")]
    struct NotConnected(#[source] io::Error);

    #[test]
    fn a_refusal_is_told_from_other_failures_wherever_it_hides() {
        let status = |kind| Status::from_error(Box::new(NotConnected(io::Error::from(kind))));
        assert!(is_refusal(&status(io::ErrorKind::ConnectionRefused)));
        assert!(!is_refusal(&status(io::ErrorKind::TimedOut)));
        assert!(!is_refusal(&Status::unavailable("tcp connect error")));
    }
}
