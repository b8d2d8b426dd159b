//! Reports certificates with which a restarted node could not join.

use std::sync::Arc;
use std::time::Duration;

use rivermark_inspect::status::{Finding, Kind};
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::security::tls::{Certificates, PeerCheck};
use tokio_util::sync::CancellationToken;

/// How soon a reload is noticed.
const INTERVAL: Duration = Duration::from_millis(500);

pub struct CertificateCheck {
    certificates: Arc<Certificates>,
    cluster: Arc<ClusterHandle>,
    peers: PeerCheck,
}

impl CertificateCheck {
    pub(crate) fn new(certificates: Arc<Certificates>, cluster: Arc<ClusterHandle>) -> Self {
        Self { certificates, cluster, peers: PeerCheck::default() }
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let mut ticks = self.cluster.raft.ticks(INTERVAL);
        let rounds = async {
            while self.certificates.for_nodes().is_some() {
                ticks.tick().await;
                let topology = self.cluster.topology();
                let peers = topology.nodes().values().filter(|node| node.id != self.cluster.id());
                let addresses = peers.map(|node| (node.id, node.rpc_address.clone())).collect();
                self.peers.run(&self.certificates, addresses).await;
            }
        };
        stopping.run_until_cancelled(rounds).await;
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let id = self.cluster.id();
        let topology = self.cluster.topology();
        let check_name =
            |()| topology.node(id).map_or(Ok(()), |own| self.certificates.check_name(&own.rpc_address));
        let mut findings = Vec::new();
        if let Err(error) = self.certificates.check().and_then(check_name) {
            let what = format!("new TLS connections to node {id} fail: {error}");
            findings.push(Finding::new(
                Kind::Certificate,
                what,
                "replace its certificate before you restart any node",
            ));
        }
        if let Some(error) = self.certificates.unusable_files() {
            let what = format!(
                "node {id} keeps its previous certificates, because it cannot use its files: {error}"
            );
            findings.push(Finding::new(
                Kind::Certificate,
                what,
                "correct the files before you restart the node",
            ));
        }
        for (peer, reason) in self.peers.refusals() {
            let what = format!("new TLS connections from node {id} to node {peer} fail: {reason}");
            let advice = "before you restart any node, put the CAs of all nodes into each `tls-ca-cert-file`, and the host of each \
                node's RPC address into its certificate";
            findings.push(Finding::new(Kind::Certificate, what, advice));
        }
        findings
    }
}
