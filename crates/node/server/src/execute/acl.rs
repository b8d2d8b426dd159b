//! ACL and its subcommands. The users belong to the cluster: changes are proposed to the metadata shard, and
//! everything else is answered from the topology that this node knows.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use rivermark_acl::password::hash_text;
use rivermark_acl::{RuleError, describe, rules};
use rivermark_cluster::command::SetUser;
use rivermark_cluster::users::{DEFAULT_USER, Passwords, Selector, User};
use rivermark_cluster::{Command, Rejection, Topology};
use rivermark_protocol::commands::parsed::{AclCommand, UserChange};
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Frame, ReplyError, Request};
use rivermark_types::DatabaseIndex;
use rivermark_types::limits::USER_BYTES_MAX;
use tokio::time::timeout;

use crate::clients::Client;
use crate::clients::access::{Access, Entry, denied_in_dry_run};
use crate::cluster::handle::ClusterHandle;
use crate::cluster::reply::internal;
use crate::node::Node;
use crate::process::clock::unix_ms;

/// How often a change is attempted if it conflicts with concurrent changes.
const ATTEMPTS_MAX: usize = 16;
/// How long a change waits to propagate to the other nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn execute(node: &Node, client: &Client, command: AclCommand) -> Result<Frame, ReplyError> {
    let Node { access, cluster, .. } = node;
    Ok(match command {
        AclCommand::SetUser(change) => {
            change_user(node, &change).await?;
            Frame::OK
        }
        AclCommand::DeleteUsers(names) => Frame::Integer(delete_users(cluster, &names).await?),
        AclCommand::GetUser(name) => {
            user(access, &cluster.topology(), &name).map_or(Frame::Null, |u| user_reply(&u))
        }
        AclCommand::List => Frame::Array(
            all(access, &cluster.topology()).iter().map(|(name, user)| line(name, user)).collect(),
        ),
        AclCommand::Users => {
            let names = all(access, &cluster.topology()).into_iter().map(|(name, _)| Frame::Bulk(name));
            Frame::Array(names.collect())
        }
        AclCommand::DryRun { user, request } => dry_run(access, client, &user, &request)?,
        AclCommand::Log(count) => {
            let now_ms = unix_ms();
            Frame::Array(access.log.newest(count).iter().map(|entry| log_entry(entry, now_ms)).collect())
        }
        AclCommand::LogReset => {
            access.log.reset();
            Frame::OK
        }
        AclCommand::GeneratePassword(bits) => Frame::text(random_digits(bits)),
    })
}

/// ACL SETUSER, and CONFIG SET requirepass. The rules apply to the user as it is when the metadata shard applies the
/// change. If the user was changed concurrently, they are applied again.
///
/// # Errors
/// A rule is invalid, the definition is too large, or the cluster has no leader.
pub async fn change_user(node: &Node, change: &UserChange) -> Result<(), ReplyError> {
    let Node { access, cluster, .. } = node;
    if !rules::is_user_name(&change.name) {
        return Err(ReplyError::UserNameInvalid);
    }
    // Every rule is compared with those before it, so their number must be bounded first.
    if change.rules.iter().map(|rule| rule.len() + 1).sum::<usize>() > USER_BYTES_MAX {
        return Err(ReplyError::UserTooLarge);
    }
    for _ in 0..ATTEMPTS_MAX {
        let topology = cluster.topology();
        ensure_bootstrapped(&topology)?;
        let replaces = topology.users().get(&change.name).map_or(0, |record| record.revision);
        let current = user(access, &topology, &change.name).unwrap_or_default();
        let user = rules::apply(&current, &change.rules).map_err(rule_error)?;
        if !user.fits(&change.name) {
            return Err(ReplyError::UserTooLarge);
        }
        if change.name == DEFAULT_USER
            && replaces == 0
            && let Some(reason) = node.health.password_conflict(user.passwords == Passwords::NoPass).await
        {
            return Err(ReplyError::DefaultUserConflict(reason.into()));
        }
        let set = SetUser { name: change.name.clone(), replaces, user };
        match propose(cluster, Command::SetUser(set)).await? {
            Ok(()) => return Ok(()),
            Err(Rejection::UserChanged) => wait_for_newer_topology(cluster, topology.epoch()).await,
            Err(Rejection::UserTooLarge) => return Err(ReplyError::UserTooLarge),
            Err(Rejection::UsersTooLarge) => return Err(ReplyError::UsersTooLarge),
            Err(other) => return Err(internal(other)),
        }
    }
    Err(ReplyError::UserContended)
}

/// # Errors
/// This node does not know the cluster's users yet.
fn ensure_bootstrapped(topology: &Topology) -> Result<(), ReplyError> {
    if topology.cluster_id().is_some() { Ok(()) } else { Err(ReplyError::Loading) }
}

/// # Errors
/// One of them is `default`, or the cluster has no leader.
pub async fn delete_users(cluster: &ClusterHandle, names: &[Bytes]) -> Result<i64, ReplyError> {
    let topology = cluster.topology();
    ensure_bootstrapped(&topology)?;
    if names.iter().any(|name| name == DEFAULT_USER) {
        return Err(ReplyError::CannotRemoveDefaultUser);
    }
    // Unknown names may have any length, so they are not proposed.
    let known = names.iter().filter(|name| topology.users().get(name).is_some());
    let known: BTreeSet<Bytes> = known.map(|name| Bytes::copy_from_slice(name)).collect();
    if known.is_empty() {
        return Ok(0);
    }
    let count = i64::try_from(known.len()).unwrap_or(i64::MAX);
    propose(cluster, Command::RemoveUsers(known)).await?.map_err(internal)?;
    Ok(count)
}

