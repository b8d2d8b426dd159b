//! What commands and startup use of pub/sub, on nodes and routers alike.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join3};
use rivermark_cluster::settings::Redirects;
use rivermark_config::{Config, Role};
use rivermark_mux::Routes;
use rivermark_protocol::ReplyError;
use rivermark_protocol::commands::parsed::{Publish, Topic};
use rivermark_shards::ShardHost;
use rivermark_wire::peer::{
    ClientsRequest, ClientsResponse, PubSubRequest, PubSubResponse, SubscriberCount, SubscriptionQuery,
};
use tokio_util::sync::CancellationToken;

use super::local::CountDisconnected;
use super::local::{Local, publication};
use super::node::NodePart;
use super::router::RouterPart;
use super::subscribers::Subscribers;
use super::{announce, logged};
use crate::clients::Clients;
use crate::cluster::handle::ClusterHandle;

/// A call takes no more messages of a pipeline, so that a node with many subscribers still responds in time.
const CALL_MESSAGES_MAX: usize = 256;
/// How long a subscription waits for its router to reach a node.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);

pub struct PubSub {
    local: Arc<Local>,
    part: Part,
}

enum Part {
    Node(Arc<NodePart>),
    Router(RouterPart),
}

impl PubSub {
    pub fn new(
        config: Arc<Config>,
        cluster: Arc<ClusterHandle>,
        host: &ShardHost,
        clients: Arc<Clients>,
        count_disconnected: CountDisconnected,
    ) -> Self {
        let local = Arc::new(Local {
            config,
            cluster,
            subscribers: Arc::default(),
            remote_counts: Default::default(),
            clients,
            count_disconnected,
        });
        // The node owns the host, so the host must not own the node.
        let counting = Arc::downgrade(&local);
        host.scripts.count_subscribers_with(Box::new(move |message| {
            counting.upgrade().map_or(0, |local| local.count_subscribers(message))
        }));
        let part = match local.config.role {
            Role::Replica => {
                Part::Node(Arc::new(NodePart::new(Arc::clone(&local), Arc::clone(&host.messages))))
            }
            Role::Router => Part::Router(RouterPart::new(Arc::clone(&local))),
        };
        Self { local, part }
    }

    pub fn subscribers(&self) -> &Arc<Subscribers> {
        &self.local.subscribers
    }

    /// Returns the number of receivers of each message. After a failure, the later ones are not published.
    pub async fn publish(&self, messages: Vec<Publish>) -> Vec<Result<u64, ReplyError>> {
        let mut results = Vec::with_capacity(messages.len());
        for chunk in messages.chunks(CALL_MESSAGES_MAX) {
            let request = PubSubRequest {
                messages: chunk.iter().cloned().map(publication).collect(),
                ..Default::default()
            };
            match self.broadcast(request).await {
                Ok(response) => results.extend(response.receivers.into_iter().map(Ok)),
                Err(error) => {
                    results.extend(chunk.iter().map(|_| Err(error.clone())));
                    break;
                }
            }
        }
        results.resize(messages.len(), Err(ReplyError::Skipped));
        results
    }

    /// The number of subscribers of the names that match `pattern`, and of `names`, which must be distinct. It leaves out the nodes
    /// that do not respond. Cluster clients add up the nodes themselves.
    pub async fn count(
        &self,
        topic: Topic,
        pattern: Option<Bytes>,
        names: Vec<Bytes>,
    ) -> BTreeMap<Bytes, u64> {
        let is_for_cluster = self.local.cluster.topology().settings().redirects() == Redirects::Forward;
        self.count_for(SubscriptionQuery { topic: topic as u32, pattern, names }, is_for_cluster).await
    }

    /// The subscribers of all nodes, also with `cluster-redirects`.
    pub async fn count_everywhere(&self, topic: Topic, pattern: Bytes) -> BTreeMap<Bytes, u64> {
        self.count_for(
            SubscriptionQuery { topic: topic as u32, pattern: Some(pattern), names: Vec::new() },
            true,
        )
        .await
    }

    async fn count_for(&self, query: SubscriptionQuery, is_for_cluster: bool) -> BTreeMap<Bytes, u64> {
        let request = PubSubRequest { query: Some(query), ..Default::default() };
        let response = if is_for_cluster { self.broadcast(request.clone()).await.ok() } else { None };
        let includes_own = response.is_some() && self.is_listening();
        let mut counts = response.map(|response| response.counts).unwrap_or_default();
        if !includes_own {
            counts.extend(self.local.deliver(&request).await.counts);
        }
        let mut by_name = BTreeMap::new();
        for SubscriberCount { name, subscribers } in counts {
            *by_name.entry(name).or_default() += subscribers;
        }
        by_name
    }

    /// Carries out a request on the other nodes and routers that respond.
    ///
    /// # Errors
    /// This is a router, and no node has responded.
    pub async fn ask_other_clients(&self, request: ClientsRequest) -> Result<ClientsResponse, ReplyError> {
        let clients = Some(ClientsRequest { origin: self.local.cluster.id().get(), ..request });
        let response = self.broadcast(PubSubRequest { clients, ..Default::default() }).await;
        Ok(response.map_err(|_| ReplyError::ClientsUnconfirmed)?.clients.unwrap_or_default())
    }

    /// Whether a new subscription gets every message from now on.
    pub fn is_ready(&self) -> bool {
        self.is_listening() || self.local.cluster.topology().cluster_id().is_none()
    }

    /// Waits for [`Self::is_ready`]. Returns false if that takes too long.
    pub async fn ready(&self) -> bool {
        let Part::Router(router) = &self.part else { return true };
        let mut is_listening = router.is_listening.subscribe();
        tokio::time::timeout(LISTEN_TIMEOUT, is_listening.wait_for(|is| *is)).await.is_ok()
    }

    /// Adds the methods that a node serves.
    pub fn add_to(&self, routes: Routes) -> Routes {
        if let Part::Node(node) = &self.part { node.add_to(routes) } else { routes }
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let own_part = async {
            match &self.part {
                Part::Node(node) => _ = join(node.watch_for_gaps(), logged::send_all(node)).await,
                Part::Router(router) => router.listen().await,
            }
        };
        stopping
            .run_until_cancelled(join3(own_part, self.local.follow_slots(), announce::announce(&self.local)))
            .await;
    }

    fn is_listening(&self) -> bool {
        if let Part::Router(router) = &self.part { *router.is_listening.borrow() } else { true }
    }

    async fn broadcast(&self, request: PubSubRequest) -> Result<PubSubResponse, ReplyError> {
        match &self.part {
            Part::Node(node) => node.broadcast(request).await,
            Part::Router(router) => router.broadcast(request).await,
        }
    }
}
