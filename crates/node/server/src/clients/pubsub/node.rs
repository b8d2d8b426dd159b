//! A node's part: it sends messages to the other nodes, takes theirs, and finds out whether it has missed any.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rivermark_mux::{Inbox, Method, Routes};
use rivermark_protocol::ReplyError;
use rivermark_shards::link::peer::check_hello;
use rivermark_shards::messages::LoggedMessages;
use rivermark_types::NodeId;
use rivermark_wire::peer::{
    Gap, Hello, ListenerMessage, LogPosition, PubSubRequest, PubSubResponse, SubscriberCounts,
};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use super::gaps::{Gaps, PolledProcesses, Report, age_us, time_of};
use super::listeners::Listeners;
use super::local::{Local, add, timeout, wire_position};
use super::positions::Positions;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After so many polls in a row that reach no majority, the node is cut off.
const FAILED_POLLS_MAX: u32 = 3;

pub(super) struct NodePart {
    pub local: Arc<Local>,
    pub logged: Arc<LoggedMessages>,
    listeners: Listeners,
    gaps: Mutex<Gaps>,
    positions: Mutex<Positions>,
    /// When each node last called. A node that has just started may have subscribers before the others see that it is up.
    called_at: Mutex<BTreeMap<NodeId, Instant>>,
    /// Held during a delivery, so that a request which was given up is not mixed with the next one.
    delivering: tokio::sync::Mutex<()>,
}

impl NodePart {
    pub fn new(local: Arc<Local>, logged: Arc<LoggedMessages>) -> Self {
        let gaps = Mutex::new(Gaps::new(local.cluster.raft.session_seed()));
        Self {
            local,
            logged,
            positions: Mutex::default(),
            listeners: Listeners::default(),
            gaps,
            called_at: Mutex::default(),
            delivering: ().into(),
        }
    }

    /// Carries out a request on all nodes and routers that respond.
    pub async fn broadcast(&self, mut request: PubSubRequest) -> Result<PubSubResponse, ReplyError> {
        let (others, needed) = self.others();
        let (up, mut down): (Vec<_>, Vec<_>) = others.iter().partition(|node| self.is_up(**node));
        // A node that was removed may return before it has disconnected its subscribers.
        down.extend(self.called_at.lock().keys().filter(|node| !others.contains(node)));
        let publishes = !request.messages.is_empty() || request.position.is_some();
        if publishes && up.len() < needed {
            return Err(ReplyError::PublishRefused);
        } else if publishes {
            request.skipped = self.skip(&down);
        }
        let own = async { self.deliver(&request, self.delivering.lock().await).await };
        let (mut total, responses) = join(own, self.call_all(&up, &request)).await;
        let (mut reached, failed): (Vec<_>, Vec<_>) =
            up.iter().partition(|node| responses.contains_key(node));
        for response in responses.into_values() {
            add(&mut total, response);
        }
        // Without a majority the publisher gets an error, and nobody has missed an answered message.
        if publishes && !failed.is_empty() && reached.len() >= needed {
            let notice = PubSubRequest { skipped: self.skip(&failed), ..PubSubRequest::default() };
            reached = self.call_all(&reached, &notice).await.into_keys().collect();
        }
        if publishes && reached.len() < needed { Err(ReplyError::PublishUnconfirmed) } else { Ok(total) }
    }

