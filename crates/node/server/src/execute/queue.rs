//! The router's share of policies: default policies, redrive and CLOSEWAIT.

pub(crate) mod close_wait;
mod redrive;

use rivermark_cluster::{Command as ClusterCommand, Rejection};
use rivermark_commands::Command;
use rivermark_protocol::commands::parsed::QueueRequest;
use rivermark_protocol::reply::policy::defaults;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::limits::DEFAULT_POLICIES_MAX;

use crate::cluster::reply::internal;
use crate::execute::config_command::as_partly_applied;
use crate::node::Node;

pub async fn execute(node: &Node, request: QueueRequest) -> Result<Frame, ReplyError> {
    match request {
        QueueRequest::Redrive { target, count, from, ids } => {
            redrive::execute(&node.shards, &target, count, from, ids).await
        }
        QueueRequest::ListDefaults => Ok(defaults(node.cluster.current_topology().await?.default_policies())),
        QueueRequest::SetDefault(policy) => {
            change_defaults(node, ClusterCommand::SetDefaultPolicy(*policy)).await.map(|()| Frame::OK)
        }
        QueueRequest::RemoveDefault(pattern) => {
            let existed = node
                .cluster
                .current_topology()
                .await?
                .default_policies()
                .iter()
                .any(|known| known.pattern == pattern);
            if existed {
                change_defaults(node, ClusterCommand::RemoveDefaultPolicy(pattern)).await?;
            }
            Ok(Frame::Integer(existed.into()))
        }
    }
}

/// Changes the cluster's metadata, then tells every shard, so that the change holds for whatever is created after the reply.
async fn change_defaults(node: &Node, command: ClusterCommand) -> Result<(), ReplyError> {
    match node.cluster.change(command).await? {
        Ok(_) => {}
        Err(Rejection::TooManyDefaultPolicies) => {
            return Err(ReplyError::TooManyDefaultPolicies(DEFAULT_POLICIES_MAX.to_string().into()));
        }
        Err(rejection) => return Err(internal(rejection)),
    }
    let info = Command::ClusterInfo(Box::new(node.cluster.topology().cluster_info()));
    node.shards.propose(info).await.map(drop).map_err(as_partly_applied)
}
