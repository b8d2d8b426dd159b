//! Joins new replicas to their shards.
//!
//! A replica that starts after its shard was bootstrapped is in no membership. Its node asks the shard's leader to add
//! it. The leader replicates the log to it, and gives it the vote of the node's previous replica
//! ([`crate::replica::membership`]).
//!
//! A node that gets its former disk back will never run the learner that was added for its empty directory. Only the
//! node knows that, because to a leader such a learner looks like a successor that is about to start. So the node
//! requests its removal.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::join_response::Result as Answer;
use rivermark_wire::raft::raft_client::RaftClient;
use tonic::Code;

use crate::node::bootstrap::founder::is_forming;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::rpc::caller::RpcCaller;
use crate::replica::Replica;

/// How long to wait before a leader is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Applies to a shard that is being added, because a migration waits for it.
pub(crate) const FORMING_INTERVAL: Duration = Duration::from_millis(20);
/// A membership change takes two quorum round trips.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of a join request to a shard's leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JoinArgs {
    /// The number of the replica to add.
    pub(crate) successor: u64,
    /// Whether the node has another replica, whose votes and acknowledgements are intact, and will remove it.
    pub(crate) replaces_replica: bool,
    /// The number of a learner on the node that it will never run. It is named, so that a request which arrives late cannot
    /// remove a later successor.
    pub(crate) abandoned: Option<u64>,
}

/// Joins this node's replicas to their shards.
pub(crate) struct Joiner {
    pub(crate) caller: RpcCaller,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
}

impl Joiner {
    /// The replicas that run here, belong here, and are not members of their shards.
    pub(crate) fn unjoined(&self) -> Vec<Arc<Replica>> {
        let topology = self.view.topology();
        let is_placed = |shard| topology.replicas(shard).contains(&self.caller.node);
        self.hosted.retain_unjoined(|shard| {
            is_placed(shard) && self.hosted.get(shard).is_none_or(|replica| self.is_unjoined(&replica))
        });
        let mut replicas = self.hosted.all();
        replicas.retain(|replica| is_placed(replica.shard()) && self.is_unjoined(replica));
        replicas
    }

    /// Whether a replica is not a member of its shard, according to its own log or to the leader. The log alone is not
    /// enough: a removed replica is not sent the log entry that removes it, and its shard may have returned to this
    /// node since. False for a replica that is about to bootstrap its shard.
    fn is_unjoined(&self, replica: &Replica) -> bool {
        let (members, _) = replica.members();
        let shard = replica.shard();
        let is_bootstrapping = match self.view.topology().shard(shard) {
            Some(known) if is_forming(known) => known.founder.is_none_or(|founder| founder == replica.id),
            Some(known) if known.is_bootstrapped => false,
            _ => replica.id.number() == 0 && members.is_empty(),
        };
        !is_bootstrapping
            && (!members.contains(replica.id)
                || self.hosted.is_removed(shard, self.directory.replica_id(shard)))
    }

