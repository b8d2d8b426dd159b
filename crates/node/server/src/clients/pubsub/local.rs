//! What nodes and routers have in common: their own subscribers, and calls to nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use prost::Message;
use rivermark_cluster::settings::Redirects;
use rivermark_config::{ClientListScope, Config};
use rivermark_mux::{Calls, Method};
use rivermark_protocol::commands::parsed::{Publish, Topic};
use rivermark_router::redirect::{Redirect, redirect};
use rivermark_shards::messages::Position;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer::{Hello, LogPosition, PubSubRequest, PubSubResponse, Publication};
use tokio::time::Instant;
use tonic::Status;

use super::counts::RemoteCounts;
use super::gaps::age_us;
use super::subscribers::Subscribers;
use crate::clients::{Clients, selection};
use crate::cluster::handle::ClusterHandle;

/// How long a router may take to respond.
const TIMEOUT: Duration = Duration::from_millis(750);
/// Slows publishers until subscribers have caught up or are disconnected. It must stay well below [`TIMEOUT`].
const OVERRUN_PAUSE: Duration = Duration::from_millis(300);
/// Large messages get more time, by this rate.
const BYTES_PER_MS_MIN: u64 = 4096;
/// A delivery lets other tasks run after so many patterns and subscribers.
const YIELD_STEPS: usize = 4096;

pub(super) struct Local {
    pub config: Arc<Config>,
    pub cluster: Arc<ClusterHandle>,
    pub subscribers: Arc<Subscribers>,
    pub remote_counts: RemoteCounts,
    pub clients: Arc<Clients>,
    pub count_disconnected: CountDisconnected,
}

/// Why subscribers were disconnected.
#[derive(Clone, Copy, Debug)]
pub enum Disconnection {
    TooSlow,
    /// They may have missed a message.
    Gap,
}

/// Is told how many subscribers were disconnected, which may be none.
pub type CountDisconnected = Box<dyn Fn(Disconnection, u64) + Send + Sync>;

/// How long a call may take whose receiver passes it on so many times. Each hop waits longer than those behind it.
pub(super) fn timeout(request: &PubSubRequest, hops: u32) -> Duration {
    (TIMEOUT + Duration::from_millis(request.encoded_len() as u64 / BYTES_PER_MS_MIN)) * (2 + hops) / 2
}

/// Adds the counts of another node or router.
pub(super) fn add(total: &mut PubSubResponse, part: PubSubResponse) {
    for (total, part) in total.receivers.iter_mut().zip(part.receivers) {
        *total += part;
    }
    total.counts.extend(part.counts);
    if let Some(clients) = part.clients {
        selection::add(total.clients.get_or_insert_default(), clients);
    }
}

pub(super) fn publication(Publish { is_for_shard, channel, payload }: Publish) -> Publication {
    Publication { is_for_shard, channel, payload }
}

pub(super) fn wire_position(shard: ShardId, Position { term, next, committed_by }: Position) -> LogPosition {
    LogPosition { shard: shard.get(), term: term.get(), next, age_us: age_us(committed_by, Instant::now()) }
}

impl Local {
    /// How many subscribers in the cluster would get a message, as far as this node has been told.
    pub fn count_subscribers(&self, message: &Publish) -> u64 {
        self.subscribers.receivers(message) + self.remote_counts.receivers(message)
    }

    /// Disconnects the clients that have subscribed by the time of a gap.
    pub fn close_at_gap(&self, at: tokio::time::Instant) {
        (self.count_disconnected)(Disconnection::Gap, self.subscribers.close_at_gap(at));
    }

    /// Carries out a request for this process's own clients.
    pub async fn deliver(&self, request: &PubSubRequest) -> PubSubResponse {
        let limit = self.config.client_output_buffer_limit.get().pubsub();
        let mut steps = 0;
        let mut response = PubSubResponse::default();
        if let Some(query) = &request.query {
            response.counts = self.subscribers.count(query).await;
        }
        if let Some(clients) = &request.clients
            && self.config.client_list_scope == ClientListScope::Cluster
            && clients.origin != self.cluster.id().get()
        {
            response.clients = Some(selection::carry_out(&self.clients, clients));
        }
        for message in &request.messages {
            let delivered = self.subscribers.deliver(message, &limit).await;
            response.receivers.push(delivered.receivers);
            (self.count_disconnected)(Disconnection::TooSlow, delivered.too_slow);
            steps += delivered.steps;
            if steps >= YIELD_STEPS {
                steps = 0;
                tokio::task::yield_now().await;
            }
        }
        if self.clients.reply_budget.is_overrun() && response.receivers.iter().any(|count| *count > 0) {
            tokio::time::sleep(OVERRUN_PAUSE).await;
        }
        response
    }

    /// A cluster client subscribes at a slot's new leader, and expects the former one to end the subscription, as Redis Cluster does.
    pub async fn follow_slots(&self) {
        let mut topologies = self.cluster.watch_topology();
        let mut leaders = self.cluster.raft.leaders();
        loop {
            let topology = self.cluster.topology();
            let redirects = topology.settings().redirects() != Redirects::Forward;
            if redirects && self.subscribers.name_count(Topic::ShardChannel) > 0 {
                let observation = self.cluster.observation();
                self.subscribers.end_moved(|client, slot| {
                    matches!(
                        redirect(&topology, &observation, client.transport, [slot]),
                        Some(Redirect::Moved(_))
                    )
                });
            }
            tokio::select! {
                biased;
                Ok(()) = topologies.changed() => {}
                Ok(()) = leaders.changed(), if redirects => {}
                // A subscription may have been accepted just before a change, and added just after it.
                () = tokio::time::sleep(Duration::from_secs(1)), if redirects => {}
                else => return,
            }
        }
    }

    pub fn hello(&self, node: NodeId) -> Option<Hello> {
        let cluster_id = self.cluster.topology().cluster_id()?.to_be_bytes().to_vec().into();
        Some(Hello { from_node: self.cluster.id().get(), to_node: node.get(), cluster_id })
    }

    pub async fn connect(&self, node: NodeId) -> Option<Calls> {
        self.cluster.raft.peers().mux(node)?.connect().await.ok()
    }

    pub async fn call(
        &self,
        calls: &Calls,
        node: NodeId,
        request: PubSubRequest,
    ) -> Result<PubSubResponse, Status> {
        let requests =
            stream::iter([PubSubRequest { hello: self.hello(node), ..request }]).chain(stream::pending());
        let response = calls.call(Method::PubSub, requests).await?.try_next().await?;
        response.ok_or_else(|| Status::unavailable("the call has ended without a response"))
    }
}
