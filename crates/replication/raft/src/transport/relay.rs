//! Finds a way to another node: directly, or through a third node if the network between the two is cut.
//!
//! The third node only forwards bytes. The two ends talk to each other, and prove their identities to each other, as they do over
//! a direct connection. A node forwards only to nodes of its own cluster. Once the direct way is open again, the connection ends,
//! and a new one is made.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rivermark_types::NodeId;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::runtime::spawn;
use crate::transport::dialer::{Connection, Dialer};

/// How long only the direct way is tried.
const HEAD_START: Duration = Duration::from_millis(300);
/// The limit for one direct attempt. If its first packet is lost, a new attempt is faster than the retransmission.
const ATTEMPT_MAX: Duration = Duration::from_millis(600);
/// The pause between direct attempts. Some networks reject them at once.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a third node may take to connect.
const DETOUR_MAX: Duration = Duration::from_millis(1_500);
/// How often a connection through a third node checks whether the direct way is open again.
const LOOK_INTERVAL: Duration = Duration::from_secs(3);
const PART_BYTES_MAX: usize = 64 * 1024;
const PARTS_AHEAD: usize = 8;

pub(crate) struct Roads {
    own: NodeId,
    dialer: Arc<dyn Dialer>,
    /// The low half of the cluster's id.
    cluster: Arc<AtomicU64>,
    /// Channels that only use the direct way.
    straight: Mutex<BTreeMap<NodeId, Channel>>,
    /// The number of connections through third nodes, by the node they lead to.
    detours: Mutex<BTreeMap<NodeId, usize>>,
}

impl Roads {
    pub(crate) fn new(own: NodeId, dialer: Arc<dyn Dialer>, cluster: Arc<AtomicU64>) -> Self {
        Self { own, dialer, cluster, straight: Mutex::default(), detours: Mutex::default() }
    }

    pub(crate) fn dialer(&self) -> &dyn Dialer {
        &*self.dialer
    }

    /// Remembers a direct channel, over which the node can be asked to forward bytes to others.
    pub(crate) fn know(&self, node: NodeId, straight: Channel) {
        self.straight.lock().insert(node, straight);
    }

    pub(crate) fn forget(&self, node: NodeId) {
        self.straight.lock().remove(&node);
    }

    /// Returns the nodes that can only be reached through others at present.
    pub(crate) fn detours(&self) -> Vec<NodeId> {
        self.detours.lock().keys().copied().collect()
    }

    pub(crate) async fn reach_straight(&self, address: String) -> io::Result<Connection> {
        let connection = self.dialer.connect(address.clone()).await?;
        self.dialer.secure(address, connection).await
    }

    /// Connects to a node in any way that works. Has no time limit of its own.
    pub(crate) async fn reach(self: Arc<Self>, node: NodeId, address: String) -> io::Result<Connection> {
        let connection = match self.attempt(&address, HEAD_START).await {
            Some(connected) => connected?,
            None => tokio::select! {
                connected = self.insist(&address) => connected?,
                connection = self.detour(node, &address) => connection,
            },
        };
        self.dialer.secure(address, connection).await
    }

    /// Tries the direct way once. Returns `None` if there was no answer. A refusal is an answer: it comes from the machine
    /// itself, and no other way leads to a process that has ended.
    async fn attempt(&self, address: &str, patience: Duration) -> Option<io::Result<Connection>> {
        let connected = tokio::time::timeout(patience, self.dialer.connect(address.to_owned())).await.ok()?;
        let is_answer = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        (connected.is_ok() || connected.as_ref().is_err_and(is_answer)).then_some(connected)
    }

    /// Tries the direct way until there is an answer.
    async fn insist(&self, address: &str) -> io::Result<Connection> {
        loop {
            if let Some(connected) = self.attempt(address, ATTEMPT_MAX).await {
                return connected;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Connects through the first other node that reaches `to`. Never returns if none does.
    async fn detour(self: &Arc<Self>, to: NodeId, address: &str) -> Connection {
        let others: Vec<_> =
            self.straight.lock().iter().map(|(node, channel)| (*node, channel.clone())).collect();
        // This node knows its own address too, but is no way around anything.
        let others = others.into_iter().filter(|(node, _)| ![to, self.own].contains(node));
        let mut asked: FuturesUnordered<_> =
            others.map(|(via, channel)| self.ask(via, channel, to)).collect();
        while let Some(answer) = asked.next().await {
            if let Ok((via, parts, answers)) = answer {
                tracing::info!(%to, %via, "the node is reached through another one: the network between the two is cut");
                let (near, far) = tokio::io::duplex(PART_BYTES_MAX);
                spawn(Arc::clone(self).carry(to, address.to_owned(), Box::new(far), parts, answers));
                return Box::new(near);
            }
        }
        std::future::pending().await
    }

    async fn ask(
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
        let asking = client.relay(ReceiverStream::new(outgoing));
        let late = || Status::deadline_exceeded("no connection through that node in time");
        let answers = tokio::time::timeout(DETOUR_MAX, asking).await.map_err(|_| late())??;
        Ok((via, parts, answers.into_inner()))
    }

    /// Forwards bytes until either end closes the connection or the direct way is open again.
    async fn carry(
        self: Arc<Self>,
        to: NodeId,
        address: String,
        connection: Connection,
        parts: mpsc::Sender<wire::RelayPart>,
        answers: Streaming<wire::RelayPart>,
    ) {
        *self.detours.lock().entry(to).or_default() += 1;
        let is_open = async {
            loop {
                tokio::time::sleep(LOOK_INTERVAL).await;
                if let Some(Ok(_)) = self.attempt(&address, ATTEMPT_MAX).await {
                    return;
                }
            }
        };
        tokio::select! {
            () = pump(connection, parts, answers) => {}
            () = is_open => tracing::info!(%to, "the straight way to the node is open again"),
        }
        let mut detours = self.detours.lock();
        let left = detours.remove(&to).map_or(0, |count| count - 1);
        if left > 0 {
            detours.insert(to, left);
        }
    }
}

/// Copies bytes between a connection and a stream of messages until either ends.
pub(crate) async fn pump(
    connection: Connection,
    parts: mpsc::Sender<wire::RelayPart>,
    mut answers: Streaming<wire::RelayPart>,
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
        while let Ok(Some(part)) = answers.message().await {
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
