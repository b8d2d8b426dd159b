//! Looks for an existing cluster at the addresses of `discovery-name`.
//!
//! If all initial nodes lose their disks while the other members are down, nobody calls them. But an orchestrator knows that those
//! members exist, and publishes their addresses under one name. So an empty node does not bootstrap until each has answered.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::node::bootstrap::discovery::Discovery;
use crate::node::bootstrap::discovery::probe::probe_as;
use crate::node::bootstrap::discovery::rules::{PeerIdentity, discovery_obstacle};

const INTERVAL: Duration = Duration::from_millis(250);

/// Runs for as long as this node may bootstrap a cluster.
pub(crate) async fn run(discovery: Arc<Discovery>, name: String) {
    let rounds = async {
        while discovery.directory.info.borrow().empty_directory.is_some() {
            discovery.contacts.set_discovery_obstacle(look(&discovery, &name).await);
            tokio::time::sleep(INTERVAL).await;
        }
    };
    discovery.lifetime.stopping().run_until_cancelled(rounds).await;
}

async fn look(discovery: &Discovery, name: &str) -> Option<String> {
    let addresses = match rivermark_dial::resolve(name).await {
        Ok(destination) => destination.addresses().to_vec(),
        Err(error) => return Some(format!("discovery-name: {error}")),
    };
    let answers = join_all(addresses.iter().map(|address| ask(discovery, *address, name))).await;
    discovery_obstacle(name, addresses.into_iter().zip(answers).collect())
}

/// With TLS, the node's certificate is one that all nodes share, or it has the name that leads to them all.
async fn ask(discovery: &Discovery, address: SocketAddr, name: &str) -> Option<PeerIdentity> {
    let address = address.to_string();
    match probe_as(&discovery.peers, &address, &discovery.own.address).await {
        None => probe_as(&discovery.peers, &address, name).await,
        found => found,
    }
}
