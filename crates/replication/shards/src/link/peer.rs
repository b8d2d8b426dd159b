//! The server end of a link: receives a peer's requests in the order in which they were sent, and passes them to this
//! node's host.
//!
//! All state of a peer ends with its link. Its blocked readers leave their queues, and answers to its proposals are
//! dropped, because its sessions retry.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use rivermark_commands::batch::Part;
use rivermark_commands::codec::Reader;
use rivermark_mux as mux;
use rivermark_raft::offload;
use rivermark_types::limits::{BATCH_BYTES_TARGET, PEER_MESSAGE_BYTES_MAX};
use rivermark_types::versions::PREVIOUS_RELEASE;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer as wire;
use rivermark_wire::peer::peer_server::{Peer, PeerServer};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::answer_queue::{AnswerQueue, Answers};
use super::messages;
use crate::endpoint::{LeaderEndpoint, Refusal, TaggedWaitEvent, WaitEvent, WaitGuard};

/// Information about the local node that the service needs.
pub struct PeerOptions {
    /// Links that are meant for another node are refused.
    pub node: NodeId,
    /// Links from another cluster are refused. `None` until the cluster is known.
    pub cluster_id: Box<dyn Fn() -> Option<u128> + Send + Sync>,
    pub status: Box<dyn Fn(wire::StatusRequest) -> wire::NodeStatus + Send + Sync>,
}

/// Serves the links and the status requests of peers.
pub struct PeerService {
    host: Arc<dyn LeaderEndpoint>,
    options: PeerOptions,
}

impl PeerService {
    pub fn new(host: Arc<dyn LeaderEndpoint>, options: PeerOptions) -> Arc<Self> {
        Arc::new(Self { host, options })
    }

    pub fn grpc(self: &Arc<Self>) -> PeerServer<Self> {
        PeerServer::from_arc(Arc::clone(self))
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }

    /// Adds the link to the methods of multiplexed connections.
    pub fn add_to(self: &Arc<Self>, routes: mux::Routes) -> mux::Routes {
        let service = Arc::clone(self);
        routes.with(mux::Method::Link, move |requests| {
            let service = Arc::clone(&service);
            async move { service.accept(requests).await }
        })
    }

    async fn accept(&self, mut requests: impl LinkRequests) -> Result<Answers, Status> {
        let first = requests.try_next().await?.ok_or_else(|| Status::invalid_argument("no hello"))?;
        let hello = first.hello.as_ref().ok_or_else(|| Status::invalid_argument("no hello"))?;
        check_hello(hello, self.options.node, (self.options.cluster_id)())?;
        let queue = Arc::new(AnswerQueue::default());
        let (events, wait_events) = mpsc::unbounded_channel();
        let handler = LinkHandler {
            host: Arc::clone(&self.host),
            queue: Arc::clone(&queue),
            guards: HashMap::new(),
            events,
        };
        tokio::spawn(handler.run(first, requests, wait_events));
        Ok(Answers(queue))
    }
}

trait LinkRequests: Stream<Item = Result<wire::LinkRequest, Status>> + Send + Unpin + 'static {}

impl<S: Stream<Item = Result<wire::LinkRequest, Status>> + Send + Unpin + 'static> LinkRequests for S {}

