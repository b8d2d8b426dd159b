//! Compares the replicas of a shard while they serve.
//!
//! Replicas can only be compared at the same log index. So every replica first starts watching for a checkpoint. Then
//! the leader proposes the checkpoint, a no-op log entry. Each watching replica takes an image of its state machine
//! exactly there, without copying anything. Finally, each returns the digest of its image, which it computes without
//! blocking apply. Replicas that have applied the same log return the same digest.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::errors::{ClientWriteError, RaftError};
use rivermark_cluster::Command;
use rivermark_commands::BatchBuilder;
use rivermark_tiering::Holder;
use rivermark_types::{LogIndex, NodeId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::checkpoint_request::{Propose, Read, Step, Stop, Watch};
use rivermark_wire::raft::checkpoint_response::{Result as Answer, Watching};
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::time::{Instant, sleep};

use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::node::rpc::caller::RpcCaller;
use crate::replica::Replica;
use crate::type_config::Payload;

/// How long a follower may take to reach the checkpoint.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take for one step. A digest reads the whole machine.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(60);
/// For the other steps. A shard whose disks hang never commits its checkpoint.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of comparing the replicas of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    pub shard: ShardId,
    /// The log index at which they were compared, or why no checkpoint could be proposed.
    pub index: Result<LogIndex, String>,
    /// Each replica's digest, or why there is none.
    pub digests: Vec<(NodeId, Result<u64, String>)>,
}

impl Comparison {
    /// Whether any two replicas differ.
    pub fn differs(&self) -> bool {
        let mut known = self.digests.iter().filter_map(|(_, digest)| digest.as_ref().ok());
        let first = known.next();
        known.any(|digest| Some(digest) != first)
    }
}

impl Replica {
    async fn propose_checkpoint(&self) -> Result<u64, String> {
        let _no_scripts = self.proposals.checkpoint_gate.read().await;
        let payload = if self.shard == ShardId::METADATA {
            Command::noop().encode()
        } else {
            BatchBuilder::new(self.stamps.next()).finish()
        };
        match self.raft.client_write(Payload(payload)).await {
            Ok(response) => Ok(response.log_id.index),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err("not the shard's leader".to_owned())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    async fn digest_at(&self, index: u64) -> Result<u64, String> {
        let mut applied_next = self.cell.applied_next();
        let applied = async { applied_next.wait_for(|next| *next > index).await.is_ok() };
        if !tokio::time::timeout(APPLY_TIMEOUT, applied).await.unwrap_or(false) {
            return Err(format!("log entry {index} was not applied within {} s", APPLY_TIMEOUT.as_secs()));
        }
        let _held = self.history.note_clone(Holder::Comparison);
        self.cell.checkpoints.digest(index).await
    }
}

/// Compares a shard's replicas across nodes.
pub(crate) struct Comparer {
    pub(crate) caller: RpcCaller,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) hosted: Arc<HostedReplicas>,
}

impl Comparer {
    pub(crate) async fn compare(&self, shard: ShardId) -> Comparison {
        let nodes = self.view.placement(shard);
        let watching =
            join_all(nodes.iter().map(|node| self.step(*node, shard, Step::Watch(Watch {})))).await;
        let index = tokio::time::timeout(STEP_TIMEOUT, self.propose_checkpoint(shard, &nodes)).await;
        let index = index
            .unwrap_or_else(|_| Err(format!("it committed nothing within {} s", STEP_TIMEOUT.as_secs())));
        let Ok(proposed) = index else {
            let digests = nodes.into_iter().map(|node| (node, Err("not compared".to_owned()))).collect();
            return Comparison { shard, index: index.map(LogIndex::new), digests };
        };
        let reads = nodes.iter().zip(watching).map(|(node, watching)| async move {
            let digest = match watching {
                Ok(_) => self.step(*node, shard, Step::Read(Read { index: proposed })).await,
                Err(reason) => Err(reason),
            };
            let digest = digest.and_then(|answer| match answer {
                Answer::Digest(digest) => Ok(digest),
                _ => Err("unexpected response".to_owned()),
            });
            (*node, digest)
        });
        let digests = join_all(reads).await;
        Comparison { shard, index: Ok(LogIndex::new(proposed)), digests }
    }

    /// Asks the leader to propose a checkpoint. Retries, because a shard is briefly leaderless during a leadership
    /// transfer, which is not a problem to report.
    async fn propose_checkpoint(&self, shard: ShardId, nodes: &[NodeId]) -> Result<u64, String> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            match self.ask_for_checkpoint(shard, nodes).await {
                Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                answer => return answer,
            }
        }
    }

    /// Asks the leader known here first, and then the other nodes until one accepts.
    async fn ask_for_checkpoint(&self, shard: ShardId, nodes: &[NodeId]) -> Result<u64, String> {
        let known = self.view.leaders.leader_of(shard);
        let others = nodes.iter().copied().filter(|node| Some(*node) != known);
        let mut refusals = Vec::new();
        for node in known.into_iter().chain(others) {
            match self.step(node, shard, Step::Propose(Propose {})).await {
                Ok(Answer::Proposed(index)) => return Ok(index),
                Ok(_) => refusals.push(format!("node {node}: unexpected response")),
                Err(reason) => refusals.push(format!("node {node}: {reason}")),
            }
        }
        Err(refusals.join("; "))
    }

    /// Runs one step of a comparison on a node. The error is human-readable.
    pub(crate) async fn step(&self, node: NodeId, shard: ShardId, step: Step) -> Result<Answer, String> {
        let limit = match step {
            Step::Read(_) | Step::Stop(_) => DIGEST_TIMEOUT,
            Step::Watch(_) | Step::Propose(_) => STEP_TIMEOUT,
        };
        let answer = tokio::time::timeout(limit, self.send_step(node, shard, step)).await;
        answer.map_err(|_| format!("no answer within {} s", limit.as_secs()))?
    }

    async fn send_step(&self, node: NodeId, shard: ShardId, step: Step) -> Result<Answer, String> {
        if node == self.caller.node {
            return take_step(&self.hosted, shard, step).await;
        }
        let (channel, target) = self.caller.channel_to(shard, node).ok_or("address unknown")?;
        let request = wire::CheckpointRequest { target: Some(target), step: Some(step) };
        let response = RaftClient::new(channel).checkpoint(request).await;
        match response.map_err(|status| status.message().to_owned())?.into_inner().result {
            Some(Answer::Refused(reason)) => Err(reason),
            Some(answer) => Ok(answer),
            None => Err("empty response".to_owned()),
        }
    }
}

/// Runs one step of a comparison on this node. The error is human-readable.
pub(crate) async fn take_step(hosted: &HostedReplicas, shard: ShardId, step: Step) -> Result<Answer, String> {
    let replica = hosted.get(shard).ok_or("the replica is not running")?;
    match step {
        Step::Watch(Watch {}) => replica.cell.checkpoints.watch(),
        Step::Propose(Propose {}) => return replica.propose_checkpoint().await.map(Answer::Proposed),
        Step::Read(Read { index }) => return replica.digest_at(index).await.map(Answer::Digest),
        Step::Stop(Stop { index }) => {
            let what = format!("its state at log entry {index} differs from that of most replicas");
            hosted.fence(shard, what).await;
        }
    }
    Ok(Answer::Watching(Watching {}))
}
