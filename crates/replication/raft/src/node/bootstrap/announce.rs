//! Tells the cluster what only this node knows: that the cluster now exists, which shards have found their first leader, and
//! where this node can be reached.
//!
//! Each step compares what the topology says with what is true, and may be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivermark_cluster::command::{Bootstrap, UpdateNode};
use rivermark_cluster::topology::FIRST_VERSION;
use rivermark_cluster::{Command, Machine, Node, Outcome, Topology};
use rivermark_store::{ClusterId, ReplicaNumbers};
use rivermark_types::{NodeId, ShardId};

use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataFolder;
use crate::node::hosted::HostedReplicas;
use crate::node::metadata::MetadataProposer;
use crate::node::options::InitialCluster;
use crate::node::peers::node_info::SPOKEN;

pub(crate) struct Announcer {
    pub(crate) node: NodeId,
    /// `None` on a router.
    pub(crate) advertised: Option<Node>,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) folder: Arc<DataFolder>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) metadata: Arc<MetadataProposer>,
}

impl Announcer {
    pub(crate) async fn run(&self, topology: &Topology) {
        self.bootstrap(topology).await;
        self.supersede_lost_topology().await;
        self.announce_addresses(topology).await;
        self.mark_founded(topology).await;
    }

    /// Creates the cluster if this node is the first leader of the metadata shard.
    async fn bootstrap(&self, topology: &Topology) {
        if topology.cluster_id().is_some() {
            return;
        }
        let Some(replica) = self.hosted.get(ShardId::METADATA) else { return };
        if replica.with_machine(is_founded) || !replica.is_leader() {
            return;
        }
        let InitialCluster { nodes, shards, replication } = (*self.initial).clone();
        // A founding that the first release began has no list of founders, from which the id would follow.
        let cluster_id = self.folder.cluster().map_or_else(|| ReplicaNumbers::draw().into(), ClusterId::get);
        // The node that decided on the founding has heard all the others, and none of them speaks less than it does.
        let version = nodes.iter().filter_map(|node| self.view.peers.speaks(node.id)).fold(SPOKEN, u32::min);
        let bootstrap = Bootstrap { cluster_id, nodes, shards, replication };
        let command = match version {
            ..=FIRST_VERSION => Command::Bootstrap(bootstrap),
            _ => Command::BootstrapAt { bootstrap, version },
        };
        match self.metadata.propose_here(&command).await {
            Ok(outcome) => tracing::info!(?outcome, "bootstrap"),
            Err(error) => tracing::warn!(%error, "bootstrap, trying again"),
        }
    }

    /// Tells the cluster where this node can be reached, if that has changed.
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
            tracing::warn!(%error, "this node's new addresses are not known yet, trying again");
        }
    }

    /// Makes the metadata shard's topology prevail over one from a history that the shard has lost with a restored directory.
    ///
    /// Nodes take the topology with the greatest epoch, so the leader raises its own past that one. Only a change does that, and
    /// removing and restoring its own HTTP address is one that every release understands.
    async fn supersede_lost_topology(&self) {
        let Some(replica) = self.hosted.get(ShardId::METADATA).filter(|replica| replica.is_leader()) else {
            return;
        };
        let implied = self.view.implied_epoch();
        let current = || replica.with_machine(|machine: &Machine| machine.topology());
        // Earlier releases drop what they do not know from the topologies that they pass on.
        if current().epoch() >= implied || current().cluster_id().is_none() || !self.view.peers.speak_alike()
        {
            return;
        }
        // A follower may have applied an entry before this leader did.
        let Ok(Ok(mut epoch)) =
            self.metadata.propose_here(&Command::nothing()).await.map(Outcome::into_result)
        else {
            return;
        };
        let Some(own) = current().node(self.node).cloned().filter(|_| epoch < implied) else { return };
        tracing::warn!(epoch, implied, "a topology with lost changes is in circulation; superseding it");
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

    /// Tells the cluster which shards have found their first leader, if it is this node.
    async fn mark_founded(&self, topology: &Topology) {
        let leads = |shard: &ShardId| self.hosted.get(*shard).is_some_and(|replica| replica.is_leader());
        let new = topology.shards().values().filter(|shard| !shard.is_founded);
        let founded: BTreeSet<ShardId> = new.map(|shard| shard.id).filter(leads).collect();
        if founded.is_empty() {
            return;
        }
        if let Err(error) = self.metadata.propose(&Command::MarkFounded(founded)).await {
            tracing::warn!(%error, "founded shards are not known as such yet, trying again");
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

fn is_founded(machine: &Machine) -> bool {
    machine.topology().cluster_id().is_some()
}
