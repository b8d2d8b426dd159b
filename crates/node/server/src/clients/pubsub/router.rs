//! A router's part: it has a node publish for its clients, and listens to one for its subscribers and for CLIENT LIST.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use rivermark_config::ClientListScope;
use rivermark_mux::{Inbox, Method};
use rivermark_protocol::ReplyError;
use rivermark_types::NodeId;
use rivermark_wire::peer::clients_request::Action;
use rivermark_wire::peer::{ListenerMessage, PubSubRequest, PubSubResponse};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Code;

use super::gaps::time_of;
use super::local::{Local, timeout};

/// How long a node may take to accept a connection or a listener.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A broadcast may call the other nodes twice.
const BROADCAST_HOPS: u32 = 6;

pub(super) struct RouterPart {
    local: Arc<Local>,
    pub is_listening: watch::Sender<bool>,
}

impl RouterPart {
    pub fn new(local: Arc<Local>) -> Self {
        Self { local, is_listening: watch::Sender::new(false) }
    }

    /// Tries the next node only if the last one has certainly done nothing.
    pub async fn broadcast(&self, request: PubSubRequest) -> Result<PubSubResponse, ReplyError> {
        let request = PubSubRequest { is_for_cluster: true, ..request };
        let local = &self.local;
        let only_reads = request.messages.is_empty()
            && request.clients.as_ref().is_none_or(|it| it.action() == Action::List);
        for node in self.nodes_from(0) {
            let Ok(Some(calls)) = tokio::time::timeout(CONNECT_TIMEOUT, local.connect(node)).await else {
                continue;
            };
            let call = local.call(&calls, node, request.clone());
            match tokio::time::timeout(timeout(&request, BROADCAST_HOPS), call).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {}
                _ if only_reads => {}
                _ => return Err(ReplyError::PublishUnconfirmed),
            }
        }
        Err(ReplyError::PublishRefused)
    }

    /// Listens to one node after another. Messages may be missed in between, so its subscribers are disconnected then.
    pub async fn listen(&self) {
        for attempt in 0..u64::MAX {
            if self.local.config.client_list_scope == ClientListScope::Node {
                self.local.subscribers.any().await;
            }
            if let Some(node) = self.nodes_from(attempt).next()
                && let Ok(Some((responses, requests))) =
                    tokio::time::timeout(CONNECT_TIMEOUT, self.open(node)).await
            {
                self.is_listening.send_replace(true);
                self.serve(requests, &responses).await;
                self.is_listening.send_replace(false);
                self.local.close_at_gap(Instant::now());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn open(
        &self,
        node: NodeId,
    ) -> Option<(mpsc::UnboundedSender<ListenerMessage>, Inbox<PubSubRequest>)> {
        let (responses, outgoing) = mpsc::unbounded_channel();
        responses.send(ListenerMessage { hello: self.local.hello(node), response: None }).ok()?;
        let calls = self.local.connect(node).await?;
        Some((responses, calls.call(Method::Listen, UnboundedReceiverStream::new(outgoing)).await.ok()?))
    }

    async fn serve(
        &self,
        mut requests: Inbox<PubSubRequest>,
        responses: &mpsc::UnboundedSender<ListenerMessage>,
    ) {
        while let Some(Ok(request)) = requests.next().await {
            if let Some(at) = request.gap.and_then(|gap| time_of(&gap, Instant::now())) {
                self.local.close_at_gap(at);
            }
            _ = responses
                .send(ListenerMessage { hello: None, response: Some(self.local.deliver(&request).await) });
        }
    }

    /// The nodes that are up. Routers begin with different ones.
    fn nodes_from(&self, offset: u64) -> impl Iterator<Item = NodeId> + use<> {
        let cluster = &self.local.cluster;
        let mut nodes = Vec::from_iter(cluster.raft.peers_up().borrow().iter().copied());
        let first = cluster.id().get().wrapping_add(offset).checked_rem(nodes.len() as u64);
        nodes.rotate_left(first.unwrap_or(0) as usize);
        nodes.into_iter()
    }
}
