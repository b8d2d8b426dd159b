//! Proposes metadata commands: locally if this node leads the metadata shard, otherwise through the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};
use rivermark_cluster::{Command, Machine, Outcome};
use rivermark_commands::Answer;
use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::error::ProposeError;
use crate::node::hosted::HostedReplicas;
use crate::node::leadership::leaders::Leaders;
use crate::node::rpc::caller::RpcCaller;
use crate::replica::Replica;
use crate::replica::propose::is_lease_expired;
use crate::type_config::Payload;

/// How long a metadata command is retried while leadership changes.
const RETRY_MAX: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a leader that may not propose yet waits before it tries again.
const LEASE_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// How long one attempt at another node may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct MetadataProposer {
    pub(crate) caller: RpcCaller,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) hosted: Arc<HostedReplicas>,
    /// How long a leader that may not propose yet keeps trying.
    pub(crate) lease_retry_max: Duration,
    pub(crate) stopping: CancellationToken,
}

impl MetadataProposer {
    /// Proposes a command wherever the leader is. May propose it more than once.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Outcome, ProposeError> {
        let hint = || self.leaders.leader_of(ShardId::METADATA);
        let nodes = || {
            let own = self.hosted.get(ShardId::METADATA).map(|_| self.caller.node);
            own.into_iter().chain(self.caller.peers.nodes()).collect()
        };
        propose_round_robin(RETRY_MAX, hint, nodes, |node| self.propose_at(node, command)).await
    }

    async fn propose_at(&self, node: NodeId, command: &Command) -> Result<Outcome, ProposeError> {
        if self.stopping.is_cancelled() {
            return Err(ProposeError::ShuttingDown);
        }
        if node == self.caller.node {
            return self.propose_here(command).await;
        }
        let unreachable = ProposeError::NotLeader { leader: None };
        let (channel, target) = self.caller.channel_to(ShardId::METADATA, node).ok_or(unreachable)?;
        propose_over(channel, target, command).await
    }

    /// Proposes a command if this node leads the metadata shard.
    pub(crate) async fn propose_here(&self, command: &Command) -> Result<Outcome, ProposeError> {
        match self.hosted.get(ShardId::METADATA) {
            Some(replica) => propose_to(&replica, command, self.lease_retry_max).await,
            None => Err(ProposeError::NotLeader { leader: self.leaders.leader_of(ShardId::METADATA) }),
        }
    }
}

async fn propose_to(
    replica: &Replica,
    command: &Command,
    lease_retry_max: Duration,
) -> Result<Outcome, ProposeError> {
    let outcome_if_done = || replica.with_machine(|machine: &Machine| machine.outcome_if_done(command));
    // Without the barrier, this could be a former leader that has missed a later change.
    if outcome_if_done().is_some()
        && replica.read_barrier().await.is_ok()
        && let Some(outcome) = outcome_if_done()
    {
        return Ok(outcome);
    }
    let payload = Payload(command.encode());
    let deadline = Instant::now() + lease_retry_max;
    loop {
        match replica.raft.client_write(payload.clone()).await {
            Ok(response) => {
                let Some(Answer::Encoded(outcome)) = response.data else {
                    unreachable!("applying a metadata command gives its outcome")
                };
                return Outcome::decode(&outcome).map_err(|_| ProposeError::OutcomeUnknown);
            }
            Err(RaftError::APIError(error)) if is_lease_expired(&error) && Instant::now() < deadline => {
                tokio::time::sleep(LEASE_RETRY_INTERVAL).await;
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                return Err(ProposeError::NotLeader { leader: forward.leader_id.map(ReplicaId::node) });
            }
            Err(RaftError::APIError(_) | RaftError::Fatal(_)) => {
                return Err(ProposeError::OutcomeUnknown);
            }
        }
    }
}

/// Proposes to one node after another until a metadata leader has decided, for at most `retry_max`. Starts with the
/// presumed leader, and then cycles through the others. Returns early if `propose_at` reports that this node is
/// shutting down. Once a node may have accepted the command, the error says so, whatever later nodes respond.
pub(crate) async fn propose_round_robin<F>(
    retry_max: Duration,
    hint: impl Fn() -> Option<NodeId>,
    nodes: impl Fn() -> Vec<NodeId>,
    propose_at: impl Fn(NodeId) -> F,
) -> Result<Outcome, ProposeError>
where
    F: Future<Output = Result<Outcome, ProposeError>>,
{
    let deadline = Instant::now() + retry_max;
    let next_untried = |tried: &BTreeSet<NodeId>| nodes().into_iter().find(|node| !tried.contains(node));
    let mut redirect = None;
    // The nodes that have failed in this round.
    let mut tried = BTreeSet::new();
    let mut unknown_outcome = None;
    loop {
        let likely = redirect.take().or_else(&hint).filter(|node| !tried.contains(node));
        let error = match likely.or_else(|| next_untried(&tried)) {
            Some(node) => match propose_at(node).await {
                Ok(outcome) => return Ok(outcome),
                Err(ProposeError::ShuttingDown) => {
                    return Err(unknown_outcome.unwrap_or(ProposeError::ShuttingDown));
                }
                Err(error) => {
                    unknown_outcome = unknown_outcome
                        .or((error == ProposeError::OutcomeUnknown).then_some(ProposeError::OutcomeUnknown));
                    tried.insert(node);
                    error
                }
            },
            None => ProposeError::NotLeader { leader: None },
        };
        if let ProposeError::NotLeader { leader: Some(leader) } = error
            && !tried.contains(&leader)
        {
            redirect = Some(leader);
            continue;
        }
        if Instant::now() >= deadline {
            return Err(unknown_outcome.unwrap_or(error));
        }
        if next_untried(&tried).is_none() {
            tried.clear();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Proposes once to the node at the other end of a channel.
pub(crate) async fn propose_over(
    channel: Channel,
    target: wire::Target,
    command: &Command,
) -> Result<Outcome, ProposeError> {
    use wire::propose_metadata_response::Result as R;
    let request = wire::ProposeMetadataRequest { target: Some(target), command: command.encode() };
    let mut client = RaftClient::new(channel);
    let call = tokio::time::timeout(ATTEMPT_TIMEOUT, client.propose_metadata(request)).await;
    let response = match call {
        Ok(Ok(response)) => response.into_inner(),
        // The command may still have reached the leader's log. Repeating it is safe.
        Ok(Err(_)) | Err(_) => return Err(ProposeError::OutcomeUnknown),
    };
    match response.result {
        Some(R::Outcome(bytes)) => Outcome::decode(&bytes).map_err(|_| ProposeError::OutcomeUnknown),
        Some(R::NotLeader(refusal)) => {
            let leader = (refusal.leader != 0).then(|| NodeId::new(refusal.leader));
            Err(ProposeError::NotLeader { leader })
        }
        Some(R::Overloaded(_)) => Err(ProposeError::Overloaded),
        Some(R::OutcomeUnknown(_)) | None => Err(ProposeError::OutcomeUnknown),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_later_refusal_does_not_hide_an_attempt_of_unknown_outcome() {
        let not_leader = ProposeError::NotLeader { leader: None };
        for first in [not_leader.clone(), ProposeError::OutcomeUnknown] {
            let next = Cell::new(first.clone());
            let propose_at = |_| std::future::ready(Err(next.replace(not_leader.clone())));
            assert_eq!(
                propose_round_robin(RETRY_MAX, || None, || vec![NodeId::new(1)], propose_at).await,
                Err(first)
            );
        }
    }
}