/// Refuses a call that is meant for another node or another cluster.
pub fn check_hello(hello: &wire::Hello, node: NodeId, cluster_id: Option<u128>) -> Result<(), Status> {
    if hello.to_node != node.get() {
        let message = format!("this is node {}, not node {}", node, hello.to_node);
        return Err(Status::failed_precondition(message));
    }
    let own = cluster_id.map(u128::to_be_bytes);
    match own {
        Some(own) if !hello.cluster_id.is_empty() && hello.cluster_id != own[..] => {
            Err(Status::failed_precondition("this node belongs to another cluster"))
        }
        _ => Ok(()),
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type LinkStream = Answers;

    /// Every release in the upgrade window opens its links on a multiplexed connection. The first release knows no cluster
    /// versions, so without this refusal its nodes and routers would go on serving clients.
    async fn link(
        &self,
        _: Request<Streaming<wire::LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        Err(Status::failed_precondition(format!(
            "the cluster needs release {PREVIOUS_RELEASE} or later: upgrade this node"
        )))
    }

    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::NodeStatus>, Status> {
        // A router registers itself with its request, which a guest must not be able to do.
        let is_guest = rivermark_raft::Caller::of(&request).guest.is_some();
        let mut request = request.into_inner();
        if is_guest {
            request = wire::StatusRequest { wants_workloads: request.wants_workloads, ..Default::default() };
        }
        Ok(Response::new((self.options.status)(request)))
    }
}

/// Serves the link of one peer.
struct LinkHandler {
    host: Arc<dyn LeaderEndpoint>,
    queue: Arc<AnswerQueue>,
    /// The peer's blocked readers by tag. Dropping a guard cancels the wait.
    guards: HashMap<u64, WaitGuard>,
    events: mpsc::UnboundedSender<TaggedWaitEvent>,
}

impl LinkHandler {
    async fn run(
        mut self,
        first: wire::LinkRequest,
        mut requests: impl LinkRequests,
        mut wait_events: mpsc::UnboundedReceiver<TaggedWaitEvent>,
    ) {
        self.handle_all(first).await;
        loop {
            tokio::select! {
                message = requests.try_next() => match message {
                    Ok(Some(message)) => self.handle_all(message).await,
                    Ok(None) | Err(_) => break,
                },
                Some((tag, event)) = wait_events.recv() => self.forward_wait_event(tag, event),
                () = self.queue.abandoned.notified() => break,
            }
        }
        self.queue.close();
    }

    async fn handle_all(&mut self, message: wire::LinkRequest) {
        for request in message.requests {
            self.handle(request).await;
        }
    }

    async fn handle(&mut self, request: wire::Request) {
        use wire::request::Verb;
        let tag = request.tag;
        let shard = ShardId::new(request.shard);
        match request.verb {
            Some(Verb::Propose(propose)) => self.propose(tag, shard, propose).await,
            Some(Verb::Query(query)) => self.query(tag, shard, &query),
            Some(Verb::Wait(wait)) => match messages::condition_from_wire(wait) {
                Ok(condition) => {
                    let guard = self.host.park(shard, condition, tag, self.events.clone());
                    self.guards.insert(tag, guard);
                }
                Err(messages::Malformed) => self.queue.refuse(tag, Refusal::Malformed),
            },
            Some(Verb::Rearm(_)) => {
                if let Some(guard) = self.guards.get(&tag) {
                    guard.rearm();
                }
            }
            Some(Verb::Cancel(_)) => drop(self.guards.remove(&tag)),
            Some(Verb::FindLeader(_)) => {
                let leader = self.host.find_leader(shard);
                let queue = Arc::clone(&self.queue);
                tokio::spawn(async move {
                    let leader = messages::leader_to_wire(leader.await);
                    queue.push(tag, wire::answer::Answer::Leader(wire::Leader { leader }));
                });
            }
            Some(Verb::GetVote(_)) => match self.host.vote(shard).await {
                Some(vote) => self.queue.push(tag, wire::answer::Answer::Vote(messages::vote_to_wire(vote))),
                None => self.queue.refuse(tag, Refusal::NotLeader { leader: None }),
            },
            None => self.queue.refuse(tag, Refusal::Malformed),
        }
    }

    /// The proposer gets the part within this call, which keeps the order of the requests.
    async fn propose(&self, tag: u64, shard: ShardId, propose: wire::Propose) {
        // Only a single command, such as a long transaction, makes a part this large.
        let is_heavy = propose.part.len() > 2 * BATCH_BYTES_TARGET;
        let Some(propose) = offload_if(is_heavy, move || Some(propose).filter(is_valid)).await else {
            return self.queue.refuse(tag, Refusal::Malformed);
        };
        let answer = self.host.propose(shard, propose.part, propose.count);
        let queue = Arc::clone(&self.queue);
        tokio::spawn(async move {
            match answer.await {
                Ok(outcome) => {
                    queue.push_payload(
                        tag,
                        offload_if(is_heavy, move || messages::encode_part_outcome(&outcome)).await,
                    );
                }
                Err(refusal) => queue.refuse(tag, refusal),
            }
        });
    }

    fn query(&self, tag: u64, shard: ShardId, query: &wire::QueryAll) {
        let Ok(queries) = messages::decode_queries(&query.queries) else {
            return self.queue.refuse(tag, Refusal::Malformed);
        };
        let answer =
            self.host.query(shard, queries.into(), query.vote.map(messages::vote_from_wire), Arc::default());
        let queue = Arc::clone(&self.queue);
        tokio::spawn(async move {
            match answer.await {
                Ok(outcomes) => queue.push_outcomes(tag, outcomes).await,
                Err(refusal) => queue.refuse(tag, refusal),
            }
        });
    }

    fn forward_wait_event(&mut self, tag: u64, event: WaitEvent) {
        let answer = match event {
            WaitEvent::Woken(_) | WaitEvent::GroupRemoved(_) if !self.guards.contains_key(&tag) => return,
            WaitEvent::Woken(wakeup) => wire::answer::Answer::Woken(messages::wakeup_to_wire(wakeup)),
            WaitEvent::GroupRemoved(index) => wire::answer::Answer::Woken(wire::Woken {
                removed_group: Some(index),
                ..wire::Woken::default()
            }),
            WaitEvent::Moved { leader } => {
                self.guards.remove(&tag);
                let leader = messages::leader_to_wire(leader);
                wire::answer::Answer::Moved(wire::Moved { leader })
            }
            WaitEvent::Unreachable => {
                self.guards.remove(&tag);
                wire::answer::Answer::Moved(wire::Moved { leader: 0 })
            }
            WaitEvent::NotUnderstood => {
                self.guards.remove(&tag);
                return self.queue.refuse(tag, Refusal::Malformed);
            }
        };
        self.queue.push(tag, answer);
    }
}

/// The machine relies on parts that can be decoded.
fn is_valid(propose: &wire::Propose) -> bool {
    let mut reader = Reader::new(&propose.part);
    Part::decode(&mut reader).is_ok_and(|part| part.count == propose.count && part.check().is_ok())
        && reader.finish().is_ok()
}

/// Heavy work is done on another thread.
async fn offload_if<T: Send + 'static>(is_heavy: bool, work: impl FnOnce() -> T + Send + 'static) -> T {
    if !is_heavy {
        return work();
    }
    match offload(work).await {
        Ok(done) => done,
        // The runtime is shutting down, and will drop this task.
        Err(_) => std::future::pending().await,
    }
}
