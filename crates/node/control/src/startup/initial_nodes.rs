//! Diagnoses why a node cannot reach its `initial-nodes`. Replication only knows that a node is unreachable, but a
//! typo, a firewall and a wrong secret each need a different fix.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_config::InitialNode;
use rivermark_raft::Dialer;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_types::NodeId;
use rivermark_wire::peer::StatusRequest;
use rivermark_wire::peer::peer_client::PeerClient;
use tokio::time::{sleep, timeout};

use crate::node::Node;

const LOG_TARGET: &str = "rivermark_server::startup::initial_nodes";
/// Nodes that start together find each other before the first try.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

enum Fault {
    NoAddress(io::Error),
    NoConnection(io::Error),
    HandshakeFailed(io::Error),
    NotANode,
    OtherNode(u64),
}

/// Tries the initial nodes until this node knows its cluster. The findings go to the log and to `/readyz`.
pub async fn diagnose(node: Arc<Node>, dialer: Arc<dyn Dialer>) {
    let Node { config, cluster, lifetime, .. } = &*node;
    let examine_one = async |listed: InitialNode| {
        let fault = probe(cluster, &*dialer, &listed).await.err()?;
        Some(explain(&listed, &fault, (listed.id == config.node_id).then_some(config.rpc_address)))
    };
    let tries = async {
        loop {
            sleep(PROBE_INTERVAL).await;
            let found = join_all(config.bootstrap_nodes().into_iter().map(&examine_one)).await;
            let found: Vec<String> = found.into_iter().flatten().collect();
            let mut known = lifetime.unreachable_reasons.lock();
            for reason in found.iter().filter(|reason| !known.contains(reason)) {
                tracing::warn!(target: LOG_TARGET, "{reason}");
            }
            *known = found;
        }
    };
    let mut topology = cluster.watch_topology();
    tokio::select! {
        () = tries => {}
        _ = topology.wait_for(|topology| topology.cluster_id().is_some()) => {}
        () = lifetime.closing.cancelled() => {}
    }
}

async fn probe(cluster: &ClusterHandle, dialer: &dyn Dialer, listed: &InitialNode) -> Result<(), Fault> {
    let address = &listed.rpc_address;
    // A lookup may take longer than a step, and its failure needs a different fix than an unresponsive host.
    rivermark_dial::resolve(address).await.map_err(Fault::NoAddress)?;
    let connection = with_timeout(dialer.connect(address.clone())).await.map_err(Fault::NoConnection)?;
    let id = NodeId::new(listed.id);
    let Some(channel) = cluster.raft.peers().control(id).filter(|_| id != cluster.id()) else {
        return Ok(());
    };
    drop(with_timeout(dialer.secure(address.clone(), connection)).await.map_err(Fault::HandshakeFailed)?);
    match timeout(STEP_TIMEOUT, PeerClient::new(channel).status(StatusRequest::default())).await {
        Ok(Ok(answer)) if answer.get_ref().id == listed.id => Ok(()),
        Ok(Ok(answer)) => Err(Fault::OtherNode(answer.get_ref().id)),
        _ => Err(Fault::NotANode),
    }
}

async fn with_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STEP_TIMEOUT, step).await?
}

/// `own_listener` is given if the listed node is this one.
fn explain(listed: &InitialNode, fault: &Fault, own_listener: Option<SocketAddr>) -> String {
    const CORRECT: &str = "correct its rpc-address in initial-nodes";
    const COMPARE: &str = "Check that initial-nodes has its rpc-address (by default port 16379), and that all nodes have the \
        same cluster-secret and tls-cluster";
    let reason = match (fault, own_listener) {
        (Fault::NoAddress(error), _) => format!("{error}, or {CORRECT}"),
        (Fault::NoConnection(error), Some(listener)) => {
            format!("{error}. That is this node, which listens on {listener}: {CORRECT}, on every node")
        }
        (Fault::NoConnection(error), None) => match error.kind() {
            ErrorKind::ConnectionRefused => format!("connection refused. Start that node, or {CORRECT}"),
            ErrorKind::TimedOut => {
                format!("connection timed out. Check its machine and the firewall, or {CORRECT}")
            }
            _ => format!("{error}. Check the name and the network, or {CORRECT}"),
        },
        (Fault::HandshakeFailed(error), _) => {
            format!("the handshake between nodes failed ({error}). {COMPARE}")
        }
        (Fault::NotANode, _) => {
            format!(
                "the service at that address does not respond like a Rivermark node. {COMPARE}. Nodes without a secret must run as the same user"
            )
        }
        (Fault::OtherNode(other), _) => {
            format!("that address belongs to node {other}. Give each node its own node-id, or {CORRECT}")
        }
    };
    format!("cannot reach node {} at {}: {reason}", listed.id, listed.rpc_address)
}
