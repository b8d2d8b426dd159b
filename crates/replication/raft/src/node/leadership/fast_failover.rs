//! Fast failover: elects a new leader immediately when the leader's process has exited.
//!
//! A follower that hears nothing waits for the leader's lease to expire before it campaigns, because the leader may
//! only be slow. But if the leader's machine refuses connections, the process is gone, and waiting gains nothing. So
//! the survivors compare their last log ids, and the one with the longest log campaigns immediately. Its vote request
//! is marked as a leadership transfer, so that voters grant it although the lease has not expired.
//!
//! A replica campaigns only if a majority has answered it. One that is cut off by a firewall is refused by every node. Its campaign
//! would only raise its term, and depose a working leader when it returns.
//!
//! Of two replicas with equal logs, one that is stalled or has failed recently leaves the campaign to the fitter one. If that one
//! fails, the election timeout follows.
//!
//! A learner campaigns only if no voter can win. That happens if a leader died after sending its first log entry to
//! that learner alone, and the voter that would win needs the learner's vote, because the membership was changing, but
//! has a shorter log. Such a learner transfers its leadership immediately.
//!
//! A false alarm affects only the timing of the election. A leader that is still alive is deposed by a quorum like any
//! other, and reads rely on a quorum, not on a clock. If no candidate wins here, the lease expires, and the engine's
//! own elections follow. Lease reads do rely on clocks, so with them followers always wait for the lease to expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::spawn;
use rivermark_types::{NodeId, ReplicaId};
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::sync::watch;
use tonic::Status;

use crate::node::hosted::HostedReplicas;
use crate::node::lifetime::Lifetime;
use crate::node::peers::node_info::{Condition, Fitness, NodeInfo};
use crate::replica::membership::members::is_majority;
use crate::replica::{Replica, convert};
use crate::type_config::{LogId, TypeConfig, Vote};

/// How long the other replicas may take to report their last log id.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
/// How long they may take if too few have answered at first, as over a slow network.
const SLOW_RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
/// How much later each further candidate begins than the one before it, so that votes are not split.
const CANDIDATE_STAGGER: Duration = Duration::from_millis(100);

/// Whether a connection was refused, which means that the machine answers and nothing listens there.
pub(crate) fn is_connection_refused(status: &Status) -> bool {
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

pub(crate) struct FastFailover {
    pub(crate) lease_reads: bool,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) lifetime: Arc<Lifetime>,
    /// The info that this node reports to its peers.
    pub(crate) info: watch::Receiver<NodeInfo>,
}

impl FastFailover {
    /// Starts an election in each shard that was led by node `gone`, whose process has exited. `peers` are the reachable ones.
    pub(crate) fn on_peer_exit(&self, gone: NodeId, peers: &BTreeMap<NodeId, Condition>) {
        if self.lease_reads {
            return;
        }
        let own = self.info.borrow().condition.clone();
        for replica in self.hosted.all() {
            if replica.leadership().borrow().leader == Some(gone) {
                let nodes = peers.iter().map(|(node, of)| (*node, of)).chain([(replica.id.node(), &own)]);
                let fitness = nodes.map(|(node, of)| (node, of.fitness(replica.shard))).collect();
                spawn(campaign_if_first(replica, gone, fitness, Arc::clone(&self.lifetime)));
            }
        }
    }
}

/// Campaigns unless a better candidate does so first. `fitness` has the reachable nodes.
async fn campaign_if_first(
    replica: Arc<Replica>,
    gone: NodeId,
    fitness: BTreeMap<NodeId, Fitness>,
    lifetime: Arc<Lifetime>,
) {
    let mut others = replica.voter_ids();
    let is_voter = others.remove(&replica.id);
    if !is_voter || lifetime.is_draining() {
        return;
    }
    others.retain(|other| other.node() != gone);
    let Some(own) = log_position(&replica).await else { return };
    let Some(answers) = ask_majority(&replica, &others).await else { return };
    if replica.network.check_watermark(None).is_err() {
        return;
    }
    let fitness_of = |id: ReplicaId| fitness.get(&id.node()).copied().unwrap_or(Fitness::Stalled);
    let candidate = |id: ReplicaId, last_log_id| Candidate { last_log_id, fitness: fitness_of(id), id };
    let answered: Vec<_> =
        answers.iter().map(|(other, answer)| candidate(*other, answer.last_log_id)).collect();
    let fitter = others.iter().filter(|other| fitness_of(**other) > fitness_of(replica.id)).count();
    let Some(ahead) = rank(candidate(replica.id, own.last_log_id), &answered, fitter) else { return };
    let mut leadership = replica.leadership();
    let settled = leadership.wait_for(|leadership| leadership.leader != Some(gone));
    if tokio::time::timeout(CANDIDATE_STAGGER * ahead, settled).await.is_ok() {
        return;
    }
    tracing::info!(shard = %replica.shard(), %gone, ahead, "the leader's process has exited; starting an election immediately");
    campaign(&replica, own.vote).await;
}

