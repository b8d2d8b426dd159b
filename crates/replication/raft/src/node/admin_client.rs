//! A client for programs that are not cluster nodes: it reads the topology and proposes changes to it.
//!
//! The client connects to the nodes' RPC port, and is trusted like a node. If the nodes use TLS between them, it needs
//! one of their certificates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rivermark_cluster::{Command, Node, Outcome, Rejection, Topology};
use rivermark_store::ReplicaNumbers;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_types::versions::PROTOCOL_VERSION;
use rivermark_types::{NodeId, ShardId, UnixMillis};
use rivermark_wire::peer::peer_client::PeerClient;
use rivermark_wire::peer::{NodeStatus, StatusRequest};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use crate::error::ProposeError;
use crate::node::metadata::{propose_over, propose_round_robin};
use crate::node::peers::node_info::NodeInfo;
use crate::node::recovery::assessment::{RecoveryPlan, RecoveryRefusal, assess};
use crate::node::recovery::known::KnownRecoveries;
use crate::node::version::{ROUTERS_KNOWN_AFTER, check_support, check_upgrade_window};
use crate::replica::convert::low_half;
use crate::transport::Peers;
use crate::transport::dialer::Dialer;

const RETRY_MAX: Duration = Duration::from_secs(15);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A reset visits every deadline and every pending entry of its shard.
const RESET_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it may take to notice that a node has started.
const PEERS_UP_TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A node verifies its snapshot before it responds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct AdminClient {
    dialer: Arc<dyn Dialer>,
    peers: Peers,
    addresses: Mutex<BTreeMap<NodeId, String>>,
    /// The low half of the cluster's id.
    cluster: u64,
    recoveries: Mutex<KnownRecoveries>,
}

/// Why a node must not be called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableNode {
    #[error("node {0} is not responding, or has not joined the cluster")]
    Silent(NodeId),
    #[error(
        "node {0} has missed `rivermark cluster recover`, and may serve the data from before it: make sure that the node from which \
         the shards were recovered is running, and that the two can reach each other"
    )]
    MissedRecovery(NodeId),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// No node accepted the change in time. It may still take effect.
    #[error("no node confirmed the request within {RETRY_MAX:?}: {0}")]
    Unreachable(ProposeError),
    #[error("the reachable nodes have not received the latest topology yet; try again")]
    Outdated,
    /// Contains the cause for each node.
    #[error(
        "this command needs a node's RPC port, and this machine reaches none at the addresses that the nodes advertise. Run it \
         where they can be reached, such as on a node's machine or in its container (`docker exec`, `kubectl exec`), or \
         publish the ports and list them in the nodes' `external-addresses`:{0}"
    )]
    NoConnection(String),
    /// Contains an address that accepts connections.
    #[error(
        "{0} accepts connections, but no node answered on its RPC port. This command needs the `cluster-secret` or the \
         certificate of a node: name a configuration that has it with --config, or set RIVERMARK_CLUSTER_SECRET to what \
         `rivermark secret --show` prints in a node's container. A node without either admits only its own user and root"
    )]
    NotAdmitted(String),
}

impl AdminClient {
    /// `nodes` maps each node to its RPC address.
    pub fn new(dialer: Arc<dyn Dialer>, cluster_id: u128, nodes: &BTreeMap<NodeId, String>) -> Self {
        let cluster = low_half(cluster_id);
        // The program is not a node, so it has no id.
        let peers = Peers::new(NodeId::default(), Arc::clone(&dialer), Arc::new(AtomicU64::new(cluster)));
        peers.update(nodes.iter().map(|(node, address)| (*node, address.as_str())));
        Self { dialer, peers, addresses: nodes.clone().into(), cluster, recoveries: Mutex::default() }
    }

    /// Adds the nodes that have joined since the client was created, at the addresses that they advertise.
    pub fn add_nodes_of(&self, topology: &Topology) {
        let mut addresses = self.addresses.lock();
        for node in topology.nodes().values() {
            addresses.entry(node.id).or_insert_with(|| node.rpc_address.clone());
        }
        self.peers.update(addresses.iter().map(|(node, address)| (*node, address.as_str())));
    }

    /// For a program that runs for long: also takes the address of a node that advertises another one than it did `before`.
    pub fn follow_nodes(&self, before: &Topology, topology: &Topology) {
        let has_moved = |id: NodeId| {
            topology.node(id).map(|it| &it.rpc_address) != before.node(id).map(|it| &it.rpc_address)
        };
        self.addresses.lock().retain(|node, _| !has_moved(*node));
        self.add_nodes_of(topology);
    }

