//! Verifies replicas on request, here and on other nodes. [`super::removal`] says when.
//!
//! The calls have no timeout, because they read a whole replica. They fail when their connection does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use rivermark_tasks::spawn;
use rivermark_tiering::Fetcher;
use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::time::Instant;
use tonic::Code;

use crate::node::cluster_view::ClusterView;
use crate::node::peers::node_info::upgrade_required_error;
use crate::node::repair::scrub::Scrubber;
use crate::node::rpc::caller::RpcCaller;
use crate::replica::Replica;

/// The leader and each leaving replica ask in turn, and keep asking while another replica is damaged. So a pass is valid for so many
/// times as long as it took, and at least for [`PASS_VALID_MIN`].
const PASS_VALID_FACTOR: u32 = 10;
const PASS_VALID_MIN: Duration = Duration::from_secs(5);

pub(crate) struct Verifier {
    pub(crate) caller: RpcCaller,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) scrubber: Arc<Scrubber>,
    /// Locked during a pass, so that a node reads one replica at a time.
    pub(crate) passes: tokio::sync::Mutex<BTreeMap<ShardId, Pass>>,
}

/// A complete read of a replica that has found no damage.
pub(crate) struct Pass {
    /// The replica, and the placement of its shard. Another placement means another removal, which gets a pass of its own.
    subject: (ReplicaId, Vec<NodeId>),
    valid_until: Instant,
}

impl Verifier {
    /// Has the leader of each shard verify its voters, except the one on this node.
    pub(crate) async fn ask_leaders(self: &Arc<Self>, shards: &[ShardId]) -> Result<(), String> {
        for &shard in shards {
            match self.view.leaders.leader_of(shard) {
                None => return Err(format!("shard {shard} has no leader")),
                Some(leader) if leader == self.caller.node => self.verify_voters(shard, leader).await?,
                Some(leader) => self.call(shard, leader, true).await?,
            }
        }
        Ok(())
    }

    /// Verifies this leader and the other voters, except the one on the node that asks.
    pub(crate) async fn verify_voters(
        self: &Arc<Self>,
        shard: ShardId,
        asking: NodeId,
    ) -> Result<(), String> {
        let leader = self.scrubber.hosted.get(shard).filter(|replica| replica.is_leader());
        let mut voters = leader.ok_or_else(|| format!("the leader of shard {shard} has changed"))?.voters();
        voters.retain(|voter| *voter != asking || *voter == self.caller.node);
        self.verify_on(shard, &voters).await
    }

    pub(crate) async fn verify_on(
        self: &Arc<Self>,
        shard: ShardId,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<(), String> {
        let verify = |node: NodeId| async move {
            if node == self.caller.node {
                self.verify_own(shard).await
            } else {
                self.call(shard, node, false).await
            }
        };
        let all: Vec<_> = nodes.iter().copied().map(verify).collect();
        try_join_all(all).await.map(drop)
    }

    pub(crate) async fn verify_own(self: &Arc<Self>, shard: ShardId) -> Result<(), String> {
        // In a task, because a write-out must not be cancelled with the call.
        let result =
            spawn(Arc::clone(self).read_replica(shard)).await.unwrap_or_else(|error| Err(error.to_string()));
        result.map_err(|reason| format!("on node {}, {reason}", self.caller.node))
    }

    async fn read_replica(self: Arc<Self>, shard: ShardId) -> Result<(), String> {
        let mut passes = self.passes.lock().await;
        let replica = self.intact_replica(shard)?;
        let subject = (replica.id, self.view.placement(shard));
        let began = Instant::now();
        passes.retain(|_, pass| began < pass.valid_until);
        if passes.get(&shard).is_some_and(|pass| pass.subject == subject) {
            return Ok(());
        }
        self.scrubber.scrub_now(&replica).await?;
        Fetcher::new(&replica.history).check_complete().await?;
        self.intact_replica(shard)?;
        let valid_until = Instant::now() + (began.elapsed() * PASS_VALID_FACTOR).max(PASS_VALID_MIN);
        passes.insert(shard, Pass { subject, valid_until });
        Ok(())
    }

    /// The running replica, unless it is known to be damaged.
    fn intact_replica(&self, shard: ShardId) -> Result<Arc<Replica>, String> {
        if let Some(damage) = self.scrubber.hosted.damaged().remove(&shard) {
            return Err(damage.what);
        }
        let replica = self.scrubber.hosted.get(shard).ok_or("the replica is not running")?;
        match replica.history.failure().map(crate::error::ReplicaError::HistoryDamaged) {
            Some(failure) => Err(failure.to_string()),
            None => Ok(replica),
        }
    }

    async fn call(&self, shard: ShardId, node: NodeId, other_voters: bool) -> Result<(), String> {
        let silent = || format!("node {node} does not respond");
        let (channel, target) = self.caller.channel_to(shard, node).ok_or_else(silent)?;
        let response =
            RaftClient::new(channel).verify(wire::VerifyRequest { target: Some(target), other_voters }).await;
        response.map(drop).map_err(|status| match status.code() {
            Code::FailedPrecondition => status.message().to_owned(),
            Code::Unimplemented => upgrade_required_error(node),
            _ => silent(),
        })
    }
}
