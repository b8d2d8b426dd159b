//! Starts replicas.

use std::sync::Arc;

use rivermark_store::ReplicaNumbers;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{ReplicaId, ShardId};

use crate::error::ReplicaError;
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::options::InitialCluster;
use crate::node::recovery::fence::quarantine_if_fenced;
use crate::replica::Replica;
use crate::replica::engine::ReplicaContext;

pub(crate) struct ReplicaStarter {
    pub(crate) context: ReplicaContext,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
}

impl ReplicaStarter {
    /// Returns the running replica of a shard, and starts it if necessary. Returns `None` if the replica is damaged or
    /// may not start yet.
    pub(crate) async fn start(&self, shard: ShardId) -> Result<Option<Arc<Replica>>, ReplicaError> {
        if let Some(replica) = self.hosted.get(shard) {
            return Ok(Some(replica));
        }
        if self.hosted.is_damaged(shard)
            || quarantine_if_fenced(&self.view.topology(), &self.directory, &self.hosted, shard)
        {
            return Ok(None);
        }
        let number = self.number_of(shard).await?;
        match Replica::start(shard, ReplicaId::new(self.context.node, number), self.context.clone()).await {
            Ok(replica) => {
                self.hosted.add(Arc::clone(&replica));
                Ok(Some(replica))
            }
            Err(ReplicaError::Corrupt(what)) => {
                self.hosted.quarantine(shard, what);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The number of this node's replica of a shard. A replica that starts with an empty log after its shard was
    /// bootstrapped gets a new one.
    async fn number_of(&self, shard: ShardId) -> Result<u64, ReplicaError> {
        let holds_data = self.directory.holds_data(shard) || mutants::is_on(Mutant::ReuseReplicaIds);
        let topology = self.view.topology();
        let is_added =
            topology.shard(shard).is_some_and(|known| known.founder.is_some() || known.is_unused());
        let began_here = !is_added && self.initial.initial_replicas(shard).contains(&self.context.node);
        let may_stay = |number: &u64| {
            holds_data || topology.admits_replica(shard, ReplicaId::new(self.context.node, *number))
        };
        if let Some(known) = self.directory.replica_number(shard, holds_data, began_here).filter(may_stay) {
            return Ok(known);
        }
        let number = topology.tag_number(shard, ReplicaNumbers::draw());
        self.directory.set_replica_number(shard, number).await?;
        Ok(number)
    }
}
