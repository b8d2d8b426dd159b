//! The other end of a link: takes the requests of a peer in the order in which they were sent, and gives them
//! to this node's host.
//!
//! Everything that belongs to a peer ends with its link. Its blocked readers leave their queues, and answers to
//! its proposals are dropped, because its sessions ask again.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use rivermark_commands::batch::Part;
use rivermark_commands::codec::Reader;
use rivermark_types::limits::{
    LINK_ANSWERS_BYTES_MAX, LINK_MESSAGE_BYTES_TARGET, LINK_PIECE_BYTES_MAX, PEER_MESSAGE_BYTES_MAX,
};
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer as wire;
use rivermark_wire::peer::peer_server::{Peer, PeerServer};
use tokio::sync::{Notify, mpsc};
use tonic::{Request, Response, Status, Streaming};

use super::endpoint::{LeaderEndpoint, Notice, Place, Refusal, WaitEvent};
use super::messages;

/// What the service must know of its node.
pub struct PeerOptions {
    /// Links that are meant for another node are refused.
    pub node: NodeId,
    /// Links from another cluster are refused. `None` until the cluster is known.
    pub cluster_id: Box<dyn Fn() -> Option<u128> + Send + Sync>,
    pub status: Box<dyn Fn(wire::StatusRequest) -> wire::StatusResponse + Send + Sync>,
}

/// Serves the links and the status requests of peers.
pub struct PeerService {
    host: Arc<dyn LeaderEndpoint>,
    options: PeerOptions,
}

impl PeerService {
    pub fn new(host: Arc<dyn LeaderEndpoint>, options: PeerOptions) -> PeerServer<Self> {
        PeerServer::new(Self { host, options })
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }
}

/// Refuses a call that is meant for another node or another cluster.
pub(crate) fn check_hello(hello: &wire::Hello, node: NodeId, cluster_id: Option<u128>) -> Result<(), Status> {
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

    async fn link(
        &self,
        request: Request<Streaming<wire::LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.ok_or_else(|| Status::invalid_argument("no hello"))?;
        let hello = first.hello.as_ref().ok_or_else(|| Status::invalid_argument("no hello"))?;
        check_hello(hello, self.options.node, (self.options.cluster_id)())?;
        let outbox = Arc::new(Outbox::default());
        let (events, notices) = mpsc::unbounded_channel();
        let served = Served {
            host: Arc::clone(&self.host),
            outbox: Arc::clone(&outbox),
            places: HashMap::new(),
            events,
        };
        tokio::spawn(served.run(first, requests, notices));
        Ok(Response::new(Answers { outbox }))
    }

    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusResponse>, Status> {
        Ok(Response::new((self.options.status)(request.into_inner())))
    }
}

/// The link of one peer, seen from this side.
struct Served {
    host: Arc<dyn LeaderEndpoint>,
    outbox: Arc<Outbox>,
    /// The peer's blocked readers by tag. Dropping a place gives it up.
    places: HashMap<u64, Place>,
    events: mpsc::UnboundedSender<Notice>,
}

impl Served {
    async fn run(
        mut self,
        first: wire::LinkRequest,
        mut requests: Streaming<wire::LinkRequest>,
        mut notices: mpsc::UnboundedReceiver<Notice>,
    ) {
        first.requests.into_iter().for_each(|request| self.take(request));
        loop {
            tokio::select! {
                message = requests.message() => match message {
                    Ok(Some(message)) => message.requests.into_iter().for_each(|request| self.take(request)),
                    Ok(None) | Err(_) => break,
                },
                Some((tag, event)) = notices.recv() => self.notice(tag, event),
                () = self.outbox.abandoned.notified() => break,
            }
        }
        self.outbox.close();
    }

    fn take(&mut self, request: wire::Request) {
        use wire::request::Verb;
        let tag = request.tag;
        let shard = ShardId::new(request.shard);
        match request.verb {
            Some(Verb::Propose(propose)) => self.propose(tag, shard, propose),
            Some(Verb::Query(query)) => self.query(tag, shard, &query),
            Some(Verb::Wait(wait)) => match messages::condition_from_wire(wait) {
                Ok(condition) => {
                    let place = self.host.park(shard, condition, tag, self.events.clone());
                    self.places.insert(tag, place);
                }
                Err(messages::Malformed) => self.outbox.refuse(tag, Refusal::Malformed),
            },
            Some(Verb::Rearm(_)) => {
                if let Some(place) = self.places.get(&tag) {
                    place.rearm();
                }
            }
            Some(Verb::Cancel(_)) => drop(self.places.remove(&tag)),
            Some(Verb::FindLeader(_)) => {
                let leader = self.host.find_leader(shard);
                let outbox = Arc::clone(&self.outbox);
                tokio::spawn(async move {
                    let leader = messages::leader_to_wire(leader.await);
                    outbox.push(tag, wire::answer::Answer::Leader(wire::Leader { leader }));
                });
            }
            None => self.outbox.refuse(tag, Refusal::Malformed),
        }
    }

