//! The requests of a link: those that are queued for the connection, and those that await their answers. There are no
//! sockets here. `link` connects, and [`Requests`] is the stream that a connection sends.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use rivermark_raft::{FollowerVote, offload_detached};
use rivermark_types::limits::LINK_MESSAGE_BYTES_TARGET;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer as wire;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::messages;
use crate::endpoint::{ProposeAnswer, QueryAnswer, Refusal, TaggedWaitEvent, WaitEvent};

/// The requests to one peer and their answers, over successive connections.
#[derive(Default)]
pub(super) struct Exchange {
    state: Mutex<State>,
    /// Wakes the link's task when it must connect or end.
    wanted: Notify,
}

#[derive(Default)]
struct State {
    last_tag: u64,
    /// Requests that no connection has taken yet.
    outgoing: VecDeque<wire::Request>,
    pending: HashMap<u64, Pending>,
    /// The tag of the last request for each shard's vote.
    vote_requests: HashMap<ShardId, u64>,
    /// Incremented for every connection. The stream of an earlier connection takes no more requests.
    connection: u64,
    /// Set while the stream of the current connection waits for requests.
    waker: Option<Waker>,
    /// No connection is tried before this instant.
    down_until: Option<Instant>,
    is_connected: bool,
    closed: bool,
}

struct Pending {
    target: ReplyTarget,
    taken: bool,
}

/// Where the answer to a request goes.
pub(super) enum ReplyTarget {
    Propose { reply: oneshot::Sender<ProposeAnswer>, pieces: Vec<Bytes> },
    Query { reply: oneshot::Sender<QueryAnswer>, pieces: Vec<Bytes>, arrived: Arc<AtomicU64> },
    Wait { tag: u64, events: mpsc::UnboundedSender<TaggedWaitEvent> },
    Leader { reply: oneshot::Sender<Option<NodeId>> },
    Vote { replies: Vec<oneshot::Sender<FollowerVote>> },
}

impl Exchange {
    /// Queues a request, or refuses it if the peer could not be reached a moment ago. Returns its tag.
    pub(super) fn send(&self, shard: ShardId, verb: wire::request::Verb, target: ReplyTarget) -> u64 {
        let mut state = self.state.lock();
        state.last_tag += 1;
        let tag = state.last_tag;
        if state.closed || state.down_until.is_some_and(|until| Instant::now() < until) {
            drop(state);
            target.fail(Refusal::Unreachable);
            return tag;
        }
        state.pending.insert(tag, Pending { target, taken: false });
        self.enqueue(&mut state, shard, tag, verb);
        tag
    }

    /// Callers share a request until it is sent. After that, the peer might take its vote before their reads began.
    pub(super) fn request_vote(&self, shard: ShardId, reply: oneshot::Sender<FollowerVote>) {
        let mut state = self.state.lock();
        let last = state.vote_requests.get(&shard).copied().and_then(|tag| state.pending.get_mut(&tag));
        if let Some(Pending { target: ReplyTarget::Vote { replies }, taken: false }) = last {
            return replies.push(reply);
        }
        drop(state);
        let verb = wire::request::Verb::GetVote(wire::GetVote {});
        let replies = vec![reply];
        let tag = self.send(shard, verb, ReplyTarget::Vote { replies });
        self.state.lock().vote_requests.insert(shard, tag);
    }

    fn enqueue(&self, state: &mut State, shard: ShardId, tag: u64, verb: wire::request::Verb) {
        state.outgoing.push_back(wire::Request { tag, shard: shard.get(), verb: Some(verb) });
        match state.waker.take() {
            Some(waker) => waker.wake(),
            None => self.wanted.notify_one(),
        }
    }

    /// Sends a message about the wait with this tag, unless that wait has ended.
    pub(super) fn tell(&self, shard: ShardId, tag: u64, verb: wire::request::Verb) {
        let mut state = self.state.lock();
        if state.pending.contains_key(&tag) {
            self.enqueue(&mut state, shard, tag, verb);
        }
    }

