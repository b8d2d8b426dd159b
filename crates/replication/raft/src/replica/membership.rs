//! Changes the membership of a shard that is led here, one step at a time. [`crate::replica::membership::members`] chooses the
//! step.

pub(crate) mod lag_tracker;
pub(crate) mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::impls::EmptyNode;
use openraft::raft::Precondition;
use rivermark_types::{NodeId, ReplicaId, Term};
use tokio::time::Instant;

use crate::error::{MembershipError, ReadError, ReplicaError};
use crate::mutants::{self, Mutant};
use crate::replica::Replica;
use crate::replica::confirm::{confirm, followers, own_leadership};
use crate::replica::membership::members::{Members, Step, can_remove, next_step};
use crate::type_config::{LogId, TypeConfig};

/// A membership change that takes longer is waiting for unreachable replicas.
const CHANGE_STUCK_AFTER: Duration = Duration::from_secs(10);

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;
type Change = ChangeMembers<ReplicaId, EmptyNode>;

impl Replica {
    /// Returns the latest members, committed or not, and the log entry that names them.
    pub(crate) fn members(&self) -> (Members, Option<LogId>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let latest = &metrics.membership_config;
        (Members::of(latest.membership()), *latest.log_id())
    }

    /// Adds a replica as a learner, which replaces any other learner of its node. If it is to replace the node's current
    /// replica, that replica's votes and acknowledgements are still intact. Once this has returned, it may be removed
    /// within a second.
    ///
    /// # Errors
    /// Also fails if too few other voters would be left.
    pub(crate) async fn admit(
        &self,
        successor: ReplicaId,
        replaces_replica: bool,
    ) -> Result<(), MembershipError> {
        let _guard = self.changing.lock().await;
        let (members, at) = self.members();
        if replaces_replica {
            self.check_removal(successor.node()).await?;
        }
        if !self.is_leader() {
            return Err(MembershipError::NotLeader { leader: self.leadership().borrow().leader });
        }
        if members.contains(successor) {
            return Ok(());
        }
        if members.voters.len() != 1 {
            return Err(MembershipError::InProgress);
        }
        let former = members.learners.into_iter().filter(|learner| learner.node() == successor.node());
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::RemoveNodes(former.collect()),
            ChangeMembers::AddNodes(BTreeMap::from([(successor, EmptyNode::new())])),
        ]);
        self.change(change, at).await?;
        tracing::info!(shard = %self.shard, %successor, "added a learner to the shard");
        if replaces_replica { self.check_removal(successor.node()).await } else { Ok(()) }
    }

    /// Removes a learner, unless it has been removed or promoted meanwhile.
    pub(crate) async fn remove_learner(&self, learner: ReplicaId) -> Result<(), MembershipError> {
        let _guard = self.changing.lock().await;
        let (members, at) = self.members();
        if !self.is_leader() {
            return Err(MembershipError::NotLeader { leader: self.leadership().borrow().leader });
        }
        if members.voters.len() != 1 {
            return Err(MembershipError::InProgress);
        }
        if members.learners.contains(&learner) {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([learner])), at).await?;
            tracing::info!(shard = %self.shard, %learner, "removed an abandoned learner");
        }
        Ok(())
    }

    /// Checks that enough other voters respond now, so that a node may discard its replica.
    async fn check_removal(&self, requester: NodeId) -> Result<(), MembershipError> {
        let responsive = followers(&self.raft, &self.network).await.map_err(quorum_check_error)?;
        let (members, _) = self.members();
        let refused =
            MembershipError::NotReady { node: requester, reason: "too few other replicas can vote now" };
        if can_remove(&members, requester, &responsive) { Ok(()) } else { Err(refused) }
    }

    /// Must be called periodically. Records when the current membership change began.
    pub(crate) fn note_members(&self) {
        let is_changing = self.members().0.voters.len() > 1;
        let mut since = self.changing_since.lock();
        *since = is_changing.then(|| since.unwrap_or_else(Instant::now));
    }

    /// Returns an error that names the nodes that a membership change is waiting for, if it takes too long.
    pub(crate) fn stuck_change(&self) -> Option<ReplicaError> {
        let took = (*self.changing_since.lock())?.elapsed();
        let nodes = |voters: &BTreeSet<ReplicaId>| {
            let nodes: BTreeSet<NodeId> = voters.iter().map(|voter| voter.node()).collect();
            let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
            format!("a majority of nodes {}", nodes.join(", "))
        };
        let sets: Vec<String> = self.members().0.voters.iter().map(nodes).collect();
        let what = format!(
            "a membership change has been in progress for {} s, and needs {}",
            took.as_secs(),
            sets.join(" and ")
        );
        (took > CHANGE_STUCK_AFTER).then_some(ReplicaError::MembershipChangeStuck(what))
    }

    /// Takes one step towards one voter on each of the nodes in `placed` if this replica leads. The nodes in `legacy_nodes`
    /// send no join requests, because they run the first release, whose replicas have no numbers. Returns whether there
    /// may be more to do. `may_replace` gets the number of voters and the nodes of the next ones.
    pub(crate) async fn reconcile_placement(
        &self,
        placed: &[NodeId],
        legacy_nodes: &BTreeSet<NodeId>,
        may_replace: impl FnOnce(usize, BTreeSet<NodeId>) -> bool,
    ) -> bool {
        if !self.is_leader() {
            return false;
        }
        // If this is locked, a replica is being added.
        let Ok(_guard) = self.changing.try_lock() else { return true };
        let placed: BTreeSet<NodeId> = placed.iter().copied().collect();
        let (members, at) = self.members();
        let caught_up =
            members.learners.iter().copied().filter(|learner| self.has_caught_up(*learner)).collect();
        let step = next_step(&members, &placed, &caught_up);
        if let Some(Step::Replace(wanted)) = &step
            && !may_replace(members.voters[0].len(), wanted.iter().map(|voter| voter.node()).collect())
        {
            return true;
        }
        let done = match step.clone() {
            Some(Step::Finish) if mutants::is_on(Mutant::LeaveChangesHalfDone) => return true,
            Some(Step::Finish) => self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), at).await,
            Some(Step::Replace(wanted)) if !wanted.contains(&self.id) => {
                self.replace_voters_without_self(wanted, &members, at).await
            }
            Some(Step::Replace(wanted)) => self.replace_voters(wanted, at).await,
            Some(Step::Remove(spare)) => self.change(ChangeMembers::RemoveNodes(spare), at).await,
            None => {
                let legacy_nodes = placed.intersection(legacy_nodes).map(|node| ReplicaId::new(*node, 0));
                let Some(missing) = legacy_nodes.into_iter().find(|replica| !members.contains(*replica))
                else {
                    return !members.learners.is_empty();
                };
                let learner = BTreeMap::from([(missing, EmptyNode::new())]);
                self.change(ChangeMembers::AddNodes(learner), at).await
            }
        };
        match done {
            Ok(()) => tracing::info!(shard = %self.shard, ?step, "membership changed"),
            Err(MembershipError::NotReady { .. } | MembershipError::InProgress) => {}
            Err(error) => {
                tracing::warn!(shard = %self.shard, %error, "cannot change the membership; retrying");
                return false;
            }
        }
        true
    }

    /// Makes a change that removes this leader from the voters. It first transfers its leadership to a voter that
    /// stays, so that the shard does not wait for an election.
    async fn replace_voters_without_self(
        &self,
        wanted: BTreeSet<ReplicaId>,
        members: &Members,
        at: Option<LogId>,
    ) -> Result<(), MembershipError> {
        let votes = |replica: &&ReplicaId| members.voters.iter().any(|voters| voters.contains(replica));
        let staying = wanted
            .iter()
            .filter(votes)
            .find(|replica| self.has_caught_up(**replica) && !self.is_stalled_on(replica.node()));
        match staying {
            Some(replica) => {
                self.transfer_to(*replica).await?;
                // The next leader makes the change.
                Err(MembershipError::InProgress)
            }
            None => {
                let own = std::iter::once(self.id);
                self.replace_voters(wanted.into_iter().chain(own).collect(), at).await
            }
        }
    }

    /// Once this change has begun, the shard needs a majority of the new voters for everything, even to undo it. A replica that
    /// has caught up may have lost its disk since. So a majority of them must answer first.
    async fn replace_voters(
        &self,
        wanted: BTreeSet<ReplicaId>,
        at: Option<LogId>,
    ) -> Result<(), MembershipError> {
        let (vote, _) = own_leadership(&self.raft, &self.network).await.map_err(quorum_check_error)?;
        confirm(&self.network, vote, std::slice::from_ref(&wanted)).await.map_err(quorum_check_error)?;
        self.change(ChangeMembers::ReplaceAllVoters(wanted), at).await
    }

    /// Changes the members unless they have changed since the log entry `at`.
    async fn change(&self, change: Change, at: Option<LogId>) -> Result<(), MembershipError> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: at };
        let result = self.raft.change_membership_if(change, false, [unchanged]).await;
        result.map(drop).map_err(membership_error)
    }

    /// Transfers leadership to a node whose voter has caught up and is not stalled. Returns before the new leader is elected.
    /// Watch [`Self::leadership`] to see when that happens.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), MembershipError> {
        let leadership = *self.leadership().borrow();
        if !leadership.is_local_leader {
            return Err(MembershipError::NotLeader { leader: leadership.leader });
        }
        let not_ready = |reason| MembershipError::NotReady { node: to, reason };
        let (members, _) = self.members();
        if members.has_successor_on(to) {
            return Err(not_ready("its replica is being replaced"));
        }
        let voter = self.voter_ids().into_iter().find(|voter| voter.node() == to);
        let voter = voter.ok_or_else(|| not_ready("it is not a voter"))?;
        if self.is_stalled_on(to) {
            return Err(not_ready("it does not apply its log"));
        }
        if !self.has_caught_up(voter) {
            return Err(not_ready("it has not caught up"));
        }
        self.transfer_to(voter).await
    }

    fn is_stalled_on(&self, node: NodeId) -> bool {
        self.stalls.lock().peers.contains(&node)
    }

    async fn transfer_to(&self, voter: ReplicaId) -> Result<(), MembershipError> {
        self.election_clock.note_transfer(self.leadership().borrow().term);
        let triggered = self.raft.trigger().transfer_leader(voter).await;
        triggered.map_err(|error| MembershipError::OutcomeUnknown(error.to_string()))
    }

    /// Whether there is a committed membership, and neither that one nor the latest one includes this replica.
    pub(crate) fn is_removed(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let committed = &metrics.committed_membership_config;
        committed.log_id().is_some()
            && committed.membership().get_node(&self.id).is_none()
            && metrics.membership_config.membership().get_node(&self.id).is_none()
    }

    /// See [`crate::Leadership::followed_term`].
    pub(crate) fn followed_term(&self) -> Term {
        let last = self.raft.data_metrics().borrow_watched().last_log;
        self.leadership().borrow().followed_term(Term::new(last.map_or(0, |id| id.leader_id.term)))
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leadership().borrow().is_local_leader
    }

    pub(crate) fn voter_ids(&self) -> BTreeSet<ReplicaId> {
        self.members().0.voters.into_iter().flatten().collect()
    }

    /// Returns the nodes whose replicas can vote.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.voter_ids().into_iter().map(ReplicaId::node).collect()
    }

    /// Returns the nodes whose replicas follow without a vote.
    pub fn learners(&self) -> BTreeSet<NodeId> {
        self.members().0.learners.into_iter().map(ReplicaId::node).collect()
    }

    /// Whether a replica has nearly all of this leader's log, so that it causes no long stall if it becomes a voter or
    /// the leader. Always true for the leader itself.
    fn has_caught_up(&self, replica: ReplicaId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.id == replica {
            return true;
        }
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&replica).copied().flatten());
        let end = metrics.last_log_index.unwrap_or_default();
        matched.is_some_and(|matched| self.lag_tracker.lock().is_caught_up(matched.index, end))
    }
}

fn quorum_check_error(error: ReadError) -> MembershipError {
    match error {
        ReadError::NotLeader { leader } => MembershipError::NotLeader { leader },
        error => MembershipError::OutcomeUnknown(error.to_string()),
    }
}

fn membership_error(error: WriteError) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MembershipError::NotLeader { leader: forward.leader_id.map(ReplicaId::node) }
        }
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            )
            | ClientWriteError::PreconditionFailed(_),
        ) => MembershipError::InProgress,
        error => MembershipError::OutcomeUnknown(error.to_string()),
    }
}