    /// Checks that the cluster's nodes will be able to talk to a node that has not joined yet. Returns its protocol
    /// version, and the other cluster that its data directory belongs to, if there is one.
    ///
    /// # Errors
    /// A human-readable reason why it does not respond.
    pub async fn probe_node(&self, node: &Node) -> Result<(u32, Option<u128>), String> {
        let cluster = Arc::new(AtomicU64::new(self.cluster));
        let peers = Peers::new(NodeId::default(), Arc::clone(&self.dialer), cluster);
        peers.update([(node.id, node.rpc_address.as_str())].into_iter());
        let channel = peers.control(node.id).ok_or("invalid address")?;
        let mut client = RaftClient::new(channel);
        let answer = async {
            client.watch_topology(wire::WatchTopologyRequest::default()).await?.get_mut().message().await
        };
        match tokio::time::timeout(RESPONSE_TIMEOUT, answer).await {
            Ok(Ok(update)) => {
                let info = NodeInfo::from_wire(&update.ok_or("it is shutting down")?);
                Ok((info.protocol_version, info.cluster.filter(|cluster| low_half(*cluster) != self.cluster)))
            }
            Ok(Err(status)) => Err(root_cause(&status)),
            Err(_) => Err(format!("no response within {RESPONSE_TIMEOUT:?}")),
        }
    }

    /// The protocol version of each member, or `None` if it does not respond.
    pub(crate) async fn supported_versions(&self, topology: &Topology) -> BTreeMap<NodeId, Option<u32>> {
        let probes = topology.nodes().values().map(|node| async {
            let rpc_address = self.addresses.lock().get(&node.id).unwrap_or(&node.rpc_address).clone();
            let probed = self.probe_node(&Node { rpc_address, ..node.clone() }).await;
            (node.id, probed.ok().map(|(supported, _)| supported))
        });
        join_all(probes).await.into_iter().collect()
    }

    pub async fn statuses(&self) -> BTreeMap<NodeId, Option<NodeStatus>> {
        let requests = self.peers.nodes().into_iter().map(|node| async move {
            let call = async {
                PeerClient::new(self.peers.control(node)?).status(StatusRequest::default()).await.ok()
            };
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.ok().flatten();
            (node, response.map(tonic::Response::into_inner))
        });
        join_all(requests).await.into_iter().collect()
    }

    /// Returns the newest topology that any node knows.
    ///
    /// # Errors
    /// No node returned one.
    pub async fn topology(&self) -> Result<Topology, AdminError> {
        let topologies = join_all(self.peers.nodes().into_iter().map(|node| self.topology_of(node))).await;
        match topologies.into_iter().flatten().max_by_key(Topology::epoch) {
            Some(topology) => Ok(topology),
            None => Err(self.diagnose().await),
        }
    }

    /// `None` if the node does not respond, or does not belong to the cluster.
    pub(crate) async fn topology_of(&self, node: NodeId) -> Option<Topology> {
        let mut client =
            RaftClient::new(self.peers.control(node)?).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let call = async {
            let mut updates = client.watch_topology(wire::WatchTopologyRequest::default()).await.ok()?;
            updates.get_mut().message().await.ok().flatten()
        };
        let update = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.ok().flatten()?;
        let topology = Topology::decode(&update.topology).ok()?;
        if topology.cluster_id().map(low_half) != Some(self.cluster) {
            return None;
        }
        self.recoveries.lock().note_response(node, &topology);
        Some(topology)
    }

    /// Makes [`Self::check_node`] require the recoveries in a topology that the client has not read itself.
    pub fn note_recoveries(&self, topology: &Topology) {
        self.recoveries.lock().note(topology);
    }

    /// Checks that a node knows of every recovery that this client does. It asks the node unless it has shown that before.
    ///
    /// # Errors
    /// What the node reads may be outdated, and what it acknowledges may be lost.
    pub async fn check_node(&self, node: NodeId) -> Result<(), UnusableNode> {
        let is_informed = || self.recoveries.lock().is_informed(node);
        if is_informed() || mutants::is_on(Mutant::TrustOldVoters) {
            return Ok(());
        }
        Box::pin(self.topology_of(node)).await.ok_or(UnusableNode::Silent(node))?;
        if is_informed() { Ok(()) } else { Err(UnusableNode::MissedRecovery(node)) }
    }

