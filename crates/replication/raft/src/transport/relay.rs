//! Connects to another node: directly, or relayed through a third node if the network between the two is cut.
//!
//! The relay only forwards bytes. The two ends talk to and authenticate each other as they do over a direct connection.
//! A node relays only to nodes of its own cluster. Once a direct connection is possible again, the relayed one is
//! closed and replaced.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rivermark_mux::Connection;
use rivermark_tasks::spawn;
use rivermark_types::NodeId;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::transport::dialer::Dialer;

/// How long only a direct connection is tried.
const HEAD_START: Duration = Duration::from_millis(300);
/// The limit for one direct attempt. If its first packet is lost, a new attempt is faster than the retransmission.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(600);
/// The pause between direct attempts. Some networks reject them at once.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a relay may take to connect.
const RELAY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How often a relayed connection checks whether a direct one is possible again.
const DIRECT_PROBE_INTERVAL: Duration = Duration::from_secs(3);
const PART_BYTES_MAX: usize = 64 * 1024;
const PARTS_AHEAD: usize = 8;

pub(crate) struct RelayDialer {
    own: NodeId,
    dialer: Arc<dyn Dialer>,
    /// The low half of the cluster's id.
    cluster: Arc<AtomicU64>,
    /// Channels that never use a relay.
    direct: Mutex<BTreeMap<NodeId, Channel>>,
    /// The number of relayed connections to each node.
    relayed_peers: Mutex<BTreeMap<NodeId, usize>>,
}

impl RelayDialer {
    pub(crate) fn new(own: NodeId, dialer: Arc<dyn Dialer>, cluster: Arc<AtomicU64>) -> Self {
        Self { own, dialer, cluster, direct: Mutex::default(), relayed_peers: Mutex::default() }
    }

    pub(crate) fn dialer(&self) -> &dyn Dialer {
        &*self.dialer
    }

    /// Registers a direct channel, over which the node can be asked to relay to others.
    pub(crate) fn register(&self, node: NodeId, direct: Channel) {
        self.direct.lock().insert(node, direct);
    }

    pub(crate) fn forget(&self, node: NodeId) {
        self.direct.lock().remove(&node);
    }

    /// Returns the nodes that can currently be reached only through a relay.
    pub(crate) fn relayed_peers(&self) -> Vec<NodeId> {
        self.relayed_peers.lock().keys().copied().collect()
    }

    pub(crate) async fn connect_direct(&self, address: String, name: String) -> io::Result<Connection> {
        let connection = self.dialer.connect(address).await?;
        self.dialer.secure(name, connection).await
    }

    /// Connects to a node directly or through a relay. Has no timeout of its own.
    pub(crate) async fn connect(self: Arc<Self>, node: NodeId, address: String) -> io::Result<Connection> {
        let connection = match self.try_direct(&address, HEAD_START).await {
            Some(connected) => connected?,
            None => tokio::select! {
                connected = self.retry_direct(&address) => connected?,
                connection = self.connect_via_relay(node, &address) => connection,
            },
        };
        self.dialer.secure(address, connection).await
    }

    /// Tries a direct connection once. Returns `None` if there was no response. A refused connection is a response: it
    /// comes from the machine itself, and no relay can reach a process that has exited.
    async fn try_direct(&self, address: &str, timeout: Duration) -> Option<io::Result<Connection>> {
        let connected = tokio::time::timeout(timeout, self.dialer.connect(address.to_owned())).await.ok()?;
        let is_answer = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        (connected.is_ok() || connected.as_ref().is_err_and(is_answer)).then_some(connected)
    }

    /// Retries a direct connection until there is a response.
    async fn retry_direct(&self, address: &str) -> io::Result<Connection> {
        loop {
            if let Some(connected) = self.try_direct(address, ATTEMPT_TIMEOUT).await {
                return connected;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Connects through the first other node that reaches `to`. Never returns if none does.
    async fn connect_via_relay(self: &Arc<Self>, to: NodeId, address: &str) -> Connection {
        let others: Vec<_> =
            self.direct.lock().iter().map(|(node, channel)| (*node, channel.clone())).collect();
        // This node knows its own address too, but cannot be its own relay.
        let others = others.into_iter().filter(|(node, _)| ![to, self.own].contains(node));
        let mut attempts: FuturesUnordered<_> =
            others.map(|(via, channel)| self.open_relay(via, channel, to)).collect();
        while let Some(answer) = attempts.next().await {
            if let Ok((via, parts, responses)) = answer {
                tracing::info!(%to, %via, "cannot connect to peer directly; relaying through another node");
                let (near, far) = tokio::io::duplex(PART_BYTES_MAX);
                spawn(Arc::clone(self).forward(to, address.to_owned(), Box::new(far), parts, responses));
                return Box::new(near);
            }
        }
        std::future::pending().await
    }

    async fn open_relay(
        &self,
        via: NodeId,
        channel: Channel,
        to: NodeId,
    ) -> Result<(NodeId, mpsc::Sender<wire::RelayPart>, Streaming<wire::RelayPart>), Status> {
        let (parts, outgoing) = mpsc::channel(PARTS_AHEAD);
        let cluster = self.cluster.load(Ordering::Relaxed);
        let target = wire::Target { to_node: via.get(), cluster, ..Default::default() };
        let first = wire::RelayPart { target: Some(target), to_node: to.get(), bytes: Default::default() };
        // This cannot fail, because the receiver still exists.
        let _ = parts.send(first).await;
        let mut client = RaftClient::new(channel);
        let call = client.relay(ReceiverStream::new(outgoing));
        let late = || Status::deadline_exceeded("relay connection timed out");
        let responses = tokio::time::timeout(RELAY_TIMEOUT, call).await.map_err(|_| late())??;
        Ok((via, parts, responses.into_inner()))
    }

    /// Forwards bytes until either end closes the connection or a direct connection is possible again.
    async fn forward(
        self: Arc<Self>,
        to: NodeId,
        address: String,
        connection: Connection,
        parts: mpsc::Sender<wire::RelayPart>,
        responses: Streaming<wire::RelayPart>,
    ) {
        *self.relayed_peers.lock().entry(to).or_default() += 1;
        let is_open = async {
            loop {
                tokio::time::sleep(DIRECT_PROBE_INTERVAL).await;
                if let Some(Ok(_)) = self.try_direct(&address, ATTEMPT_TIMEOUT).await {
                    return;
                }
            }
        };
        tokio::select! {
            () = pump(connection, parts, responses) => {}
            () = is_open => tracing::info!(%to, "direct connection to peer restored"),
        }
        let mut relayed_peers = self.relayed_peers.lock();
        let left = relayed_peers.remove(&to).map_or(0, |count| count - 1);
        if left > 0 {
            relayed_peers.insert(to, left);
        }
    }
}

/// Copies bytes between a connection and a stream of messages until either ends.
pub(crate) async fn pump(
    connection: Connection,
    parts: mpsc::Sender<wire::RelayPart>,
    mut responses: Streaming<wire::RelayPart>,
) {
    let (mut read, mut write) = tokio::io::split(connection);
    let out = async {
        let mut buffer = vec![0; PART_BYTES_MAX];
        while let Ok(length @ 1..) = read.read(&mut buffer).await {
            let bytes = bytes::Bytes::copy_from_slice(&buffer[..length]);
            if parts.send(wire::RelayPart { bytes, ..Default::default() }).await.is_err() {
                return;
            }
        }
    };
    let back = async {
        while let Ok(Some(part)) = responses.message().await {
            if write.write_all(&part.bytes).await.is_err() || write.flush().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = out => {}
        () = back => {}
    }
}