    /// Asks the shard's leader to add a replica. This may be repeated until the leader has sent the membership to the
    /// replica.
    pub(crate) async fn request_join(self: Arc<Self>, replica: Arc<Replica>) {
        let shard = replica.shard();
        let successor = replica.id.number();
        let joined = self.join(shard, JoinArgs { successor, replaces_replica: false, abandoned: None }).await;
        // The shard's founder may not have started it yet, which is no failure.
        if self.view.topology().shard(shard).is_some_and(is_forming) {
            return tokio::time::sleep(FORMING_INTERVAL).await;
        }
        // An earlier request may have succeeded before this one was refused.
        if let Err(reason) = joined
            && self.is_unjoined(&replica)
            && self.hosted.note_unjoined(shard, &reason)
        {
            tracing::info!(%shard, reason, "the replica is waiting to join its shard");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    /// The healthy replicas whose shard also has a learner on this node, each with that learner.
    pub(crate) fn abandoned(&self) -> Vec<(Arc<Replica>, ReplicaId)> {
        let healthy =
            self.hosted.all().into_iter().filter(|replica| !self.hosted.is_damaged(replica.shard()));
        healthy
            .filter_map(|replica| replica.members().0.learner_beside(replica.id).map(|id| (replica, id)))
            .collect()
    }

    /// Removes an abandoned learner. While it is a member, leadership of the shard cannot be transferred to this node,
    /// and this node does not count when a damaged replica on another node requests its removal.
    pub(crate) async fn remove_abandoned(self: Arc<Self>, replica: Arc<Replica>, learner: ReplicaId) {
        let shard = replica.shard();
        let withdrawn = if replica.is_leader() {
            replica.remove_learner(learner).await.map_err(|error| error.to_string())
        } else {
            let successor = replica.id.number();
            let abandoned = Some(learner.number());
            self.join(shard, JoinArgs { successor, replaces_replica: false, abandoned }).await
        };
        if let Err(reason) = withdrawn {
            tracing::debug!(%shard, %learner, reason, "cannot remove the abandoned learner yet");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    /// Asks the shard's leader to add a replica of this node, and then the other nodes that host the shard, because the
    /// leader may be about to change.
    ///
    /// # Errors
    /// Each node's human-readable reason for refusing.
    pub(crate) async fn join(&self, shard: ShardId, args: JoinArgs) -> Result<(), String> {
        let known = self.view.leaders.leader_of(shard);
        let others = self.view.placement(shard).into_iter().filter(|node| Some(*node) != known);
        let mut refusals = Vec::new();
        for node in known.into_iter().chain(others).filter(|node| *node != self.caller.node) {
            match self.send_join(shard, node, args).await {
                Ok(()) => return Ok(()),
                Err(reason) => refusals.push(format!("node {node}: {reason}")),
            }
        }
        if refusals.is_empty() {
            refusals.push("no other node hosts the shard".to_owned());
        }
        Err(refusals.join("; "))
    }

    /// Like [`Self::join`], but asks only one node.
    pub(crate) async fn send_join(&self, shard: ShardId, node: NodeId, args: JoinArgs) -> Result<(), String> {
        let (channel, target) = self.caller.channel_to(shard, node).ok_or("address unknown")?;
        let JoinArgs { successor, replaces_replica, abandoned } = args;
        let recovery = latest_recovery(&self.view.topology(), shard);
        let request =
            wire::JoinRequest { target: Some(target), successor, replaces_replica, abandoned, recovery };
        let mut client = RaftClient::new(channel);
        let call = tokio::time::timeout(RESPONSE_TIMEOUT, client.join(request)).await;
        let response = call.map_err(|_| "request timed out".to_owned())?;
        let response = response.map_err(|status| match status.code() {
            Code::Unimplemented => "it runs an earlier release: upgrade it".to_owned(),
            _ => status.message().to_owned(),
        })?;
        match response.into_inner().result {
            Some(Answer::Joined(_)) => Ok(()),
            Some(Answer::Refused(reason)) => Err(reason),
            None => Err("empty response".to_owned()),
        }
    }
}

fn latest_recovery(topology: &Topology, shard: ShardId) -> u64 {
    topology.recovery(shard).map_or(0, |recovery| recovery.number)
}

/// Handles another node's join request on the shard's leader. `recovery` is the latest that the node knows.
///
/// # Errors
/// A human-readable reason for refusing.
pub(crate) async fn handle_join(
    hosted: &HostedReplicas,
    shard: ShardId,
    topology: &Topology,
    node: NodeId,
    args: JoinArgs,
    recovery: u64,
) -> Result<(), String> {
    let Some(replica) = hosted.get(shard) else {
        let is_damaged = hosted.is_damaged(shard);
        let reason = if is_damaged { "its replica is damaged too" } else { "it does not host the shard" };
        return Err(reason.to_owned());
    };
    if !topology.replicas(shard).contains(&node) {
        return Err(format!("the shard is not assigned to node {node}"));
    }
    if let Some(loss) = replica.loss() {
        return Err(loss.to_string());
    }
    if let Some(number) = args.abandoned {
        return replica.remove_learner(ReplicaId::new(node, number)).await.map_err(|error| error.to_string());
    }
    let successor = ReplicaId::new(node, args.successor);
    // No replica may be a member both before and after a recovery: it would pass the new term on to the old voters.
    let are_admitted = [replica.id, successor].into_iter().all(|id| topology.admits_replica(shard, id));
    if recovery != latest_recovery(topology, shard) || !are_admitted {
        return Err("the shard was recovered, and one of the two replicas is from before that".to_owned());
    }
    replica.admit(successor, args.replaces_replica).await.map_err(|error| error.to_string())
}
