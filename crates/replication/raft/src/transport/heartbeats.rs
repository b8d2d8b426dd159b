//! Sends the heartbeats of all shards that this node leads over one stream to each peer.
//!
//! All leaders on a node send their heartbeats at the same time ([`rivermark_tasks`]), and reads of several shards often
//! need one together. Before a message is sent, all ready tasks run once, and their heartbeats join it. The peer
//! responds for each shard as soon as it can, so a stalled shard does not delay the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_tasks::spawn;
use rivermark_types::NodeId;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::heartbeat_answer::Result as HeartbeatResult;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

use crate::clocks::Clocks;
use crate::transport::Peers;

struct QueuedHeartbeat {
    request: wire::AppendRequest,
    reply: Reply,
}

type Reply = oneshot::Sender<Result<wire::AppendResponse, Status>>;

/// The streams to all peers. Each is opened when it is first needed, and again after it broke.
pub(crate) struct Heartbeats {
    peers: Arc<Peers>,
    clocks: Arc<Clocks>,
    streams: Mutex<BTreeMap<NodeId, mpsc::UnboundedSender<QueuedHeartbeat>>>,
}

impl Heartbeats {
    pub(crate) fn new(peers: Arc<Peers>, clocks: Arc<Clocks>) -> Self {
        Self { peers, clocks, streams: Mutex::default() }
    }

    /// Sends a heartbeat and awaits the response.
    ///
    /// # Errors
    /// The peer was not reached, did not answer in time, or does not host the shard.
    pub(crate) async fn send(
        &self,
        peer: NodeId,
        request: wire::AppendRequest,
        timeout: Duration,
    ) -> Result<wire::AppendResponse, Status> {
        let (reply, answer) = oneshot::channel();
        let stream = self.streams.lock().entry(peer).or_insert_with(|| self.open(peer)).clone();
        let ended = || Status::cancelled("the node is shutting down");
        stream.send(QueuedHeartbeat { request, reply }).map_err(|_| ended())?;
        match tokio::time::timeout(timeout, answer).await {
            Ok(answered) => answered.unwrap_or_else(|_| Err(ended())),
            Err(_) => Err(Status::deadline_exceeded("heartbeat timed out")),
        }
    }

    /// Reads a peer's clock with a heartbeat for no shard. Every release refuses that at once, in a response that has its time.
    pub(crate) async fn probe_clock(self: Arc<Self>, peer: NodeId) {
        const TIMEOUT: Duration = Duration::from_secs(5);
        let _ = self.send(peer, wire::AppendRequest::default(), TIMEOUT).await;
    }

    /// Starts the task that sends to a peer. It ends when `self` is dropped, because `self` holds the sender.
    fn open(&self, peer: NodeId) -> mpsc::UnboundedSender<QueuedHeartbeat> {
        let (sender, waiting) = mpsc::unbounded_channel();
        let peers = Arc::clone(&self.peers);
        let clocks = Arc::clone(&self.clocks);
        spawn(PeerStream { peers, clocks, peer, waiting, in_flight: InFlight::default() }.run());
        sender
    }
}

/// The stream to one peer.
struct PeerStream {
    peers: Arc<Peers>,
    clocks: Arc<Clocks>,
    peer: NodeId,
    waiting: mpsc::UnboundedReceiver<QueuedHeartbeat>,
    in_flight: InFlight,
}

impl PeerStream {
    async fn run(mut self) {
        while let Some(first) = self.waiting.recv().await {
            let first = self.message(first).await;
            let (messages, outgoing) = mpsc::unbounded_channel();
            // This cannot fail, because the receiver still exists.
            let _ = messages.send(first);
            let failure = match self.connect(outgoing).await {
                Ok(responses) => self.exchange(&messages, responses).await,
                Err(status) => status,
            };
            self.in_flight.fail(&failure);
        }
    }

    async fn connect(
        &self,
        outgoing: mpsc::UnboundedReceiver<wire::HeartbeatRequest>,
    ) -> Result<Streaming<wire::HeartbeatResponse>, Status> {
        let no_address = || Status::unavailable(format!("node {} has no address", self.peer));
        let channel = self.peers.control(self.peer).ok_or_else(no_address)?;
        let mut client = RaftClient::new(channel).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        Ok(client.heartbeat(UnboundedReceiverStream::new(outgoing)).await?.into_inner())
    }

