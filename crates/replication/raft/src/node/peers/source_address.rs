//! Reaches a peer at the IP address from which it calls, while its name still leads elsewhere. A restarted pod has a new address,
//! and name servers cache the old one.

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

/// The `local_ip` of this node's requests.
pub(crate) fn own(peers: &Peers) -> String {
    let ip = rivermark_dial::local_ip().filter(|_| peers.relay().dialer().uses_name_service());
    ip.map(|ip| ip.to_string()).unwrap_or_default()
}

/// Starts to use the caller's IP address if that is needed. Drop the result when the call ends, because the address may then pass
/// to another process.
pub(crate) fn follow(
    peers: &Arc<Peers>,
    request: &wire::WatchTopologyRequest,
    source: Option<SocketAddr>,
) -> Option<AbortOnDropHandle<()>> {
    let node = NodeId::new(request.from_node);
    let name = peers.address(node).filter(|known| *known == request.rpc_address)?;
    if !peers.relay().dialer().uses_name_service() || name.parse::<SocketAddr>().is_ok() {
        return None;
    }
    let port: u16 = name.rsplit_once(':')?.1.parse().ok()?;
    let stated: Option<IpAddr> = request.local_ip.parse().ok();
    let ips = stated.into_iter().chain(source.map(|source| source.ip().to_canonical()));
    let mut candidates: Vec<SocketAddr> = ips.map(|ip| SocketAddr::new(ip, port)).collect();
    candidates.dedup();
    let caller = Caller { peers: Arc::clone(peers), node, process: request.process, name };
    Some(AbortOnDropHandle::new(spawn(async move {
        if let Some(_in_force) = caller.find(&candidates).await {
            sleep(OVERRIDE_DURATION).await;
        }
    })))
}

struct Caller {
    peers: Arc<Peers>,
    node: NodeId,
    process: u64,
    /// Its advertised `host:port`.
    name: String,
}

impl Caller {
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
