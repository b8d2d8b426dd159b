//! Links to the shards of other nodes: one stream per peer for all shards, which opens on first use and reopens after it
//! breaks.
//!
//! Requests queue here in the order in which they were made. Whenever the stream can carry a message, it takes
//! all of them. If the link breaks, a request that was not taken certainly did not arrive
//! ([`Refusal::Unreachable`]), and one that was taken may have been carried out ([`Refusal::LinkBroken`]).
//! Nothing is sent twice here. The caller decides whether to try again.

pub(crate) mod answer_queue;
pub(crate) mod exchange;
pub(crate) mod messages;
pub mod peer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use parking_lot::RwLock;
use rivermark_commands::Query;
use rivermark_mux as mux;
use rivermark_raft::FollowerVote;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer as wire;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::counters::Counters;
use super::endpoint::{
    LeaderEndpoint, ProposeAnswer, QueryAnswer, Refusal, TaggedWaitEvent, WaitCondition, WaitControl,
    WaitGuard, WaiterId,
};
use crate::link::exchange::{Exchange, ReplyTarget, Requests};

/// Operators select the lines of a node with the filter `rivermark_server`.
const LOG_TARGET: &str = "rivermark_server::shards::link";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

type Responses = BoxStream<'static, Result<wire::LinkResponse, Status>>;

/// Information about the local node that links need.
pub struct LinkOptions {
    pub node: NodeId,
    /// `None` until the cluster is known.
    pub cluster_id: Box<dyn Fn() -> Option<u128> + Send + Sync>,
    /// The connection to the RPC address of a node, which is made when it is first used. `None` if the topology
    /// does not contain the node.
    pub connections: Box<dyn Fn(NodeId) -> Option<Arc<mux::Client>> + Send + Sync>,
}

/// The links of this node, one to each peer.
pub struct Links {
    options: Arc<LinkOptions>,
    counters: Arc<Counters>,
    links: RwLock<BTreeMap<NodeId, Arc<PeerLink>>>,
}

impl Links {
    pub fn new(options: LinkOptions, counters: Arc<Counters>) -> Self {
        Self { options: Arc::new(options), counters, links: RwLock::default() }
    }

    /// Returns the link to a node, creating it on first use.
    pub fn to(&self, node: NodeId) -> Arc<PeerLink> {
        if let Some(link) = self.links.read().get(&node) {
            return Arc::clone(link);
        }
        let mut links = self.links.write();
        let link = links
            .entry(node)
            .or_insert_with(|| PeerLink::start(node, Arc::clone(&self.options), Arc::clone(&self.counters)));
        Arc::clone(link)
    }
}

pub struct PeerLink {
    exchange: Arc<Exchange>,
}

impl PeerLink {
    fn start(node: NodeId, options: Arc<LinkOptions>, counters: Arc<Counters>) -> Arc<Self> {
        let exchange = Arc::new(Exchange::default());
        let task =
            LinkTask { node, options, counters, exchange: Arc::clone(&exchange), backoff: BACKOFF_MIN };
        tokio::spawn(task.run());
        Arc::new(Self { exchange })
    }
}

impl Drop for PeerLink {
    fn drop(&mut self) {
        self.exchange.close();
    }
}