/// Asks the other voters for their last log ids. `None` unless those that answer are a majority with this replica.
async fn ask_majority(
    replica: &Replica,
    others: &BTreeSet<ReplicaId>,
) -> Option<Vec<(ReplicaId, VoteResponse<TypeConfig>)>> {
    let (members, _) = replica.members();
    for timeout in [RESPONSE_TIMEOUT, SLOW_RESPONSE_TIMEOUT] {
        let answers = pre_vote_all(replica, others, question(replica), timeout).await;
        let reached = answers.iter().map(|(other, _)| *other).chain([replica.id]).collect();
        if is_majority(&members.voters, &reached) {
            return Some(answers);
        }
    }
    None
}

/// A voter that has survived its leader. The greatest campaigns first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    last_log_id: Option<LogId>,
    fitness: Fitness,
    id: ReplicaId,
}

/// Returns how many of those that have answered should campaign before `own`, or `None` if a fitter voter may win. `fitter` also
/// counts the voters that have not answered.
fn rank(own: Candidate, answered: &[Candidate], fitter: usize) -> Option<u32> {
    let fitter_behind =
        answered.iter().filter(|other| other.fitness > own.fitness && other.last_log_id < own.last_log_id);
    if fitter_behind.count() < fitter {
        return None;
    }
    let ahead = answered.iter().filter(|other| **other > own).count();
    Some(u32::try_from(ahead).expect("a shard has few replicas"))
}

/// Campaigns although the leader's lease may not have expired. The engine does so only if its vote is still `vote`.
async fn campaign(replica: &Replica, vote: Vote) {
    let request = TransferLeaderRequest::new(vote, replica.id, None);
    if let Err(error) = replica.raft.handle_transfer_leader(request).await {
        tracing::debug!(shard = %replica.shard(), %error, "the Raft engine has stopped");
    }
}

/// Whether a learner without a leader must lead, because its log is ahead of that of every responding voter, and they
/// would elect it. Each response has whether the voter would, and its last log id.
fn is_needed(
    own: Option<LogId>,
    voters: &[BTreeSet<ReplicaId>],
    answers: &[(ReplicaId, bool, Option<LogId>)],
) -> bool {
    let is_longest = answers.iter().all(|(_, _, last)| *last < own);
    let granted = answers.iter().filter(|(_, is_granted, _)| *is_granted).map(|(voter, ..)| *voter).collect();
    is_longest && is_majority(voters, &granted)
}

/// Campaigns if this leaderless replica is a learner and no voter can win, see [`is_needed`].
pub(crate) async fn lead_as_learner(replica: Arc<Replica>) {
    let (members, _) = replica.members();
    if mutants::is_on(Mutant::KeepLearnersOut) {
        return;
    }
    if !members.learners.contains(&replica.id) || replica.network.check_watermark(None).is_err() {
        return;
    }
    let Some(own) = log_position(&replica).await else { return };
    let vote = Vote::new(own.vote.leader_id.term + 1, replica.id);
    let voters: BTreeSet<ReplicaId> = members.voters.iter().flatten().copied().collect();
    let answers =
        pre_vote_all(&replica, &voters, VoteRequest::new(vote, own.last_log_id), RESPONSE_TIMEOUT).await;
    let answers: Vec<_> =
        answers.into_iter().map(|(voter, answer)| (voter, answer.vote_granted, answer.last_log_id)).collect();
    if !is_needed(own.last_log_id, &members.voters, &answers) {
        return;
    }
    tracing::warn!(shard = %replica.shard(), "this learner's log is ahead of every voter's; campaigning to lead until a voter has caught up");
    campaign(&replica, own.vote).await;
}

