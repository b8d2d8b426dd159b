//! The one way from a request to what a shard executes. Connections, transactions, scripts and the console all take it:
//!
//! 1. `rivermark_protocol::commands::resolve` finds the request's row in the command table.
//! 2. [`Caller::authorise`] checks the caller's permissions.
//! 3. [`Authorised::prepare`] parses the arguments, adds what must be decided before a command enters a log, and checks the
//!    cluster's version. Where nothing may block, [`Parsed::into_step`] then gives the step for the shard.
//!
//! Between 2 and 3, each caller makes the checks that are its own, such as that a read-only script does not write. A rule for all
//! callers belongs here. **Pure.**

mod restore;
#[cfg(test)]
mod tests;

use rivermark_acl::{Denial, Permissions};
use rivermark_commands::{Command, Query};
use rivermark_protocol::commands::parsed::{LimitCommand, NodeCommand, QueueRequest};
use rivermark_protocol::{CommandSpec, Parsed, ReplyError, Request};
use rivermark_stream::dump_version;
use rivermark_types::{DatabaseIndex, versions};

/// Whoever sends a request: a connection, a script, or a user of the console.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// `None` if the caller may do everything.
    pub permissions: Option<&'a Permissions>,
    pub database: DatabaseIndex,
    /// The version of the cluster, as far as the caller knows.
    pub cluster_version: u32,
}

/// A request that its caller may send.
#[derive(Clone, Copy, Debug)]
pub struct Authorised<'a> {
    caller: Caller<'a>,
    spec: &'a CommandSpec,
    request: &'a Request,
}

/// A request that is ready to be executed.
#[derive(Debug, PartialEq)]
pub struct Prepared {
    pub parsed: Parsed,
    /// Whether it is a COPY by a caller who may not write every stream. The copy keeps the DEADLETTER of each group, and only the
    /// source's shard knows those, so the caller must still check them or refuse.
    pub is_restricted_copy: bool,
}

impl<'a> Caller<'a> {
    /// # Errors
    /// The caller may not run the command, or not on these keys, channels or databases.
    #[inline]
    pub fn authorise(self, spec: &'a CommandSpec, request: &'a Request) -> Result<Authorised<'a>, Denial> {
        if let Some(permissions) = self.permissions {
            permissions.check(spec, request, self.database)?;
        }
        Ok(Authorised { caller: self, spec, request })
    }
}

impl Authorised<'_> {
    /// `seed` is called if the command chooses random members, because all replicas must choose the same ones.
    ///
    /// # Errors
    /// The arguments are invalid, or the command is newer than the cluster's version.
    #[inline]
    pub fn prepare(self, seed: impl FnOnce() -> u64) -> Result<Prepared, ReplyError> {
        let Caller { permissions, database, cluster_version } = self.caller;
        let mut parsed = self.spec.parse(self.request, database)?;
        if let Some(unset) = parsed.seed_mut() {
            *unset = seed();
        }
        match &mut parsed {
            Parsed::Command(Command::Restore(restore)) => restore::convert_payload(restore, permissions)?,
            Parsed::Query(Query::Value(query)) => query.read.scan_from_newest(),
            _ => {}
        }
        // Until an upgrade is finished, a node of the previous release may have a replica, which would stop at such a command.
        if cluster_version < versions::PROTOCOL_VERSION {
            check_version(&parsed, cluster_version)?;
        }
        let is_restricted_copy = matches!(parsed, Parsed::Command(Command::Copy(_)))
            && permissions.is_some_and(|it| !it.may_add_to_every_stream());
        Ok(Prepared { parsed, is_restricted_copy })
    }
}

fn check_version(parsed: &Parsed, cluster_version: u32) -> Result<(), ReplyError> {
    let needed = match parsed {
        Parsed::Command(Command::Restore(restore)) => dump_version(&restore.payload),
        Parsed::Command(command) => command.version(),
        Parsed::Query(query) => query.version(),
        Parsed::Node(NodeCommand::Queue(QueueRequest::SetDefault(policy))) => policy.version(),
        Parsed::Node(NodeCommand::Limit(LimitCommand::Set(_))) => versions::LIMITS,
        _ => versions::FIRST,
    };
    if needed <= cluster_version {
        return Ok(());
    }
    let reason = format!(
        "this needs cluster version {needed}: upgrade all nodes, and run `rivermark cluster finish-upgrade`"
    );
    Err(ReplyError::UpgradeIncomplete(reason.into()))
}