    /// Sends heartbeats and receives answers until the stream breaks. Returns why it did.
    async fn exchange(
        &mut self,
        messages: &mpsc::UnboundedSender<wire::HeartbeatRequest>,
        mut responses: Streaming<wire::HeartbeatResponse>,
    ) -> Status {
        loop {
            tokio::select! {
                waiting = self.waiting.recv() => {
                    let Some(first) = waiting else { return Status::cancelled("the node is shutting down") };
                    let message = self.message(first).await;
                    // If the stream has broken, the next response says so.
                    let _ = messages.send(message);
                }
                response = responses.message() => match response {
                    Ok(Some(response)) => {
                        if let Some(sent_at) = self.in_flight.last_sent_of(&response.answers) {
                            self.clocks.record(self.peer, response.clock_ms, sent_at);
                        }
                        response.answers.into_iter().for_each(|answer| self.in_flight.answered(answer));
                    }
                    Ok(None) => return Status::unavailable("the peer closed the heartbeat stream"),
                    Err(status) => return status,
                },
            }
        }
    }

    /// Makes a message of the first heartbeat and all others that are waiting once the tasks that are ready have run.
    async fn message(&mut self, first: QueuedHeartbeat) -> wire::HeartbeatRequest {
        tokio::task::yield_now().await;
        self.in_flight.drop_abandoned();
        let mut heartbeats = vec![self.in_flight.number(first)];
        while let Ok(waiting) = self.waiting.try_recv() {
            heartbeats.push(self.in_flight.number(waiting));
        }
        wire::HeartbeatRequest { heartbeats, clock_ms: self.clocks.own_ms() }
    }
}

/// The heartbeats in flight, by number, each with the time at which it was sent.
#[derive(Default)]
struct InFlight {
    last: u64,
    replies: BTreeMap<u64, (Instant, Reply)>,
}

impl InFlight {
    fn number(&mut self, waiting: QueuedHeartbeat) -> wire::Heartbeat {
        self.last += 1;
        self.replies.insert(self.last, (Instant::now(), waiting.reply));
        wire::Heartbeat { number: self.last, append: Some(waiting.request) }
    }

    /// Drops heartbeats whose sender has stopped waiting. Otherwise they would pile up if the peer never responds.
    fn drop_abandoned(&mut self) {
        self.replies.retain(|_, (_, reply)| !reply.is_closed());
    }

    fn last_sent_of(&self, answers: &[wire::HeartbeatAnswer]) -> Option<Instant> {
        answers
            .iter()
            .filter_map(|answer| self.replies.get(&answer.number))
            .map(|(sent_at, _)| *sent_at)
            .max()
    }

    fn answered(&mut self, answer: wire::HeartbeatAnswer) {
        let Some((_, reply)) = self.replies.remove(&answer.number) else { return };
        let result = match answer.result {
            Some(HeartbeatResult::Response(response)) => Ok(response),
            Some(HeartbeatResult::Refused(reason)) => Err(Status::unavailable(reason)),
            None => Err(Status::internal("heartbeat response has no result")),
        };
        // This fails if the sender has stopped waiting.
        let _ = reply.send(result);
    }

    fn fail(&mut self, status: &Status) {
        for (_, reply) in std::mem::take(&mut self.replies).into_values() {
            let _ = reply.send(Err(status.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(number: u64, result: HeartbeatResult) -> wire::HeartbeatAnswer {
        wire::HeartbeatAnswer { number, result: Some(result) }
    }

    #[test]
    fn responses_match_requests_in_any_order_and_a_broken_stream_fails_the_rest() {
        let mut in_flight = InFlight::default();
        let mut answers = Vec::new();
        for number in 1..=4 {
            let (reply, answer) = oneshot::channel();
            assert_eq!(
                in_flight.number(QueuedHeartbeat { request: wire::AppendRequest::default(), reply }).number,
                number
            );
            answers.push(answer);
        }
        // The first sender stops waiting.
        drop(answers.remove(0));
        in_flight.answered(answer(4, HeartbeatResult::Refused("not here".to_owned())));
        in_flight.answered(answer(2, HeartbeatResult::Response(wire::AppendResponse::default())));
        in_flight.answered(answer(2, HeartbeatResult::Refused("twice".to_owned())));
        in_flight.answered(answer(1, HeartbeatResult::Response(wire::AppendResponse::default())));
        in_flight.fail(&Status::unavailable("broke"));
        let mut results = answers.iter_mut().map(|answer| answer.try_recv().expect("each gets a result"));
        assert!(results.next().is_some_and(|second| second.is_ok()));
        assert!(results.next().is_some_and(|third| third.is_err_and(|status| status.message() == "broke")));
        assert!(
            results.next().is_some_and(|fourth| fourth.is_err_and(|status| status.message() == "not here"))
        );
        assert!(in_flight.replies.is_empty());
    }
}
