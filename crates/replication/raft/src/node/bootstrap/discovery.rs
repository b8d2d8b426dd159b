//! Finds out which process is which node, where it is, and whether this process may be the node that it claims to be.
//!
//! The topology's addresses come first. Others are probed only while a node does not respond there, so a cluster in
//! which every node is reachable sends no probes. [`rules`] decides, and this file probes and acts.

pub(crate) mod contacts;
pub(crate) mod name;
pub(crate) mod probe;
pub(crate) mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_store::ClusterId;
use rivermark_tasks::Ticker;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::NodeId;
use rivermark_wire::raft as wire;
use tokio::time::Instant;

use self::contacts::{CallGuard, Contacts};
use self::probe::probe;
use self::rules::{CallerInfo, LocalIdentity, Offer, PeerIdentity, ProbeResult};
use crate::error::FatalError;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::lifetime::Lifetime;
use crate::node::options::{InitialCluster, Role};
use crate::node::peers::source_address;
use crate::transport::Peers;

const INTERVAL: Duration = Duration::from_millis(500);
/// How long a node that has started looks for its own cluster before another one can make it stop.
const CONFLICT_GRACE: Duration = Duration::from_secs(2);

pub(crate) struct Discovery {
    pub(crate) own: LocalIdentity,
    pub(crate) role: Role,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) listening_since: OnceLock<Instant>,
    pub(crate) bootstrap_delay: Duration,
    pub(crate) is_address_wrong: AtomicBool,
    pub(crate) contacts: Arc<Contacts>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) lifetime: Arc<Lifetime>,
}

impl Discovery {
    fn cluster(&self) -> Option<u128> {
        self.directory.cluster().map(ClusterId::get).or(self.view.topology().cluster_id())
    }

    /// Must be called when the node is about to answer calls.
    pub(crate) fn begin_listening(&self) {
        self.listening_since.get_or_init(Instant::now);
    }

