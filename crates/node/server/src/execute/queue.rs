//! The router's share of policies: the cluster version that they need, default policies, redrive and CLOSEWAIT.

pub(crate) mod close_wait;
mod redrive;

use std::sync::Arc;

use rivermark_cluster::{Command as ClusterCommand, Rejection, Topology};
use rivermark_commands::command::Step;
use rivermark_commands::{Command, Query};
use rivermark_protocol::commands::parsed::QueueRequest;
use rivermark_protocol::reply::policy::defaults;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_router::by_shard;
use rivermark_stream::dump_needs_queues;
use rivermark_types::limits::DEFAULT_POLICIES_MAX;
use rivermark_types::{StreamKey, versions};

use crate::cluster::policies::cluster_info;
use crate::cluster::reply::{internal, unroutable};
use crate::execute::config_command::as_partly_applied;
use crate::node::Node;

/// Whether a replica of an earlier release would stop at a command, or apply it differently.
#[inline]
pub fn needs_queues(command: &Command) -> bool {
    match command {
        Command::Queue(_) => true,
        Command::Restore(restore) => dump_needs_queues(&restore.payload),
        _ => false,
    }
}

/// A query of a transaction enters the log as well.
pub fn step_needs_queues(step: &Step) -> bool {
    match step {
        Step::Command(command) => needs_queues(command),
        Step::Query(query) => matches!(query, Query::XInfoPolicy(..) | Query::XRangeDelayed(_)),
    }
}

/// Completes the cluster's upgrade if necessary, also at the shards of these keys.
///
/// # Errors
/// A node runs an earlier release, or does not answer.
pub async fn enable(node: &Node, keys: Vec<StreamKey>) -> Result<(), ReplyError> {
    let required = node.cluster.require_version(versions::QUEUES).await;
    required.map_err(|reason| ReplyError::UpgradeIncomplete(reason.into()))?;
    for share in by_shard(keys, &node.shards.topology()).map_err(unroutable)? {
        node.shards.announce_version(share.shard).await;
    }
    Ok(())
}

pub async fn execute(node: &Node, request: QueueRequest) -> Result<Frame, ReplyError> {
    match request {
        QueueRequest::Redrive(source, count) => redrive::execute(&node.shards, &source, count).await,
        QueueRequest::ListDefaults => Ok(defaults(current_topology(node).await?.default_policies())),
        QueueRequest::SetDefault(policy) => {
            change_defaults(node, ClusterCommand::SetDefaultPolicy(*policy)).await.map(|()| Frame::OK)
        }
        QueueRequest::RemoveDefault(pattern) => {
            let existed =
                current_topology(node).await?.default_policies().iter().any(|known| known.pattern == pattern);
            if existed {
                change_defaults(node, ClusterCommand::RemoveDefaultPolicy(pattern)).await?;
            }
            Ok(Frame::Integer(existed.into()))
        }
    }
}

/// The topology that this node knows may lack a default that was just set through another one.
async fn current_topology(node: &Node) -> Result<Arc<Topology>, ReplyError> {
    node.cluster.change(ClusterCommand::noop()).await?.map_err(internal)?;
    Ok(node.cluster.topology())
}

/// Changes the cluster's metadata, then tells every shard, so that the change holds for whatever is created after the reply.
async fn change_defaults(node: &Node, command: ClusterCommand) -> Result<(), ReplyError> {
    enable(node, Vec::new()).await?;
    match node.cluster.change(command).await? {
        Ok(_) => {}
        Err(Rejection::TooManyDefaultPolicies) => {
            return Err(ReplyError::TooManyDefaultPolicies(DEFAULT_POLICIES_MAX.to_string().into()));
        }
        Err(rejection) => return Err(internal(rejection)),
    }
    let info = Command::ClusterInfo(Box::new(cluster_info(&node.cluster.topology())));
    node.shards.propose(info).await.map(drop).map_err(as_partly_applied)
}
