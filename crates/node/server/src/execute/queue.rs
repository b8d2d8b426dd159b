//! The router's share of policies: default policies, redrive and CLOSEWAIT.

pub(crate) mod close_wait;
mod redrive;

use std::sync::Arc;

use rivermark_cluster::{Command as ClusterCommand, Rejection, Topology};
use rivermark_commands::command::QueueCommand;
use rivermark_commands::query::GroupsExist;
use rivermark_commands::{Command, Outcome, Query, Rejection as Refusal};
use rivermark_protocol::commands::parsed::QueueRequest;
use rivermark_protocol::reply::policy::defaults;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_raft::Need;
use rivermark_types::limits::DEFAULT_POLICIES_MAX;
use rivermark_types::versions;

use crate::cluster::reply::internal;
use crate::cluster::settings::cluster_info;
use crate::execute::config_command::as_partly_applied;
use crate::node::{Node, upgrade};

/// Why the shard would refuse the cluster's first policy. Such a command must not end the option to downgrade.
pub async fn refusal_of_first_policy(node: &Node, command: &Command) -> Result<Option<Refusal>, ReplyError> {
    let Command::Queue(command) = command else { return Ok(None) };
    if matches!(**command, QueueCommand::SetImporting { is_importing: true, .. })
        || node.shards.version() >= versions::QUEUES
        || current_topology(node).await?.version() >= versions::QUEUES
    {
        return Ok(None);
    }
    let keys = vec![command.key().clone()];
    let is_missing = node.shards.query(Query::Exists(keys.clone())).await? == Outcome::Integer(0);
    let QueueCommand::SetGroupPolicy { target, change } = &**command else {
        return Ok(is_missing.then_some(Refusal::NoSuchKey));
    };
    let group = Query::GroupsExist(GroupsExist { keys, group: target.group.clone() });
    Ok(if is_missing {
        Some(Refusal::KeyRequiredByXGroup)
    } else if matches!(node.shards.query(group).await?, Outcome::Rejected(_)) {
        Some(Refusal::NoGroup(target.key.clone(), target.group.clone()))
    } else if change.dead_letter.as_ref().is_some_and(|name| !name.is_empty() && name == target.key.name()) {
        Some(Refusal::DeadLetterIsSource)
    } else {
        change.applied_to(None).err()
    })
}

pub async fn execute(node: &Node, request: QueueRequest) -> Result<Frame, ReplyError> {
    match request {
        QueueRequest::Redrive { target, count, from, ids } => {
            redrive::execute(&node.shards, &target, count, from, ids).await
        }
        QueueRequest::ListDefaults => Ok(defaults(current_topology(node).await?.default_policies())),
        QueueRequest::SetDefault(policy) => {
            upgrade::prepare(node, Need::Required(policy.version()), Vec::new()).await?;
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