    fn listened_for(&self) -> Duration {
        self.listening_since.get().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Whether the node has been reachable for so long that the members of an existing cluster would have called it.
    pub(crate) fn has_listened(&self) -> bool {
        self.listened_for() >= self.bootstrap_delay
    }

    fn is_configured(&self, address: &str) -> bool {
        self.initial.nodes.iter().any(|node| node.rpc_address == address)
    }

    fn candidates(&self) -> BTreeMap<NodeId, Vec<String>> {
        rules::candidates(&self.own, &self.view.topology(), &self.initial.nodes, &self.contacts.callers())
    }

    /// Points the channel of each node at its best known address.
    pub(crate) fn update_addresses(&self) {
        let candidates = self.candidates();
        let overrides = self.contacts.overrides();
        self.peers.update(candidates.iter().map(|(node, addresses)| {
            let found = overrides.get(node).filter(|found| addresses.contains(found));
            (*node, found.unwrap_or(&addresses[0]).as_str())
        }));
    }

    /// Returns the request with which this node starts watching a peer.
    pub(crate) fn request_to(&self, peer: NodeId) -> wire::WatchTopologyRequest {
        let topology = self.view.topology();
        let are_members = [self.own.node, peer].iter().all(|node| topology.node(*node).is_some());
        wire::WatchTopologyRequest {
            from_node: self.own.node.get(),
            process: self.own.process,
            rpc_address: self.own.address.clone(),
            to_member: if are_members && self.role == Role::Replica { peer.get() } else { 0 },
            wants_changes: true,
            local_ip: source_address::own(&self.peers),
        }
    }

    /// Registers a process that starts watching this one. Also returns the address of any other process that runs with
    /// its node id.
    pub(crate) async fn accept(
        &self,
        request: wire::WatchTopologyRequest,
    ) -> (Option<CallGuard>, Option<String>) {
        if request.from_node == 0 {
            return (None, None);
        }
        let caller = CallerInfo {
            node: NodeId::new(request.from_node),
            process: request.process,
            address: Some(request.rpc_address).filter(|address| !address.is_empty()),
            is_member: request.to_member == self.own.node.get(),
        };
        let obstacle = caller.bootstrap_obstacle(&self.initial.node_ids());
        let guard = self.contacts.register(caller.clone(), obstacle);
        (Some(guard), self.duplicate_of(&caller).await)
    }

    /// The stream from a machine that has lost power stays open for a moment, so only a fresh response proves a
    /// duplicate.
    async fn duplicate_of(&self, caller: &CallerInfo) -> Option<String> {
        if !self.view.peers.is_connected_to_other_process(caller.node, caller.process) {
            return None;
        }
        let recorded = self.view.topology().node(caller.node)?.rpc_address.clone();
        let found = probe(&self.peers, &recorded).await?;
        if found.process == caller.process {
            self.view.peers.record_process(caller.node, found.process);
            return None;
        }
        found.answers_for(caller.node, self.cluster()).then_some(recorded)
    }

    /// Checks that no other process runs with this node's id at the address in the topology.
    ///
    /// # Errors
    /// One does.
    pub(crate) async fn check_id_is_free(&self, topology: &Topology) -> Result<(), FatalError> {
        let recorded = topology.node(self.own.node).map(|node| &node.rpc_address);
        match recorded.filter(|recorded| **recorded != self.own.address) {
            Some(recorded) => self.answers_at(recorded).await.map(drop),
            None => Ok(()),
        }
    }

    /// Whether this process responds at an address.
    ///
    /// # Errors
    /// Another process responds there with this node's id.
    async fn answers_at(&self, address: &str) -> Result<bool, FatalError> {
        match probe(&self.peers, address).await {
            Some(found) if found.process == self.own.process => Ok(true),
            Some(found) if found.answers_for(self.own.node, self.cluster()) => Err(self.duplicate(address)),
            _ => Ok(false),
        }
    }

    /// A member that reaches its peers but is contacted by none may be advertising the wrong address.
    async fn check_own_address(&self) -> Result<(), FatalError> {
        let topology = self.view.topology();
        let is_called = self.contacts.callers().iter().any(|caller| topology.node(caller.node).is_some());
        let is_suspect =
            topology.node(self.own.node).is_some() && !is_called && !self.view.peers.up().borrow().is_empty();
        let is_wrong = is_suspect && !self.answers_at(&self.own.address).await?;
        if !self.is_address_wrong.swap(is_wrong, Ordering::Relaxed) && is_wrong {
            tracing::error!("{}", rules::wrong_address(&self.own));
        }
        Ok(())
    }

    /// Returns the cause and the fix if this node is unreachable at its advertised address.
    pub(crate) fn address_problem(&self) -> Option<String> {
        self.is_address_wrong.load(Ordering::Relaxed).then(|| rules::wrong_address(&self.own))
    }

    pub(crate) fn duplicate(&self, address: &str) -> FatalError {
        FatalError::Identity(rules::duplicate_node(self.own.node, address))
    }

    /// Decides whether this node, which belongs to no cluster, joins that of a peer.
    pub(crate) fn may_join(&self, peer: NodeId, identity: &PeerIdentity) -> bool {
        let Some(cluster) = identity.cluster else { return false };
        let offer = Offer {
            cluster,
            has_member: self.role == Role::Router || identity.members.contains_key(&self.own.node),
            is_configured: self.peers.address(peer).is_some_and(|address| self.is_configured(&address)),
        };
        let offer = (!identity.is_displaced()).then_some(offer);
        let all = self.contacts.set_offer(peer, offer);
        let decision =
            match offer {
                Some(offer) => rules::check_offer(offer, &all, self.has_listened()),
                None => Err("its cluster has it at another address, so it may have the wrong data directory"
                    .to_owned()),
            };
        self.contacts.set_refusal(peer, decision.clone().err());
        decision.is_ok()
    }

    /// Discards a peer's offer.
    pub(crate) fn forget_offer(&self, peer: NodeId) {
        self.contacts.set_offer(peer, None);
        self.contacts.set_refusal(peer, None);
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self: Arc<Self>, ticker: Ticker) {
        let stopping = self.lifetime.stopping();
        let rounds = async {
            let mut ticks = ticker.ticks(INTERVAL);
            loop {
                ticks.tick().await;
                self.find_moved_nodes().await;
                if let Err(error) = self.find_conflicts().await.and(self.check_own_address().await) {
                    return self.lifetime.fail(error);
                }
            }
        };
        tokio::select! {
            () = rounds => {}
            () = stopping.cancelled() => {}
        }
    }

    /// Looks for the nodes that do not answer at their most trusted address. One that was found elsewhere is looked for again
    /// in each round, so that the process at the recorded address wins if it returns.
    async fn find_moved_nodes(&self) {
        let before = self.contacts.overrides();
        let cluster = self.cluster();
        let mut sought = self.candidates();
        sought.retain(|node, addresses| {
            addresses.len() > 1 && (before.contains_key(node) || !self.view.peers.is_up(*node))
        });
        let searches = sought.iter().map(async |(node, addresses)| {
            let answers = join_all(addresses.iter().map(|address| probe(&self.peers, address))).await;
            let is_node = |found: &Option<PeerIdentity>| {
                found.as_ref().is_some_and(|found| found.answers_for(*node, cluster))
            };
            let first = answers.iter().position(is_node).filter(|position| *position > 0)?;
            Some((*node, addresses[first].clone()))
        });
        let found: BTreeMap<NodeId, String> = join_all(searches).await.into_iter().flatten().collect();
        if found != before {
            for (node, address) in found.iter().filter(|(node, address)| before.get(node) != Some(address)) {
                tracing::info!(%node, address, "found peer at a new address");
            }
            self.contacts.set_overrides(found);
            self.update_addresses();
        }
    }

    /// Looks for other clusters that count this node as a member.
    ///
    /// # Errors
    /// A majority of such a cluster answers, and no majority of this node's own.
    async fn find_conflicts(&self) -> Result<(), FatalError> {
        let Some(cluster) = self.cluster().filter(|_| !mutants::is_on(Mutant::IgnoreCluster)) else {
            return Ok(());
        };
        let suspects = self.suspects();
        let answers = join_all(suspects.iter().map(|(_, address)| probe(&self.peers, address))).await;
        let probe_results = suspects.iter().zip(&answers).filter_map(|((expected, address), identity)| {
            let expected = *expected;
            let is_configured = self.is_configured(address);
            Some(ProbeResult { expected, address, is_configured, identity: identity.as_ref()? })
        });
        let conflicts = rules::conflicts(&self.own, cluster, &probe_results.collect::<Vec<_>>());
        let before = self.contacts.set_conflicts(conflicts.clone());
        for conflict in &conflicts {
            if before.iter().all(|known| known.cluster != conflict.cluster) {
                let cluster = ClusterId::new(conflict.cluster);
                let nodes = &conflict.nodes;
                tracing::error!(%cluster, ?nodes, "another cluster has this node as a member");
            }
            if conflict.is_majority && !self.has_majority() && self.listened_for() >= CONFLICT_GRACE {
                let path = self.directory.path().display().to_string();
                return Err(FatalError::Identity(rules::wrong_cluster(&path, cluster, conflict)));
            }
        }
        Ok(())
    }

    fn has_majority(&self) -> bool {
        rules::has_majority(self.own.node, &self.view.topology(), &self.view.peers.up().borrow())
    }

    /// The processes that may belong to another cluster: callers that this node is not watching and, while its own
    /// cluster is unreachable, its initial nodes.
    fn suspects(&self) -> BTreeSet<(NodeId, String)> {
        let states = &self.view.peers;
        let callers = self.contacts.callers().into_iter().filter(|caller| {
            caller.is_member
                && (!states.is_up(caller.node)
                    || states.is_connected_to_other_process(caller.node, caller.process))
        });
        let mut suspects: BTreeSet<_> =
            callers.filter_map(|caller| Some((caller.node, caller.address?))).collect();
        if self.role == Role::Replica && !self.has_majority() {
            let silent =
                self.initial.nodes.iter().filter(|node| node.id != self.own.node && !states.is_up(node.id));
            suspects.extend(silent.map(|node| (node.id, node.rpc_address.clone())));
        }
        suspects
    }
}
