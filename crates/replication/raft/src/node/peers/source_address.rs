//! Reaches a peer at the IP address from which it calls, while its name still leads elsewhere. A restarted pod has a new address,
//! and name servers cache the old one. Nobody calls a router, so it takes the address from the peer's response to a relayed call.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rivermark_dial::Override;
use rivermark_tasks::spawn;
use rivermark_types::NodeId;
use rivermark_wire::raft as wire;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::node::bootstrap::discovery::probe::{probe, probe_as};
use crate::transport::Peers;

/// A name that is correct answers well within this time.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than names are usually cached. A name that is still wrong by then is a mistake, which must not stay hidden.
const OVERRIDE_DURATION: Duration = Duration::from_secs(300);

/// The `local_ip` of this node's requests and updates.
pub(crate) fn own(peers: &Peers) -> String {
    let ip = rivermark_dial::local_ip().filter(|_| peers.relay().dialer().uses_name_service());
    ip.map(|ip| ip.to_string()).unwrap_or_default()
}

/// Keeps a peer's IP address in use. Drop it when the peer is gone, because the address may then pass to another process.
pub(crate) type Following = AbortOnDropHandle<()>;

/// Starts to use the caller's IP address if that is needed.
pub(crate) fn follow_caller(
    peers: &Arc<Peers>,
    request: &wire::WatchTopologyRequest,
    source: Option<SocketAddr>,
) -> Option<Following> {
    let ips = request.local_ip.parse().into_iter().chain(source.map(|source| source.ip().to_canonical()));
    follow(peers, NodeId::new(request.from_node), request.process, &request.rpc_address, ips)
}

/// Starts to use the IP address of a peer that has responded through a relay. A quick rollout restarts that relay too before any
/// name is current.
pub(crate) fn follow_relayed(peers: &Arc<Peers>, update: &wire::TopologyUpdate) -> Option<Following> {
    let node = NodeId::new(update.node);
    let ip: IpAddr = update.local_ip.parse().ok()?;
    if !peers.relay().relayed_peers().contains(&node) {
        return None;
    }
    follow(peers, node, update.process, &update.rpc_address, std::iter::once(ip))
}

fn follow(
    peers: &Arc<Peers>,
    node: NodeId,
    process: u64,
    advertised: &str,
    ips: impl Iterator<Item = IpAddr>,
) -> Option<Following> {
    let name = peers.address(node).filter(|known| known == advertised)?;
    if !peers.relay().dialer().uses_name_service() || name.parse::<SocketAddr>().is_ok() {
        return None;
    }
    let port: u16 = name.rsplit_once(':')?.1.parse().ok()?;
    let mut candidates: Vec<SocketAddr> = ips.map(|ip| SocketAddr::new(ip, port)).collect();
    candidates.dedup();
    let peer = Peer { peers: Arc::clone(peers), node, process, name };
    Some(AbortOnDropHandle::new(spawn(async move {
        if let Some(_in_force) = peer.find(&candidates).await {
            sleep(OVERRIDE_DURATION).await;
        }
    })))
}

struct Peer {
    peers: Arc<Peers>,
    node: NodeId,
    process: u64,
    /// Its advertised `host:port`.
    name: String,
}

impl Peer {
    async fn find(&self, candidates: &[SocketAddr]) -> Option<Override> {
        let Self { peers, node, process, name } = self;
        if let Some(known) = Override::of(name).filter(|known| candidates.contains(&known.address())) {
            return Some(known);
        }
        if timeout(NAME_TIMEOUT, self.answers_by_name()).await == Ok(true) {
            return None;
        }
        for candidate in candidates {
            // The call may have come through a relay, a proxy or NAT.
            let found = probe_as(peers, &candidate.to_string(), name).await;
            if found.is_some_and(|found| found.process == *process) {
                tracing::info!(%node, name, address = %candidate, "the peer's name is outdated; using the address from which it calls");
                return Some(Override::set(name, *candidate));
            }
        }
        None
    }

    /// Any process with the node's id counts, so that a duplicate cannot take the place of a running node.
    async fn answers_by_name(&self) -> bool {
        probe(&self.peers, &self.name).await.is_some_and(|found| found.node == Some(self.node))
    }
}
