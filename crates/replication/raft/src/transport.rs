//! Connections to the other nodes.
//!
//! Each peer has three connections, so that a heartbeat never waits behind megabytes. The gRPC control channel is for elections,
//! heartbeats and other small calls. The gRPC bulk channel is for snapshots and the server's own traffic. The multiplexed
//! connection ([`rivermark_mux`]) is for log entries and forwarded commands.
//! All connect when they are first used, and again after a failure, directly or through another node
//! ([`crate::transport::relay`]). All send pings or keepalives even when idle. Without them, a connection that is half-open after
//! a network failure would stay dead for good.
//!
//! On a slow link, a ping waits behind the megabytes that were sent before it. So the bulk channel has a long ping
//! timeout. It is closed when the node stops responding on the control channel, or when the dialer detects a stall
//! ([`Dialer::detects_stalls`]).

pub(crate) mod dialer;
pub(crate) mod heartbeats;
pub(crate) mod relay;
pub(crate) mod severable;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::TryFutureExt;
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use rivermark_mux::{self as mux, Silence};
use rivermark_types::NodeId;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

use crate::transport::dialer::Dialer;
use crate::transport::relay::RelayDialer;
use crate::transport::severable::severable;

/// Covers both the direct connection, which is tried first, and relays.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// The bulk channel is silent while the cluster is idle, so each of its pings wakes two nodes.
const BULK_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Applies to the bulk channel, where a ping may wait behind seconds of data.
const BULK_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// The channels to the other nodes. A node gets new ones when its address changes.
pub struct Peers {
    /// Random, and never zero. It tells two processes with one node id apart.
    process: u64,
    relay: Arc<RelayDialer>,
    links: RwLock<BTreeMap<NodeId, Link>>,
}

struct Link {
    address: String,
    bulk: Channel,
    control: Channel,
    mux: Arc<mux::Client>,
    /// A change here resets the connections of `bulk` and `mux`.
    reset: watch::Sender<()>,
    /// A change here resets the connections of `control`.
    reset_control: watch::Sender<()>,
}

impl Link {
    /// A stream stays on its connection for as long as that is open, even if another node answers on it.
    fn disconnect(&self) {
        self.reset.send_replace(());
        self.reset_control.send_replace(());
    }
}

impl Peers {
    /// `own` is this node. `cluster` is the low half of the cluster's id, and zero until the cluster is known.
    pub(crate) fn new(own: NodeId, dialer: Arc<dyn Dialer>, cluster: Arc<AtomicU64>) -> Self {
        let process = rivermark_store::ReplicaNumbers::draw();
        Self { process, relay: Arc::new(RelayDialer::new(own, dialer, cluster)), links: RwLock::default() }
    }

    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    /// Returns the bulk channel to a node, or `None` if its address is not known.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        self.links.read().get(&node).map(|link| link.bulk.clone())
    }

    /// Returns the control channel to a node, or `None` if its address is not known.
    pub fn control(&self, node: NodeId) -> Option<Channel> {
        self.links.read().get(&node).map(|link| link.control.clone())
    }

    /// Returns the client of the multiplexed connection to a node, or `None` if its address is not known.
    pub fn mux(&self, node: NodeId) -> Option<Arc<mux::Client>> {
        self.links.read().get(&node).map(|link| Arc::clone(&link.mux))
    }

    /// Returns the address that a node's channels lead to.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.links.read().get(&node).map(|link| link.address.clone())
    }

    /// Returns a new channel to an address that never uses a relay. The peer has to authenticate as the host of `name`.
    pub fn direct_channel(&self, address: &str, name: &str) -> Option<Channel> {
        Some(self.direct(&Endpoint::from_shared(format!("http://{address}")).ok()?, address, name))
    }

    fn direct(&self, endpoint: &Endpoint, address: &str, name: &str) -> Channel {
        let relay = Arc::clone(&self.relay);
        let address = address.to_owned();
        let name = name.to_owned();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let relay = Arc::clone(&relay);
            let address = address.clone();
            let name = name.clone();
            async move { relay.connect_direct(address, name).await.map(TokioIo::new) }
        }))
    }

    /// Closes the connections to a node's address, at which another node has responded. A name may have been reassigned
    /// since.
    pub(crate) fn disconnect(&self, node: NodeId) {
        if let Some(link) = self.links.read().get(&node) {
            link.disconnect();
        }
    }

    /// Closes the bulk and the multiplexed connection to a node that no longer responds.
    pub(crate) fn disconnect_bulk(&self, node: NodeId) {
        if let Some(link) = self.links.read().get(&node) {
            link.reset.send_replace(());
        }
    }

    pub(crate) fn relay(&self) -> &RelayDialer {
        &self.relay
    }

    /// Returns the nodes whose addresses are known.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.links.read().keys().copied().collect()
    }

    /// Sets the addresses of these nodes and forgets all other nodes.
    pub(crate) fn update<'a>(&self, nodes: impl Iterator<Item = (NodeId, &'a str)>) {
        let mut links = self.links.write();
        let mut known = std::mem::take(&mut *links);
        for (node, address) in nodes {
            let link = match known.remove(&node) {
                Some(link) if link.address == address => Some(link),
                outdated => {
                    outdated.iter().for_each(Link::disconnect);
                    self.link(node, address)
                }
            };
            links.extend(link.map(|link| (node, link)));
        }
        for node in known.into_keys().filter(|node| !links.contains_key(node)) {
            self.relay.forget(node);
        }
    }

    fn link(&self, node: NodeId, address: &str) -> Option<Link> {
        let endpoint = match Endpoint::from_shared(format!("http://{address}")) {
            Ok(endpoint) => endpoint,
            Err(error) => {
                tracing::error!(address, %error, "invalid peer address");
                return None;
            }
        };
        let mut endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        if self.relay.dialer().sends_pings() {
            endpoint = endpoint
                .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(KEEPALIVE_TIMEOUT)
                .keep_alive_while_idle(true);
        }
        let [reset, reset_control] = [(); 2].map(watch::Sender::new);
        let dial = |reset: &watch::Sender<()>| {
            let relay = Arc::clone(&self.relay);
            let address = address.to_owned();
            let reset = reset.clone();
            move || {
                let connecting = Arc::clone(&relay).connect(node, address.clone());
                let reset = reset.subscribe();
                connecting.map_ok(|connection| severable(connection, reset))
            }
        };
        let open_channel = |endpoint: &Endpoint, reset: &watch::Sender<()>| {
            let dial = dial(reset);
            endpoint.connect_with_connector_lazy(tower::service_fn(move |_| dial().map_ok(TokioIo::new)))
        };
        let silence = if self.relay.dialer().sends_pings() { Silence::Closes } else { Silence::IsTolerated };
        self.relay.register(node, self.direct(&endpoint, address, address));
        let mut bulk_endpoint = endpoint.clone();
        if self.relay.dialer().sends_pings() && self.relay.dialer().detects_stalls() {
            bulk_endpoint = bulk_endpoint
                .http2_keep_alive_interval(BULK_KEEPALIVE_INTERVAL)
                .keep_alive_timeout(BULK_KEEPALIVE_TIMEOUT);
        }
        Some(Link {
            address: address.to_owned(),
            bulk: open_channel(&bulk_endpoint, &reset),
            control: open_channel(&endpoint, &reset_control),
            mux: Arc::new(mux::Client::new(dial(&reset), CONNECT_TIMEOUT, silence)),
            reset,
            reset_control,
        })
    }
}