/// Returns a pre-vote request without side effects, whose response carries the last log id.
fn question(replica: &Replica) -> VoteRequest<TypeConfig> {
    VoteRequest::new(replica.vote(), None)
}

/// Returns this replica's own vote and last log id; `None` if the engine has stopped.
pub(crate) async fn log_position(replica: &Replica) -> Option<VoteResponse<TypeConfig>> {
    replica.raft.pre_vote(question(replica)).await.ok()
}

/// Sends a pre-vote request to these replicas. Omits those that do not respond in time.
async fn pre_vote_all(
    replica: &Replica,
    others: &BTreeSet<ReplicaId>,
    question: VoteRequest<TypeConfig>,
    timeout: Duration,
) -> Vec<(ReplicaId, VoteResponse<TypeConfig>)> {
    let calls = others.iter().map(|other| {
        let question =
            convert::vote_request_to_wire(question.clone(), replica.network.target_with_watermark(*other));
        async move {
            let mut client = RaftClient::new(replica.network.peers.control(other.node())?);
            let answer = tokio::time::timeout(timeout, client.pre_vote(question)).await.ok()?.ok()?;
            let answer = answer.into_inner();
            replica.network.check_watermark(answer.ack_watermark).ok()?;
            Some((*other, convert::vote_response_from_wire(answer).ok()?))
        }
    });
    join_all(calls).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::type_config::LeaderId;

    #[test]
    fn a_replica_campaigns_only_if_no_fitter_one_can_win() {
        let candidate = |id: u64, index, fitness| Candidate {
            last_log_id: Some(LogId { leader_id: LeaderId { term: 1, node_id: 9.into() }, index }),
            fitness,
            id: id.into(),
        };
        let healthy = |id, index| candidate(id, index, Fitness::Fit);
        let failed = |id, index| candidate(id, index, Fitness::PassedOver);
        let stalled = |id, index| candidate(id, index, Fitness::Stalled);
        for (case, own, answered, fitter, expected) in [
            ("the greater id goes first", healthy(1, 7), vec![healthy(2, 7)], 0, Some(1)),
            ("the longer log goes first", healthy(1, 8), vec![healthy(2, 7)], 0, Some(0)),
            ("a stalled equal is passed over", healthy(1, 7), vec![stalled(2, 7)], 0, Some(0)),
            ("and does not campaign", stalled(2, 7), vec![healthy(1, 7)], 1, None),
            ("even if the healthy one answers late", stalled(2, 7), vec![], 1, None),
            ("only the stalled one can win", stalled(1, 8), vec![healthy(2, 7)], 1, Some(0)),
            ("so the healthy one waits", healthy(2, 7), vec![stalled(1, 8)], 0, Some(1)),
            ("one that has failed does not campaign", failed(2, 7), vec![healthy(1, 7)], 1, None),
            ("but it goes before a stalled one", failed(1, 7), vec![stalled(2, 7)], 0, Some(0)),
            ("all are stalled", stalled(2, 7), vec![stalled(1, 7)], 0, Some(0)),
        ] {
            assert_eq!(rank(own, &answered, fitter), expected, "{case}");
        }
    }

    /// A shard on nodes 1, 2 and 3 is moving from 2 to 4. Node 3 was elected, sent its first log entry to 4 alone, and died.
    /// Node 1, whose log ends in the term before, needs the vote of 4. Node 2 is behind both.
    #[test]
    fn a_learner_leads_if_it_alone_has_the_end_of_the_log() {
        let id = |node| ReplicaId::new(NodeId::new(node), 0);
        let at = |term, node, index| Some(LogId { leader_id: LeaderId { term, node_id: id(node) }, index });
        let voters = [BTreeSet::from([1, 2, 3].map(id))];
        let first = (id(1), true, at(1, 1, 7));
        let second = (id(2), true, at(1, 1, 6));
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
    fn a_refused_connection_is_recognised_in_the_error_chain() {
        let status = |kind| Status::from_error(Box::new(NotConnected(io::Error::from(kind))));
        assert!(is_connection_refused(&status(io::ErrorKind::ConnectionRefused)));
        assert!(!is_connection_refused(&status(io::ErrorKind::TimedOut)));
        assert!(!is_connection_refused(&Status::unavailable("tcp connect error")));
    }
}