    pub(crate) fn target(&self, shard: ShardId, node: NodeId) -> wire::Target {
        wire::Target { shard: shard.get(), to_node: node.get(), cluster: self.cluster, ..Default::default() }
    }

    /// Finds out why no node responds. gRPC errors do not distinguish a failed connection from rejected credentials.
    async fn diagnose(&self) -> AdminError {
        let addresses = self.addresses.lock().clone();
        let attempts = addresses
            .values()
            .map(|address| tokio::time::timeout(RESPONSE_TIMEOUT, self.dialer.connect(address.clone())));
        let attempts = join_all(attempts).await;
        let mut causes = String::new();
        for ((node, address), attempt) in addresses.iter().zip(attempts) {
            let cause = match attempt {
                Ok(Ok(_)) => return AdminError::NotAdmitted(address.clone()),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no connection within {RESPONSE_TIMEOUT:?}"),
            };
            causes += &format!("\n  node {node} at {address}: {cause}");
        }
        AdminError::NoConnection(causes)
    }

    /// Returns a topology that has every change that was acknowledged before the call.
    ///
    /// # Errors
    /// The metadata has no leader, or has just lost it.
    pub async fn current_topology(&self) -> Result<Topology, AdminError> {
        let epoch = self.change(&Command::noop()).await?;
        Some(self.topology().await?).filter(|topology| topology.epoch() >= epoch).ok_or(AdminError::Outdated)
    }

    /// Like [`Self::propose`], but returns the epoch at which the change is visible.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn change(&self, command: &Command) -> Result<u64, AdminError> {
        Ok(self.decide(command).await?.into_result()?)
    }

    /// Returns a channel to a node for large messages, or `None` if the node is unknown.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        self.peers.channel(node)
    }

    /// Proposes a change until a leader of the metadata has decided on it. Returns whether there was anything to change.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn propose(&self, command: &Command) -> Result<bool, AdminError> {
        match self.decide(command).await? {
            Outcome::Changed { .. } => Ok(true),
            Outcome::Unchanged { .. } | Outcome::Found { .. } | Outcome::Progress { .. } => Ok(false),
            Outcome::Rejected(rejection) => Err(AdminError::Rejected(rejection)),
        }
    }

    async fn decide(&self, command: &Command) -> Result<Outcome, AdminError> {
        let nodes = || self.peers.nodes();
        let outcome =
            propose_round_robin(RETRY_MAX, || None, nodes, |node| self.propose_at(node, command)).await;
        outcome.map_err(AdminError::Unreachable)
    }

    async fn propose_at(&self, node: NodeId, command: &Command) -> Result<Outcome, ProposeError> {
        const NOT_LEADER: ProposeError = ProposeError::NotLeader { leader: None };
        self.check_node(node).await.map_err(|_| NOT_LEADER)?;
        let channel = self.peers.control(node).ok_or(NOT_LEADER)?;
        propose_over(channel, self.target(ShardId::METADATA, node), command).await
    }

    /// Sets a shard's time back to that of its replicas' clocks. Returns by how many milliseconds, and that time.
    ///
    /// # Errors
    /// A human-readable reason. The call may be repeated.
    pub async fn reset_time(&self, topology: &Topology, shard: ShardId) -> Result<(u64, UnixMillis), String> {
        self.add_nodes_of(topology);
        let ask = async |node: &NodeId| {
            self.check_node(*node).await.ok()?;
            let request = wire::ResetTimeRequest { target: Some(self.target(shard, *node)) };
            timeout(RESET_TIMEOUT, RaftClient::new(self.channel(*node)?).reset_time(request)).await.ok()
        };
        let mut reason = "its leader does not respond".to_owned();
        for response in join_all(topology.nodes().keys().map(ask)).await.into_iter().flatten() {
            match response.map(tonic::Response::into_inner) {
                Ok(reset) => return Ok((reset.back_ms, UnixMillis::new(reset.now_ms))),
                Err(status) if status.code() == Code::FailedPrecondition => {
                    status.message().clone_into(&mut reason)
                }
                Err(_) => {}
            }
        }
        Err(reason)
    }
}

