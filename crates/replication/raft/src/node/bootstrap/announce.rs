//! Records in the metadata the facts that only this node knows: that the cluster now exists, which shards have elected
//! their first leader, and this node's addresses and zone. A node that the goal includes also adds itself.
//!
//! Each step compares the topology with the actual state, and is idempotent.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_cluster::command::{Bootstrap, UpdateNode};
use rivermark_cluster::topology::FIRST_VERSION;
use rivermark_cluster::{Command, Machine, Node, Outcome, Shard, Topology};
use rivermark_store::{ClusterId, ReplicaNumbers};
use rivermark_types::{NodeId, ShardId};

use crate::node::bootstrap::founder::is_forming;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::metadata::MetadataProposer;
use crate::node::options::InitialCluster;
use crate::node::version::check_upgrade_window;

pub(crate) struct Announcer {
    pub(crate) node: NodeId,
    /// `None` on a router.
    pub(crate) advertised: Option<Node>,
    pub(crate) zone: String,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) metadata: Arc<MetadataProposer>,
}

impl Announcer {
    pub(crate) async fn run(&self, topology: &Topology) {
        self.bootstrap(topology).await;
        self.supersede_lost_topology().await;
        self.announce_addresses(topology).await;
        self.join_or_announce_zone(topology).await;
        self.mark_bootstrapped(topology).await;
    }

    /// Creates the cluster if this node is the first leader of the metadata shard.
    async fn bootstrap(&self, topology: &Topology) {
        if topology.cluster_id().is_some() {
            return;
        }
        let Some(replica) = self.hosted.get(ShardId::METADATA) else { return };
        if replica.with_machine(has_cluster) || !replica.is_leader() {
            return;
        }
        let InitialCluster { nodes, shards, replication } = (*self.initial).clone();
        // A bootstrap begun by the first release has no list of initial members from which to derive the id.
        let cluster_id =
            self.directory.cluster().map_or_else(|| ReplicaNumbers::draw().into(), ClusterId::get);
        // The node that decided to bootstrap has heard from all the others, and none supports a lower version than it
        // does.
        let version = nodes
            .iter()
            .filter_map(|node| self.view.peers.protocol_version(node.id))
            .fold(self.directory.protocol_version(), u32::min);
        let bootstrap = Bootstrap { cluster_id, nodes, shards, replication };
        let command = match version {
            ..=FIRST_VERSION => Command::Bootstrap(bootstrap),
            _ => Command::BootstrapAt { bootstrap, version },
        };
        match self.metadata.propose_here(&command).await {
            Ok(outcome) => tracing::info!(?outcome, "applied the cluster bootstrap command"),
            Err(error) => tracing::warn!(%error, "cannot commit the cluster bootstrap; retrying"),
        }
    }

    /// Records this node's addresses in the topology if they have changed.
    async fn announce_addresses(&self, topology: &Topology) {
        let Some(own) = &self.advertised else { return };
        let Some(known) = topology.node(self.node) else { return };
        let is_same = known.rpc_address == own.rpc_address
            && known.resp_address == own.resp_address
            && known.resp_tls_address == own.resp_tls_address
            && known.http_address == own.http_address;
        if is_same {
            return;
        }
        if let Err(error) = self.metadata.propose(&update_node(own)).await {
            tracing::warn!(%error, "cannot record this node's new addresses in the topology; retrying");
        }
    }

    async fn join_or_announce_zone(&self, topology: &Topology) {
        let Some(own) = &self.advertised else { return };
        if check_upgrade_window(topology).is_err() {
            return;
        }
        let command = match topology.node(self.node) {
            None if topology.goal().includes(self.node) => {
                Command::Join { node: own.clone(), zone: self.zone.clone() }
            }
            Some(_) if topology.zone(self.node) != self.zone => {
                Command::SetZone { node: self.node, zone: self.zone.clone() }
            }
            _ => return,
        };
        match self.metadata.propose(&command).await.map(Outcome::into_result) {
            Ok(Ok(_)) => tracing::info!(zone = self.zone, "recorded this node in the topology"),
            Ok(Err(rejection)) => tracing::warn!(%rejection, "cannot record this node in the topology"),
            Err(error) => tracing::warn!(%error, "cannot record this node in the topology; retrying"),
        }
    }

    /// Makes the metadata shard's topology win over one from a history that the shard lost when a directory was
    /// restored.
    ///
    /// Nodes adopt the topology with the greatest epoch, so the leader raises its epoch past the other one. Only a
    /// change raises the epoch, and every release understands removing and restoring the leader's own HTTP address.
    async fn supersede_lost_topology(&self) {
        let Some(replica) = self.hosted.get(ShardId::METADATA).filter(|replica| replica.is_leader()) else {
            return;
        };
        let implied = self.view.implied_epoch();
        let current = || replica.with_machine(|machine: &Machine| machine.topology());
        // Earlier releases drop unknown fields from the topologies that they forward.
        if current().epoch() >= implied
            || current().cluster_id().is_none()
            || !self.view.peers.all_on_version(self.directory.protocol_version())
        {
            return;
        }
        // A follower may have applied an entry before this leader did.
        let Ok(Ok(mut epoch)) = self.metadata.propose_here(&Command::noop()).await.map(Outcome::into_result)
        else {
            return;
        };
        if epoch >= implied {
            return;
        }
        let Some(own) = current().node(self.node).cloned() else { return };
        tracing::warn!(
            epoch,
            implied,
            "nodes hold a topology with changes that the metadata shard has lost; raising the epoch to supersede it"
        );
        let http_address = if own.http_address.is_empty() { own.rpc_address.clone() } else { String::new() };
        let changed = Node { http_address, ..own.clone() };
        while epoch < implied {
            for node in [&changed, &own] {
                match self.metadata.propose_here(&update_node(node)).await {
                    Ok(Outcome::Changed { epoch: raised }) => epoch = raised,
                    _ => return,
                }
            }
        }
    }

    /// Marks the new shards that this node leads as bootstrapped. One that began with a single voter must have all by then.
    async fn mark_bootstrapped(&self, topology: &Topology) {
        let is_ready = |shard: &&Shard| {
            let leader = self.hosted.get(shard.id).filter(|replica| replica.is_leader());
            leader.is_some_and(|leader| {
                let has_all = || leader.voters() == shard.replicas.iter().copied().collect();
                !is_forming(shard) || (has_all() && leader.status().is_membership_committed)
            })
        };
        let new = topology.shards().values().filter(|shard| !shard.is_bootstrapped);
        let bootstrapped: BTreeSet<ShardId> = new.filter(is_ready).map(|shard| shard.id).collect();
        if bootstrapped.is_empty() {
            return;
        }
        if let Err(error) = self.metadata.propose(&Command::MarkBootstrapped(bootstrapped)).await {
            tracing::warn!(%error, "cannot mark shards as bootstrapped; retrying");
        }
    }
}

fn update_node(node: &Node) -> Command {
    Command::UpdateNode(UpdateNode {
        node: node.id,
        rpc_address: node.rpc_address.clone(),
        resp_address: node.resp_address.clone(),
        resp_tls_address: node.resp_tls_address.clone(),
        http_address: node.http_address.clone(),
    })
}

fn has_cluster(machine: &Machine) -> bool {
    machine.topology().cluster_id().is_some()
}