    /// Polls the other nodes for gaps, as long as anybody here could miss a message.
    pub async fn watch_for_gaps(&self) {
        let has_listeners = async || {
            tokio::select! {
                biased;
                () = self.local.subscribers.any() => {}
                () = self.listeners.any() => {}
            }
        };
        let mut failed = 0;
        let mut polled = PolledProcesses::default();
        loop {
            if has_listeners().now_or_never().is_none() {
                polled = PolledProcesses::default();
                has_listeners().await;
            }
            self.local.cluster.raft.caught_up().await;
            for position in self.sent_positions() {
                self.take_position(&position, None, 0);
            }
            let (others, needed) = self.others();
            let responses = self.call_all(&others, &PubSubRequest::default()).await;
            failed = if responses.len() < needed { failed + 1 } else { 0 };
            let processes =
                responses.iter().filter_map(|(node, response)| Some((*node, response.gap?.process)));
            if failed == 0 && polled.may_have_forgotten(processes.collect(), others.len()) {
                self.close_at_gap(Instant::now(), Instant::now());
            }
            if failed >= FAILED_POLLS_MAX {
                self.local.close_at_gap(Instant::now());
                self.listeners.clear();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub fn add_to(self: &Arc<Self>, routes: Routes) -> Routes {
        let serving = Arc::clone(self);
        let listened = Arc::clone(self);
        let counting = Arc::clone(self);
        let routes = routes.with(Method::CountSubscribers, move |mut messages: Inbox<SubscriberCounts>| {
            let part = Arc::clone(&counting);
            async move {
                part.check(messages.try_next().await?.unwrap_or_default().hello.as_ref())?;
                let serving = tokio::spawn(async move { part.local.remote_counts.serve(messages).await });
                Ok(stream::once(serving).map(|_| Ok::<_, Status>(())))
            }
        });
        let routes = routes.with(Method::PubSub, move |mut requests: Inbox<PubSubRequest>| {
            let part = Arc::clone(&serving);
            async move {
                let request = requests.try_next().await?.unwrap_or_default();
                // The connection's task also carries log entries, which must not wait for a delivery.
                let response = tokio::spawn(async move { part.serve(request).await }).await;
                Ok(stream::iter([response.map_err(|_| Status::unavailable("the node is stopping"))?]))
            }
        });
        routes.with(Method::Listen, move |mut messages: Inbox<ListenerMessage>| {
            let part = Arc::clone(&listened);
            async move {
                part.check(messages.try_next().await?.unwrap_or_default().hello.as_ref())?;
                let (number, requests) = part.listeners.add();
                tokio::spawn(async move { part.listeners.serve(number, messages).await });
                Ok(UnboundedReceiverStream::new(requests).map(Ok))
            }
        })
    }

    async fn serve(&self, request: PubSubRequest) -> Result<PubSubResponse, Status> {
        let caller = self.check(request.hello.as_ref())?;
        if request.is_for_cluster {
            let refusal = |error| match error {
                ReplyError::PublishRefused => Status::failed_precondition("no majority"),
                _ => Status::unavailable("not confirmed"),
            };
            return self.broadcast(PubSubRequest { is_for_cluster: false, ..request }).await.map_err(refusal);
        }
        self.called_at.lock().insert(caller, Instant::now());
        self.gaps.lock().record(request.skipped.iter().copied().map(NodeId::new), Instant::now());
        let turn = self.delivering.lock().await;
        if self.take_gap(caller, request.gap.as_ref()) == Report::Outdated && !request.messages.is_empty() {
            return Err(Status::aborted("later messages have overtaken these"));
        }
        let response = self.deliver(&request, turn).await;
        let is_poll = request.messages.is_empty() && request.query.is_none() && request.clients.is_none();
        let positions = if is_poll { self.sent_positions() } else { Vec::new() };
        Ok(PubSubResponse {
            gap: Some(self.gaps.lock().report_to(caller, Instant::now())),
            positions,
            ..response
        })
    }

    fn sent_positions(&self) -> Vec<LogPosition> {
        let replicas = self.local.cluster.raft.replicas();
        replicas
            .iter()
            .filter_map(|replica| Some(wire_position(replica.shard(), self.logged.sent(replica)?)))
            .collect()
    }

    /// Carries out a request for this node's clients and the routers that listen to it.
    async fn deliver(
        &self,
        request: &PubSubRequest,
        turn: tokio::sync::MutexGuard<'_, ()>,
    ) -> PubSubResponse {
        let count = request.messages.len();
        let skipped = request
            .position
            .map_or(0, |position| self.take_position(&position, request.repeated_from, count));
        let messages = request.messages[skipped..].to_vec();
        let new = PubSubRequest {
            messages,
            query: request.query.clone(),
            clients: request.clients.clone(),
            ..PubSubRequest::default()
        };
        let mut total = PubSubResponse::default();
        if !new.messages.is_empty() || new.query.is_some() || new.clients.is_some() {
            let of_routers = self.listeners.ask(&new, timeout(request, 0));
            total = self.local.deliver(&new).await;
            drop(turn);
            for response in of_routers.await {
                add(&mut total, response);
            }
        }
        total.receivers.splice(..0, std::iter::repeat_n(0, skipped));
        total
    }

    /// Returns how many of the messages are not new. As for any gap, the subscribers are disconnected under the lock.
    fn take_position(&self, position: &LogPosition, repeated_from: Option<u64>, count: usize) -> usize {
        let mut positions = self.positions.lock();
        let now = Instant::now();
        let admission = positions.admit(position, repeated_from, count, now);
        let missed = Gap { age_us: Some(position.age_us), ..Gap::default() };
        if let Some(at) = time_of(&missed, now).filter(|_| admission.is_gap) {
            self.close_at_gap(at, now);
        }
        admission.skipped
    }

    /// Returns the responses that came in time.
    async fn call_all(&self, nodes: &[NodeId], request: &PubSubRequest) -> BTreeMap<NodeId, PubSubResponse> {
        let call = async |node: NodeId| {
            let calls = self.local.connect(node).await?;
            let gap = Some(self.gaps.lock().report_to(node, Instant::now()));
            let response =
                self.local.call(&calls, node, PubSubRequest { gap, ..request.clone() }).await.ok()?;
            self.take_gap(node, response.gap.as_ref());
            for position in &response.positions {
                self.take_position(position, None, 0);
            }
            Some((node, response))
        };
        let calls = nodes.iter().map(|node| tokio::time::timeout(timeout(request, 1), call(*node)));
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    /// The subscribers are disconnected under the lock, so that no other request finds the gap known before that.
    fn take_gap(&self, from: NodeId, gap: Option<&Gap>) -> Report {
        let mut gaps = self.gaps.lock();
        let now = Instant::now();
        let report = gap.map_or(Report::Known, |gap| gaps.take_report(from, gap, now));
        if let Report::New(at) = report {
            self.positions.lock().forget_before(at);
            self.close_at_gap(at, now);
        }
        report
    }

    fn close_at_gap(&self, at: Instant, now: Instant) {
        self.local.close_at_gap(at);
        let gap = Some(Gap { age_us: Some(age_us(at, now)), ..Gap::default() });
        // Each router gets it before any later message, or its call ends.
        drop(self.listeners.ask(&PubSubRequest { gap, ..PubSubRequest::default() }, Duration::ZERO));
    }

    fn skip(&self, nodes: &[NodeId]) -> Vec<u64> {
        self.gaps.lock().record(nodes.iter().copied(), Instant::now());
        nodes.iter().map(|node| node.get()).collect()
    }

    /// The other nodes, and how many of them make a majority with this one. A node that is no member has none.
    fn others(&self) -> (Vec<NodeId>, usize) {
        let topology = self.local.cluster.topology();
        let own = self.local.cluster.id();
        let others = topology.nodes().keys().copied().filter(|node| *node != own).collect();
        (others, if topology.node(own).is_some() { topology.nodes().len() / 2 } else { usize::MAX })
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.local.cluster.raft.peers_up().borrow().contains(&node)
            || self.called_at.lock().get(&node).is_some_and(|at| at.elapsed() < 4 * POLL_INTERVAL)
    }

    /// Returns the caller.
    fn check(&self, hello: Option<&Hello>) -> Result<NodeId, Status> {
        let hello = hello.ok_or_else(|| Status::invalid_argument("no hello"))?;
        let cluster = &self.local.cluster;
        check_hello(hello, cluster.id(), cluster.topology().cluster_id())
            .map(|()| NodeId::new(hello.from_node))
    }
}