    pub(super) fn cancel(&self, shard: ShardId, tag: u64) {
        let mut state = self.state.lock();
        match state.pending.remove(&tag) {
            Some(pending) if pending.taken => {
                self.enqueue(&mut state, shard, tag, wire::request::Verb::Cancel(wire::Cancel {}));
            }
            Some(_) => state.outgoing.retain(|request| request.tag != tag),
            None => {}
        }
    }

    /// Allows no more connections.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.wanted.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Returns when the link must connect or end.
    pub(super) async fn wanted(&self) {
        while !self.is_wanted() {
            self.wanted.notified().await;
        }
    }

    /// Returns when the link has been dropped.
    pub(super) async fn closed(&self) {
        while !self.is_closed() {
            self.wanted.notified().await;
        }
    }

    fn is_wanted(&self) -> bool {
        let state = self.state.lock();
        state.closed || !state.outgoing.is_empty()
    }

    pub(super) fn note_connected(&self) {
        self.state.lock().is_connected = true;
    }

    pub(super) fn is_connected(&self) -> bool {
        self.state.lock().is_connected
    }

    /// Ends a connection. All requests that it has taken, or that wait for it, fail.
    pub(super) fn disconnect(&self, down_for: Duration) {
        let pending = {
            let mut state = self.state.lock();
            state.connection += 1;
            state.is_connected = false;
            state.outgoing.clear();
            state.down_until = Some(Instant::now() + down_for);
            if let Some(waker) = state.waker.take() {
                waker.wake();
            }
            std::mem::take(&mut state.pending)
        };
        // Requests fail in the order in which they were made.
        let mut pending: Vec<(u64, Pending)> = pending.into_iter().collect();
        pending.sort_unstable_by_key(|(tag, _)| *tag);
        for (_, Pending { target, taken }) in pending {
            target.fail(if taken { Refusal::LinkBroken } else { Refusal::Unreachable });
        }
    }

    pub(super) fn answered(&self, answer: wire::Answer) {
        use wire::answer::Answer;
        let mut state = self.state.lock();
        // The caller has given up.
        let Some(pending) = state.pending.get_mut(&answer.tag) else { return };
        let final_answer = match answer.answer {
            Some(Answer::Piece(piece)) => {
                if let ReplyTarget::Query { arrived, .. } = &pending.target {
                    arrived.fetch_add(1, Ordering::Relaxed);
                }
                let pieces = match &mut pending.target {
                    ReplyTarget::Propose { pieces, .. } | ReplyTarget::Query { pieces, .. } => pieces,
                    ReplyTarget::Wait { .. } | ReplyTarget::Leader { .. } | ReplyTarget::Vote { .. } => {
                        return;
                    }
                };
                if !piece.last {
                    return pieces.push(piece.bytes);
                }
                if !pieces.is_empty() {
                    pieces.push(piece.bytes);
                    let pieces = std::mem::take(pieces);
                    let pending = state.pending.remove(&answer.tag);
                    // Concatenating and decoding a long answer here would delay those behind it.
                    offload_detached(move || {
                        if let Some(pending) = pending {
                            pending.target.complete(FinalAnswer::Payload(join(pieces)));
                        }
                    });
                    return;
                }
                FinalAnswer::Payload(piece.bytes)
            }
            Some(Answer::Refusal(refusal)) => FinalAnswer::Refused(messages::refusal_from_wire(&refusal)),
            Some(Answer::Woken(woken)) => {
                if let ReplyTarget::Wait { tag, events } = &pending.target {
                    let _ = events.send((*tag, messages::event_from_wire(&woken)));
                }
                return;
            }
            Some(Answer::Moved(moved)) => {
                FinalAnswer::Refused(Refusal::NotLeader { leader: messages::leader_from_wire(moved.leader) })
            }
            Some(Answer::Leader(leader)) => FinalAnswer::Leader(messages::leader_from_wire(leader.leader)),
            Some(Answer::Vote(vote)) => FinalAnswer::Vote(messages::vote_from_wire(vote)),
            None => return,
        };
        let pending = state.pending.remove(&answer.tag);
        drop(state);
        if let Some(pending) = pending {
            pending.target.complete(final_answer);
        }
    }
}

fn join(pieces: Vec<Bytes>) -> Bytes {
    let mut whole = Vec::with_capacity(pieces.iter().map(Bytes::len).sum());
    for piece in pieces {
        whole.extend_from_slice(&piece);
    }
    whole.into()
}