impl AdminClient {
    /// Raises the cluster to the version of this release, unless it has that version.
    ///
    /// # Errors
    /// A message that names what to upgrade or to start.
    pub async fn finish_upgrade(&self) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let topology = self.topology().await.map_err(|error| error.to_string())?;
            check_upgrade_window(&topology)?;
            if topology.version() >= PROTOCOL_VERSION {
                return Ok(());
            }
            let mut nodes = self.supported_versions(&topology).await;
            let mut routers = Vec::new();
            let mut knows_routers = false;
            for (node, status) in self.statuses().await {
                let Some(status) = status else {
                    nodes.insert(node, None);
                    continue;
                };
                knows_routers |= Duration::from_millis(status.uptime_ms) >= ROUTERS_KNOWN_AFTER;
                routers.extend(status.routers);
            }
            match check_support(&nodes, &routers) {
                Ok(()) if knows_routers => {
                    let raise = Command::RaiseVersion {
                        version: PROTOCOL_VERSION,
                        supported_by: nodes.into_keys().collect(),
                    };
                    let recorded = self.propose(&raise).await;
                    return recorded.map(drop).map_err(|error| {
                        format!("the upgrade of the cluster could not be recorded: {error}")
                    });
                }
                Ok(()) if began.elapsed() < PEERS_UP_TIMEOUT + ROUTERS_KNOWN_AFTER => {}
                Ok(()) => {
                    return Err(
                        "all nodes have just started, and may not know every router: try again".to_owned()
                    );
                }
                Err(_) if nodes.values().any(Option::is_none) && began.elapsed() < PEERS_UP_TIMEOUT => {}
                Err(reason) => return Err(reason),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// The steps of a recovery that an operator's program takes.
impl AdminClient {
    /// Finds out what a recovery of a shard would do. It changes nothing.
    ///
    /// # Errors
    /// See [`RecoveryRefusal`].
    pub async fn plan_recovery(
        &self,
        topology: &Topology,
        shard: ShardId,
    ) -> Result<RecoveryPlan, RecoveryRefusal> {
        self.add_nodes_of(topology);
        let inspect = async |node: &NodeId| {
            // A node that hangs would take the whole timeout.
            self.topology_of(*node).await?;
            let request = wire::InspectReplicaRequest { target: Some(self.target(shard, *node)) };
            let mut client = RaftClient::new(self.channel(*node)?);
            Some(timeout(RECOVERY_TIMEOUT, client.inspect_replica(request)).await.ok()?.ok()?.into_inner())
        };
        let responses = join_all(topology.nodes().keys().map(inspect)).await;
        assess(
            topology,
            shard,
            &topology.nodes().keys().copied().zip(responses).collect(),
            ReplicaNumbers::draw,
        )
    }

    /// The time of a node's own clock, and how far that is ahead of the other nodes' as far as it has last known them. `None` if the
    /// node does not respond.
    pub async fn read_clock(&self, node: NodeId) -> Option<(UnixMillis, i64)> {
        let request = wire::InspectReplicaRequest { target: Some(self.target(ShardId::METADATA, node)) };
        let mut client = RaftClient::new(self.channel(node)?);
        let response = timeout(RESET_TIMEOUT, client.inspect_replica(request)).await.ok()?.ok()?.into_inner();
        let time = if response.own_ms == 0 { response.now_ms } else { response.own_ms };
        Some((UnixMillis::new(time), response.clock_ahead_ms))
    }

    /// Returns once the survivor is about to lead.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn recover(&self, plan: &RecoveryPlan) -> Result<(), RecoveryError> {
        let shard = plan.recover.recovery.shard;
        let node = plan.inspected.node();
        let command = Command::Recover(Box::new(plan.recover.clone()));
        if shard != ShardId::METADATA {
            self.change(&command).await?;
        }
        let request = wire::RecoverRequest {
            target: Some(self.target(shard, node)),
            replica: plan.inspected.get(),
            command: command.encode(),
        };
        let failed = |reason: &str| RecoveryError::NotTakenOver(node, reason.to_owned());
        let mut client = RaftClient::new(self.channel(node).ok_or_else(|| failed("it has no address"))?);
        let response = timeout(RECOVERY_TIMEOUT, client.recover(request)).await;
        response
            .map_err(|_| failed("it did not respond"))?
            .map(drop)
            .map_err(|status| failed(status.message()))
    }
}

/// Returns the message of the innermost error. The errors around it only say that something failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    #[error("the recovery could not be recorded: {0}")]
    NotRecorded(#[from] AdminError),
    #[error("node {0} did not take over the shard: {1}. Nothing was deleted: run the command again")]
    NotTakenOver(NodeId, String),
}