/// Changes the users. Returns once this node knows the outcome, and every other live node does too or has had
/// [`PROPAGATION_TIMEOUT`] to learn it.
async fn propose(cluster: &ClusterHandle, command: Command) -> Result<Result<(), Rejection>, ReplyError> {
    let epoch = match cluster.change(command).await? {
        Ok(epoch) => epoch,
        Err(rejection) => return Ok(Err(rejection)),
    };
    if timeout(PROPAGATION_TIMEOUT, cluster.raft.wait_for_peers_epoch(epoch)).await.is_err() {
        tracing::warn!(epoch, "ACL change is committed but has not reached every node yet");
    }
    Ok(Ok(()))
}

/// Waits briefly for a later topology, because so far only the leader may know of the conflicting change.
async fn wait_for_newer_topology(cluster: &ClusterHandle, epoch: u64) {
    let mut topology = cluster.watch_topology();
    let _ = timeout(PROPAGATION_TIMEOUT, topology.wait_for(|topology| topology.epoch() > epoch)).await;
}

fn rule_error(error: RuleError) -> ReplyError {
    match error {
        RuleError::Unmatched(start) => ReplyError::AclUnmatched(start),
        RuleError::Refused(rule, fault) => ReplyError::AclModifier(rule, Bytes::from(fault.to_string())),
    }
}

/// The definition of a user. `default` always has one.
fn user(access: &Access, topology: &Topology, name: &[u8]) -> Option<User> {
    match topology.users().get(name) {
        Some(record) => Some(record.user.clone()),
        None => (name == DEFAULT_USER).then(|| access.initial_default()),
    }
}

fn all(access: &Access, topology: &Topology) -> Vec<(Bytes, User)> {
    let mut all: Vec<_> =
        topology.users().iter().map(|(name, record)| (name.clone(), record.user.clone())).collect();
    if topology.users().get(DEFAULT_USER).is_none() {
        all.push((Bytes::from_static(DEFAULT_USER), access.initial_default()));
        all.sort_by(|a, b| a.0.cmp(&b.0));
    }
    all
}

fn line(name: &[u8], user: &User) -> Frame {
    Frame::Bulk([b"user ", name, b" ", &describe::line(user)].concat().into())
}

fn user_reply(user: &User) -> Frame {
    let flags = describe::flags(user).into_iter().map(Frame::literal).collect();
    let hashes = describe::hashes(user).iter().map(|hash| Frame::text(hash_text(hash))).collect();
    let selectors = user.selectors.iter().map(|selector| Frame::fields(selector_fields(selector))).collect();
    let mut fields = vec![("flags", Frame::Set(flags)), ("passwords", Frame::Array(hashes))];
    fields.extend(selector_fields(&user.root));
    fields.push(("selectors", Frame::Array(selectors)));
    Frame::fields(fields)
}

fn selector_fields(selector: &Selector) -> Vec<(&'static str, Frame)> {
    let mut fields = vec![
        ("commands", Frame::Bulk(describe::commands(&selector.commands).into())),
        ("keys", Frame::Bulk(describe::keys(selector).into())),
        ("channels", Frame::Bulk(describe::channels(selector).into())),
    ];
    fields.extend(describe::databases(selector).map(|rule| ("databases", Frame::Bulk(rule.into()))));
    fields
}

fn dry_run(access: &Access, client: &Client, name: &Bytes, request: &Request) -> Result<Frame, ReplyError> {
    let accounts = access.accounts();
    let account = accounts.get(name).ok_or_else(|| ReplyError::UnknownUser(name.clone()))?;
    let spec = resolve(request).map_err(|error| match error {
        ReplyError::UnknownCommand(..) | ReplyError::UnknownSubcommand(..) => {
            ReplyError::CommandNotFound(request.bytes(0).unwrap_or_default())
        }
        other => other,
    })?;
    let database = DatabaseIndex::new(client.info().database).unwrap_or_default();
    Ok(match account.permissions().check(spec, request, database) {
        Ok(()) => Frame::OK,
        Err(denial) => Frame::Bulk(denied_in_dry_run(denial, name, spec, request)),
    })
}

fn log_entry(entry: &Entry, now_ms: u64) -> Frame {
    let integer = |value: u64| Frame::Integer(value.cast_signed());
    let age_ms = now_ms.saturating_sub(entry.updated_ms);
    Frame::fields([
        ("count", integer(entry.count)),
        ("reason", Frame::literal(entry.attempt.reason.name())),
        ("context", Frame::literal(entry.attempt.context.name())),
        ("object", Frame::Bulk(entry.attempt.object.clone())),
        ("username", Frame::Bulk(entry.attempt.username.clone())),
        ("age-seconds", Frame::Double(age_ms as f64 / 1000.0)),
        ("client-info", Frame::text(entry.client.clone())),
        ("entry-id", integer(entry.id)),
        ("timestamp-created", integer(entry.created_ms)),
        ("timestamp-last-updated", integer(entry.updated_ms)),
    ])
}

/// Returns a password of at least `bits` random bits, in hexadecimal digits.
fn random_digits(bits: u32) -> String {
    (0..bits.div_ceil(4)).map(|_| char::from_digit(rand::random_range(0..16), 16).unwrap_or('0')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_have_the_requested_bits() {
        for (bits, digits) in [(1, 1), (4, 1), (5, 2), (256, 64), (4096, 1024)] {
            let password = random_digits(bits);
            assert_eq!(password.len(), digits);
            assert!(password.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')));
        }
        assert_ne!(random_digits(256), random_digits(256));
    }
}