impl LeaderEndpoint for PeerLink {
    fn propose(&self, shard: ShardId, part: Bytes, count: u32) -> BoxFuture<'static, ProposeAnswer> {
        let (reply, answer) = oneshot::channel();
        let verb = wire::request::Verb::Propose(wire::Propose { part, count });
        self.exchange.send(shard, verb, ReplyTarget::Propose { reply, pieces: Vec::new() });
        Box::pin(async move { answer.await.unwrap_or(Err(Refusal::LinkBroken)) })
    }

    fn is_connected(&self) -> bool {
        self.exchange.is_connected()
    }

    fn query(
        &self,
        shard: ShardId,
        queries: Arc<[Query]>,
        vote: Option<FollowerVote>,
        arrived: Arc<AtomicU64>,
    ) -> BoxFuture<'static, QueryAnswer> {
        let (reply, answer) = oneshot::channel();
        let count = u32::try_from(queries.len()).unwrap_or(u32::MAX);
        let queries = messages::encode_queries(&queries);
        let verb = wire::request::Verb::Query(wire::QueryAll {
            queries,
            count,
            vote: vote.map(messages::vote_to_wire),
        });
        self.exchange.send(shard, verb, ReplyTarget::Query { reply, pieces: Vec::new(), arrived });
        Box::pin(async move { answer.await.unwrap_or(Err(Refusal::LinkBroken)) })
    }

    fn vote(&self, shard: ShardId) -> BoxFuture<'static, Option<FollowerVote>> {
        let (reply, answer) = oneshot::channel();
        self.exchange.request_vote(shard, reply);
        Box::pin(async move { answer.await.ok() })
    }

    fn park(
        &self,
        shard: ShardId,
        condition: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<TaggedWaitEvent>,
    ) -> WaitGuard {
        let verb = wire::request::Verb::Wait(messages::condition_to_wire(&condition));
        let waiter = WaiterId(self.exchange.send(shard, verb, ReplyTarget::Wait { tag, events }));
        WaitGuard::new(Arc::new(LinkControl { exchange: Arc::clone(&self.exchange), shard }), waiter)
    }

    fn find_leader(&self, shard: ShardId) -> BoxFuture<'static, Option<NodeId>> {
        let (reply, answer) = oneshot::channel();
        let verb = wire::request::Verb::FindLeader(wire::FindLeader {});
        self.exchange.send(shard, verb, ReplyTarget::Leader { reply });
        Box::pin(async move { answer.await.ok().flatten() })
    }
}

struct LinkControl {
    exchange: Arc<Exchange>,
    shard: ShardId,
}

impl WaitControl for LinkControl {
    fn rearm(&self, waiter: WaiterId) {
        self.exchange.tell(self.shard, waiter.0, wire::request::Verb::Rearm(wire::Rearm {}));
    }

    fn cancel(&self, waiter: WaiterId) {
        self.exchange.cancel(self.shard, waiter.0);
    }
}

/// Connects and reads answers until the link is dropped.
struct LinkTask {
    node: NodeId,
    options: Arc<LinkOptions>,
    counters: Arc<Counters>,
    exchange: Arc<Exchange>,
    backoff: Duration,
}

impl LinkTask {
    async fn run(mut self) {
        loop {
            self.exchange.wanted().await;
            if self.exchange.is_closed() {
                break;
            }
            match tokio::time::timeout(CONNECT_TIMEOUT, self.connect()).await {
                Ok(Ok(answers)) => {
                    self.exchange.note_connected();
                    self.counters.link_connects.increase();
                    self.backoff = BACKOFF_MIN;
                    let reason = self.read(answers).await;
                    self.counters.link_breaks.increase();
                    tracing::info!(target: LOG_TARGET, peer = %self.node, reason, "forwarding link to peer closed");
                }
                Ok(Err(status)) => {
                    tracing::debug!(target: LOG_TARGET, peer = %self.node, %status, "could not open forwarding link to peer")
                }
                Err(_) => {
                    tracing::debug!(target: LOG_TARGET, peer = %self.node, "timed out opening forwarding link to peer")
                }
            }
            self.exchange.disconnect(self.backoff);
            self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        }
        self.exchange.disconnect(Duration::ZERO);
    }

    async fn connect(&self) -> Result<Responses, Status> {
        let unknown = || Status::unavailable("the node is not in the cluster topology");
        let mux = (self.options.connections)(self.node).ok_or_else(unknown)?;
        let calls = mux.connect().await?;
        let hello = wire::Hello {
            from_node: self.options.node.get(),
            to_node: self.node.get(),
            cluster_id: (self.options.cluster_id)()
                .map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.to_be_bytes())),
        };
        let requests = Requests::new(Arc::clone(&self.exchange), hello);
        Ok(calls.call(mux::Method::Link, requests).await?.boxed())
    }

    async fn read(&self, mut answers: Responses) -> String {
        loop {
            let message = tokio::select! {
                message = answers.try_next() => message,
                () = self.exchange.closed() => return "no longer needed".to_owned(),
            };
            match message {
                Ok(Some(response)) => {
                    for answer in response.answers {
                        self.exchange.answered(answer);
                    }
                }
                Ok(None) => return "closed by peer".to_owned(),
                Err(status) => return status.to_string(),
            }
        }
    }
}
