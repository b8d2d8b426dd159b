//! The node as a sentinel: it follows the master that [`rivermark_router::sentinel`] chooses, and publishes each change.
//!
//! Replies and events come from the same value, so a subscriber is notified whenever an address that it was given is
//! replaced.

mod names;

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_config::AddressView;
use rivermark_protocol::Frame;
use rivermark_router::cluster_view::Endpoint;
use rivermark_router::{Transport, sentinel};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::names::MasterNames;
use crate::clients::Client;
use crate::clients::pubsub::Subscriptions;
use crate::cluster::external::translate_endpoint;
use crate::cluster::handle::ClusterHandle;

pub struct Sentinel {
    cluster: Arc<ClusterHandle>,
    plain_master: watch::Sender<Option<Endpoint>>,
    tls_master: watch::Sender<Option<Endpoint>>,
    pub names: Mutex<MasterNames>,
}

/// A connection's position in the changes of the master. Changes that it has not taken are merged, so nothing queues up.
#[derive(Debug)]
pub struct EventCursor {
    master: watch::Receiver<Option<Endpoint>>,
    announced: Option<Endpoint>,
}

impl Sentinel {
    /// `names` is the setting `sentinel-names`.
    pub fn new(cluster: Arc<ClusterHandle>, names: &[String]) -> Self {
        Self {
            cluster,
            plain_master: Default::default(),
            tls_master: Default::default(),
            names: Mutex::new(MasterNames::new(names)),
        }
    }

    /// Follows the cluster until the node stops.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let raft = &self.cluster.raft;
        let mut topology = raft.topology();
        let mut leaders = raft.leaders();
        let mut up = raft.peers_up();
        loop {
            self.update(Transport::Plain);
            self.update(Transport::Tls);
            let changed = tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                changed = up.changed() => changed,
                changed = leaders.changed() => changed,
                changed = topology.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// `None` until this node has reached a quorum.
    pub fn master(&self, transport: Transport) -> Option<Endpoint> {
        self.update(transport).borrow().clone()
    }

    pub fn subscribe(&self, transport: Transport) -> EventCursor {
        let mut master = self.update(transport).subscribe();
        let announced = master.borrow_and_update().clone();
        EventCursor { master, announced }
    }

    /// The messages for a subscriber after [`EventCursor::changed`].
    pub fn take_messages(
        &self,
        cursor: &mut EventCursor,
        subscriptions: &Subscriptions,
        client: &Client,
        view: AddressView<'_>,
    ) -> Vec<Frame> {
        let Some(new) = cursor.master.borrow_and_update().clone() else { return Vec::new() };
        let old = cursor.announced.replace(new.clone());
        if old.as_ref() == Some(&new) {
            return Vec::new();
        }
        let old = old.as_ref().unwrap_or(&new);
        let is_down = !self.cluster.observation().is_reachable(old.node);
        let shown = [old, &new].map(|node| translate_endpoint(view, node));
        let [old, new] = shown.map(|node| format!("{} {}", host_for(client, &node), node.port));
        let mut messages = Vec::new();
        for name in self.names.lock().all() {
            if is_down {
                messages.extend(subscriptions.messages_of_event("+sdown", format!("master {name} {old}")));
            }
            messages.extend(subscriptions.messages_of_event("+switch-master", format!("{name} {old} {new}")));
        }
        messages
    }

    fn update(&self, transport: Transport) -> &watch::Sender<Option<Endpoint>> {
        let master = match transport {
            Transport::Plain => &self.plain_master,
            Transport::Tls => &self.tls_master,
        };
        master.send_if_modified(|master| {
            let previous = master.as_ref().map(|master| master.node);
            let chosen =
                sentinel::master(&self.cluster.topology(), &self.cluster.observation(), transport, previous);
            std::mem::replace(master, chosen) != *master
        });
        master
    }
}

impl EventCursor {
    /// Resolves when the master has changed.
    pub async fn changed(&mut self) {
        if self.master.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// A single node may advertise 0.0.0.0. A client reaches it at the address that it has connected to.
pub fn host_for(client: &Client, node: &Endpoint) -> String {
    if node.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
        client.local().ip().to_canonical().to_string()
    } else {
        node.host.clone()
    }
}