    /// The proposer gets the part within this call, which keeps the order of the requests.
    fn propose(&self, tag: u64, shard: ShardId, propose: wire::Propose) {
        // The machine relies on parts that can be decoded.
        let mut reader = Reader::new(&propose.part);
        let part = Part::decode(&mut reader);
        let is_sound = part.is_ok_and(|part| part.count == propose.count && part.check().is_ok());
        if !is_sound || reader.finish().is_err() {
            return self.outbox.refuse(tag, Refusal::Malformed);
        }
        let answer = self.host.propose(shard, propose.part, propose.count);
        let outbox = Arc::clone(&self.outbox);
        tokio::spawn(async move {
            match answer.await {
                Ok(outcome) => outbox.push_payload(tag, messages::encode_part_outcome(&outcome)),
                Err(refusal) => outbox.refuse(tag, refusal),
            }
        });
    }

    fn query(&self, tag: u64, shard: ShardId, query: &wire::QueryAll) {
        let Ok(queries) = messages::decode_queries(&query.queries) else {
            return self.outbox.refuse(tag, Refusal::Malformed);
        };
        let answer = self.host.query(shard, queries.into(), Arc::default());
        let outbox = Arc::clone(&self.outbox);
        tokio::spawn(async move {
            match answer.await {
                // A peer that does not read its answers must not fill this node's memory. Proposals are
                // answered all the same: sessions bound them, and only this answer has their outcomes.
                Ok(_) if outbox.is_full() => {
                    outbox.refuse(tag, Refusal::Overloaded);
                }
                Ok(outcomes) => outbox.push_payload(tag, messages::encode_outcomes(&outcomes)),
                Err(refusal) => outbox.refuse(tag, refusal),
            }
        });
    }

    fn notice(&mut self, tag: u64, event: WaitEvent) {
        let answer = match event {
            WaitEvent::Woken if !self.places.contains_key(&tag) => return,
            WaitEvent::Woken => wire::answer::Answer::Woken(wire::Woken {}),
            WaitEvent::Moved { leader } => {
                self.places.remove(&tag);
                let leader = messages::leader_to_wire(leader);
                wire::answer::Answer::Moved(wire::Moved { leader })
            }
            WaitEvent::Unreachable => {
                self.places.remove(&tag);
                wire::answer::Answer::Moved(wire::Moved { leader: 0 })
            }
            WaitEvent::NotUnderstood => {
                self.places.remove(&tag);
                return self.outbox.refuse(tag, Refusal::Malformed);
            }
        };
        self.outbox.push(tag, answer);
    }
}

/// The answers that wait for the link.
#[derive(Default)]
struct Outbox {
    state: Mutex<OutboxState>,
    /// Notified when the peer has gone.
    abandoned: Notify,
}

#[derive(Default)]
struct OutboxState {
    answers: VecDeque<wire::Answer>,
    /// The size of the pieces among them.
    bytes: usize,
    taker: Option<Waker>,
    closed: bool,
}

impl Outbox {
    fn push(&self, tag: u64, answer: wire::answer::Answer) {
        self.push_all(std::iter::once(wire::Answer { tag, answer: Some(answer) }));
    }

    fn refuse(&self, tag: u64, refusal: Refusal) {
        let refusal = messages::refusal_to_wire(refusal);
        self.push(tag, wire::answer::Answer::Refusal(refusal));
    }

    fn push_payload(&self, tag: u64, mut payload: Bytes) {
        let mut pieces = Vec::with_capacity(1);
        loop {
            let bytes = payload.split_to(payload.len().min(LINK_PIECE_BYTES_MAX));
            let last = payload.is_empty();
            let piece = wire::answer::Answer::Piece(wire::Piece { bytes, last });
            pieces.push(wire::Answer { tag, answer: Some(piece) });
            if last {
                break;
            }
        }
        self.push_all(pieces.into_iter());
    }

    fn is_full(&self) -> bool {
        self.state.lock().bytes >= LINK_ANSWERS_BYTES_MAX
    }

    fn push_all(&self, answers: impl Iterator<Item = wire::Answer>) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        for answer in answers {
            state.bytes += piece_bytes(&answer);
            state.answers.push_back(answer);
        }
        if let Some(taker) = state.taker.take() {
            taker.wake();
        }
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        if let Some(taker) = state.taker.take() {
            taker.wake();
        }
    }
}

/// The answers of a link. A message is made when the link can carry one.
pub struct Answers {
    outbox: Arc<Outbox>,
}

impl Stream for Answers {
    type Item = Result<wire::LinkResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.outbox.state.lock();
        let mut answers = Vec::new();
        let mut bytes = 0;
        while bytes < LINK_MESSAGE_BYTES_TARGET
            && let Some(answer) = state.answers.pop_front()
        {
            let of_piece = piece_bytes(&answer);
            state.bytes -= of_piece;
            bytes += of_piece + ANSWER_BYTES_ABOUT;
            answers.push(answer);
        }
        if !answers.is_empty() {
            return Poll::Ready(Some(Ok(wire::LinkResponse { answers })));
        }
        if state.closed {
            return Poll::Ready(None);
        }
        state.taker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.outbox.abandoned.notify_one();
    }
}

fn piece_bytes(answer: &wire::Answer) -> usize {
    match &answer.answer {
        Some(wire::answer::Answer::Piece(piece)) => piece.bytes.len(),
        _ => 0,
    }
}

const ANSWER_BYTES_ABOUT: usize = 32;