enum FinalAnswer {
    Payload(Bytes),
    Refused(Refusal),
    Leader(Option<NodeId>),
    Vote(FollowerVote),
}

impl ReplyTarget {
    /// Whether the answer is no longer awaited.
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Propose { reply, .. } => reply.is_closed(),
            Self::Query { reply, .. } => reply.is_closed(),
            Self::Leader { reply } => reply.is_closed(),
            Self::Vote { replies } => replies.iter().all(oneshot::Sender::is_closed),
            Self::Wait { events, .. } => events.is_closed(),
        }
    }

    fn complete(self, final_answer: FinalAnswer) {
        match (self, final_answer) {
            (Self::Propose { reply, .. }, FinalAnswer::Payload(payload)) => {
                let outcome = messages::decode_part_outcome(&payload);
                let _ = reply.send(outcome.map_err(|_| Refusal::OutcomeUnknown));
            }
            (Self::Query { reply, .. }, FinalAnswer::Payload(payload)) => {
                let outcomes = messages::decode_outcomes(&payload);
                let _ = reply.send(outcomes.map_err(|_| Refusal::OutcomeUnknown));
            }
            (Self::Leader { reply }, FinalAnswer::Leader(leader)) => {
                let _ = reply.send(leader);
            }
            (Self::Vote { replies }, FinalAnswer::Vote(vote)) => {
                for reply in replies {
                    let _ = reply.send(vote);
                }
            }
            (target, FinalAnswer::Refused(refusal)) => target.fail(refusal),
            // The answer does not fit the request, so the peer cannot be understood.
            (target, _) => target.fail(Refusal::OutcomeUnknown),
        }
    }

    fn fail(self, refusal: Refusal) {
        match self {
            Self::Propose { reply, .. } => {
                let _ = reply.send(Err(refusal));
            }
            Self::Query { reply, .. } => {
                let _ = reply.send(Err(refusal));
            }
            Self::Leader { reply } => {
                let _ = reply.send(None);
            }
            Self::Vote { .. } => {}
            Self::Wait { tag, events } => {
                let event = match refusal {
                    Refusal::NotLeader { leader } => WaitEvent::Moved { leader },
                    Refusal::Malformed => WaitEvent::NotUnderstood,
                    _ => WaitEvent::Unreachable,
                };
                let _ = events.send((tag, event));
            }
        }
    }
}

/// The request stream of one connection. A message is assembled when the connection is ready to send one.
pub(super) struct Requests {
    exchange: Arc<Exchange>,
    connection: u64,
    hello: Option<wire::Hello>,
}

impl Requests {
    /// `hello` is sent first.
    pub(super) fn new(exchange: Arc<Exchange>, hello: wire::Hello) -> Self {
        let connection = exchange.state.lock().connection;
        Self { exchange, connection, hello: Some(hello) }
    }
}

impl Stream for Requests {
    type Item = wire::LinkRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let mut state = this.exchange.state.lock();
        if state.connection != this.connection || state.closed {
            return Poll::Ready(None);
        }
        let hello = this.hello.take();
        let mut requests = Vec::new();
        let mut bytes = 0;
        while bytes < LINK_MESSAGE_BYTES_TARGET
            && let Some(request) = state.outgoing.pop_front()
        {
            match state.pending.get_mut(&request.tag) {
                Some(pending) if !pending.taken && pending.target.is_abandoned() => {
                    state.pending.remove(&request.tag);
                    continue;
                }
                Some(pending) => pending.taken = true,
                None => {}
            }
            bytes += payload_bytes(&request);
            requests.push(request);
        }
        if requests.is_empty() && hello.is_none() {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Some(wire::LinkRequest { hello, requests }))
    }
}

fn payload_bytes(request: &wire::Request) -> usize {
    use wire::request::Verb;
    match &request.verb {
        Some(Verb::Propose(propose)) => propose.part.len(),
        Some(Verb::Query(query)) => query.queries.len(),
        _ => REQUEST_BYTES_ESTIMATE,
    }
}

const REQUEST_BYTES_ESTIMATE: usize = 64;
