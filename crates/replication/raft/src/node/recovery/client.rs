//! The steps of a recovery that an operator's program takes.

use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::{Command, Topology};
use rivermark_store::ReplicaNumbers;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::time::timeout;

use super::assessment::{RecoveryPlan, RecoveryRefusal, assess};
use crate::node::admin_client::{AdminClient, AdminError};

/// A node verifies its snapshot before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    #[error("the recovery could not be recorded: {0}")]
    NotRecorded(#[from] AdminError),
    #[error("node {0} did not take over the shard: {1}. Nothing was deleted: run the command again")]
    NotTakenOver(NodeId, String),
}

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
            Some(timeout(RESPONSE_TIMEOUT, client.inspect_replica(request)).await.ok()?.ok()?.into_inner())
        };
        let responses = join_all(topology.nodes().keys().map(inspect)).await;
        assess(
            topology,
            shard,
            &topology.nodes().keys().copied().zip(responses).collect(),
            ReplicaNumbers::draw,
        )
    }

    /// Returns once the survivor is about to lead.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn recover(&self, plan: &RecoveryPlan) -> Result<(), RecoveryError> {
        let (shard, node) = (plan.recover.recovery.shard, plan.inspected.node());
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
        let response = timeout(RESPONSE_TIMEOUT, client.recover(request)).await;
        response
            .map_err(|_| failed("it did not respond"))?
            .map(drop)
            .map_err(|status| failed(status.message()))
    }
}
