//! XLIMIT.

use rivermark_cluster::{Command, Rejection};
use rivermark_commands::limit::{Limit, Limits, Owner};
use rivermark_protocol::commands::parsed::LimitCommand;
use rivermark_protocol::{Frame, ReplyError};

use crate::clients::access::Principal;
use crate::cluster::reply::internal;
use crate::node::Node;
use crate::node::database_limits::Shards;

/// # Errors
/// The caller may not set these limits, their user does not exist, or the cluster has no leader.
pub async fn execute(node: &Node, caller: &Principal, command: LimitCommand) -> Result<Frame, ReplyError> {
    match command {
        LimitCommand::List => {
            Ok(Frame::Array(node.cluster.current_topology().await?.limits().iter().map(describe).collect()))
        }
        LimitCommand::Set(limits) => set(node, caller, limits).await.map(|()| Frame::OK),
    }
}

async fn set(node: &Node, caller: &Principal, limits: Limits) -> Result<(), ReplyError> {
    // So an administrator cannot lock itself out either.
    if caller.meter().is_limited() || limits.owner == Owner::User(caller.name().clone()) {
        return Err(ReplyError::LimitsForbidden);
    }
    let owner = limits.owner.clone();
    match (node.cluster.change(Command::SetLimits(limits)).await?, owner) {
        (Ok(_), Owner::Database(_)) => node.database_limits.enforce(node, Shards::All).await,
        // This gives the meter its limits, which may end delays.
        (Ok(_), Owner::User(_)) => _ = node.access.accounts(),
        (Err(Rejection::UserUnknown), Owner::User(name)) => return Err(ReplyError::NoSuchUser(name)),
        (Err(rejection), _) => return Err(internal(rejection)),
    }
    Ok(())
}

/// As the arguments of XLIMIT SET.
fn describe(limits: &Limits) -> Frame {
    let owner = match &limits.owner {
        Owner::Database(database) => ("db", Frame::Integer(database.get().into())),
        Owner::User(name) => ("user", Frame::Bulk(name.clone())),
    };
    let value = |limit: &Limit| (limit.name(), Frame::Integer(limits.get(*limit).unwrap_or(0).cast_signed()));
    Frame::fields([owner].into_iter().chain(limits.owner.limits().iter().map(value)))
}
