//! Takes replicas into their shards.
//!
//! A replica that begins after its shard was founded is in no membership. Its node asks the shard's leader to take it in. The
//! leader fills it, and gives it the vote of the replica that the node had before ([`crate::replica::membership`]).
//!
//! A node that gets its former disk back will never run the learner that its empty folder asked for. Only the node knows that,
//! because to a leader such a learner looks like a successor that is about to begin. So the node has it removed.

use std::sync::Arc;
use std::time::Duration;

use rivermark_types::{NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::join_response::Result as Answer;
use rivermark_wire::raft::raft_client::RaftClient;
use tonic::Code;

use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataFolder;
use crate::node::hosted::HostedReplicas;
use crate::node::rpc::caller::Caller;
use crate::replica::Replica;

/// How long to wait before a leader is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long an answer may take. A change of membership takes two rounds of a quorum.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// What a node asks of a shard's leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Joining {
    /// The number of the replica to be taken in.
    pub(crate) successor: u64,
    /// Whether the node has another replica, which knows what it has promised, and will remove it.
    pub(crate) gives_up: bool,
    /// The number of a learner on the node that it will never run. It is named, so that a request which arrives late cannot
    /// remove a later successor.
    pub(crate) abandoned: Option<u64>,
}

/// Has this node's replicas taken into their shards.
pub(crate) struct Joiner {
    pub(crate) caller: Caller,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) folder: Arc<DataFolder>,
    pub(crate) hosted: Arc<HostedReplicas>,
}

impl Joiner {
    /// The replicas that run here, belong here, and are not members of their shards.
    pub(crate) fn outside(&self) -> Vec<Arc<Replica>> {
        let topology = self.view.topology();
        let is_placed = |shard| topology.replicas(shard).contains(&self.caller.node);
        self.hosted.retain_outside(|shard| {
            is_placed(shard) && self.hosted.get(shard).is_none_or(|replica| self.is_outside(&replica))
        });
        let mut replicas = self.hosted.all();
        replicas.retain(|replica| is_placed(replica.shard()) && self.is_outside(replica));
        replicas
    }

    /// Whether a replica is not a member of its shard, according to its own log or to the leader. The log alone does not tell: a
    /// replica that was removed is not sent the log entry that says so, and its shard may have returned to this node since. A
    /// replica that is about to found its shard is not outside.
    fn is_outside(&self, replica: &Replica) -> bool {
        let (members, _) = replica.members();
        let shard = replica.shard();
        let is_founded = self.view.topology().shard(shard).is_some_and(|shard| shard.is_founded);
        let is_founding = !is_founded && replica.id.number() == 0 && members.is_empty();
        !is_founding
            && (!members.contains(replica.id)
                || self.hosted.is_dismissed(shard, self.folder.replica_id(shard)))
    }

    /// Has a replica taken in by its shard's leader. Until the leader has sent the membership to the replica, this may happen
    /// more than once.
    pub(crate) async fn enter(self: Arc<Self>, replica: Arc<Replica>) {
        let (shard, successor) = (replica.shard(), replica.id.number());
        let joined = self.join(shard, Joining { successor, gives_up: false, abandoned: None }).await;
        // An earlier request may have succeeded before this one was refused.
        if let Err(reason) = joined
            && self.is_outside(&replica)
            && self.hosted.note_outside(shard, &reason)
        {
            tracing::info!(%shard, reason, "the replica waits to be taken into its shard");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    /// The sound replicas that have a learner beside them on this node, each with that learner.
    pub(crate) fn abandoned(&self) -> Vec<(Arc<Replica>, ReplicaId)> {
        let sound = self.hosted.all().into_iter().filter(|replica| !self.hosted.is_damaged(replica.shard()));
        sound
            .filter_map(|replica| replica.members().0.learner_beside(replica.id).map(|id| (replica, id)))
            .collect()
    }

    /// Has an abandoned learner removed. While it is a member, this node cannot be handed the shard's leadership, and does not
    /// count when a damaged replica of another node asks for leave.
    pub(crate) async fn withdraw(self: Arc<Self>, replica: Arc<Replica>, learner: ReplicaId) {
        let shard = replica.shard();
        let withdrawn = if replica.is_leader() {
            replica.remove_learner(learner).await.map_err(|error| error.to_string())
        } else {
            let (successor, abandoned) = (replica.id.number(), Some(learner.number()));
            self.join(shard, Joining { successor, gives_up: false, abandoned }).await
        };
        if let Err(reason) = withdrawn {
            tracing::debug!(%shard, %learner, reason, "the abandoned learner stays for now");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    /// Asks the shard's leader to take in a replica of this node, and then the other nodes that hold the shard, because the
    /// leader may be about to change.
    ///
    /// # Errors
    /// Says why nobody did, for people.
    pub(crate) async fn join(&self, shard: ShardId, joining: Joining) -> Result<(), String> {
        let known = self.view.leaders.leader_of(shard);
        let others = self.view.placement(shard).into_iter().filter(|node| Some(*node) != known);
        let mut refusals = Vec::new();
        for node in known.into_iter().chain(others).filter(|node| *node != self.caller.node) {
            match ask(&self.caller, shard, node, joining).await {
                Ok(()) => return Ok(()),
                Err(reason) => refusals.push(format!("node {node}: {reason}")),
            }
        }
        if refusals.is_empty() {
            refusals.push("no other node holds the shard".to_owned());
        }
        Err(refusals.join("; "))
    }
}

/// Like [`Joiner::join`], but asks only one node.
pub(crate) async fn ask(
    caller: &Caller,
    shard: ShardId,
    node: NodeId,
    joining: Joining,
) -> Result<(), String> {
    let (channel, target) = caller.reach(shard, node).ok_or("its address is not known")?;
    let Joining { successor, gives_up, abandoned } = joining;
    let request = wire::JoinRequest { target: Some(target), successor, gives_up, abandoned };
    let mut client = RaftClient::new(channel);
    let call = tokio::time::timeout(ANSWER_MAX, client.join(request)).await;
    let response = call.map_err(|_| "it did not answer in time".to_owned())?;
    let response = response.map_err(|status| match status.code() {
        Code::Unimplemented => "it runs an earlier release: upgrade it".to_owned(),
        _ => status.message().to_owned(),
    })?;
    match response.into_inner().result {
        Some(Answer::Joined(_)) => Ok(()),
        Some(Answer::Refused(reason)) => Err(reason),
        None => Err("it answered nothing".to_owned()),
    }
}

/// Does what another node has asked of a shard's leader. `placed` are the nodes that the shard belongs on.
///
/// # Errors
/// Says why not, for people.
pub(crate) async fn take_in(
    hosted: &HostedReplicas,
    shard: ShardId,
    placed: &[NodeId],
    node: NodeId,
    joining: Joining,
) -> Result<(), String> {
    let Some(replica) = hosted.get(shard) else {
        let is_damaged = hosted.is_damaged(shard);
        let reason = if is_damaged { "its replica is damaged too" } else { "it does not hold the shard" };
        return Err(reason.to_owned());
    };
    if !placed.contains(&node) {
        return Err(format!("the shard has no place on node {node}"));
    }
    if let Some(loss) = replica.loss() {
        return Err(loss.to_string());
    }
    if let Some(number) = joining.abandoned {
        return replica.remove_learner(ReplicaId::new(node, number)).await.map_err(|error| error.to_string());
    }
    let successor = ReplicaId::new(node, joining.successor);
    replica.admit(successor, joining.gives_up).await.map_err(|error| error.to_string())
}
