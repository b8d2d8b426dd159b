//! The router's share of policies: default policies, redrive and CLOSEWAIT.

pub(crate) mod close_wait;
mod redrive;

use std::sync::Arc;

use rivermark_cluster::{Command as ClusterCommand, Rejection, Topology};
use rivermark_commands::command::{GroupRef, QueueCommand, XNack};
use rivermark_commands::policy::GroupPolicy;
use rivermark_commands::query::GroupsExist;
use rivermark_commands::{Command, Outcome, Query, Rejection as Refusal};
use rivermark_protocol::commands::parsed::QueueRequest;
use rivermark_protocol::reply::policy::defaults;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_raft::Need;
use rivermark_types::limits::DEFAULT_POLICIES_MAX;
use rivermark_types::versions;

use crate::cluster::reply::internal;
use crate::execute::config_command::as_partly_applied;
use crate::node::{Node, upgrade};

/// Why the shard would refuse a command about policies that needs a later version. It must not end the option to downgrade then.
pub async fn refusal_before_upgrade(node: &Node, command: &Command) -> Result<Option<Refusal>, ReplyError> {
    let needed = command.version();
    if needed < versions::QUEUES
        || node.shards.version() >= needed
        || current_topology(node).await?.version() >= needed
    {
        return Ok(None);
    }
    if let Command::XNack(XNack { target, .. }) = command {
        return Ok(policy_of(node, target).await?.is_none().then_some(Refusal::NackNeedsPolicy));
    }
    let Command::Queue(command) = command else { return Ok(None) };
    if matches!(**command, QueueCommand::SetImporting { is_importing: true, .. }) {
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
        change.applied_to(policy_of(node, target).await?.as_ref()).err()
    })
}

async fn policy_of(
    node: &Node,
    GroupRef { key, group }: &GroupRef,
) -> Result<Option<GroupPolicy>, ReplyError> {
    if node.shards.version() < versions::QUEUES {
        return Ok(None);
    }
    Ok(match node.shards.query(Query::XInfoPolicy(key.clone(), Some(group.clone()))).await? {
        Outcome::GroupPolicy(info) if info.policy.ack_wait_ms > 0 => Some(info.policy),
        _ => None,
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
    let info = Command::ClusterInfo(Box::new(node.cluster.topology().cluster_info()));
    node.shards.propose(info).await.map(drop).map_err(as_partly_applied)
}
