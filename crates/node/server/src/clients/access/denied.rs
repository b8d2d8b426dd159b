//! Error replies for requests that the user has no permission to run.

use bytes::Bytes;
use rivermark_acl::Denial;
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::{ReplyError, Request};

use super::accounts::Principal;
use super::log::Reason;

/// The reply to a request that was denied on arrival.
pub fn denied(denial: Denial, account: &Principal, spec: &'static CommandSpec) -> ReplyError {
    denial.reply(account.name(), spec)
}

/// The reply to a request that MULTI queued and EXEC denied, because the user's permissions had changed in between.
pub fn denied_by_exec(denial: Denial) -> ReplyError {
    let reason: &'static [u8] = match denial {
        Denial::Command | Denial::ScriptCommand(_) => b"no permission to execute the command or subcommand",
        Denial::Key(_) => b"no permission to touch the specified keys",
        Denial::Channel(_) => b"no permission to access one of the channels used as arguments",
        Denial::Database => b"no permission to access the database",
    };
    ReplyError::QueuedForbidden(Bytes::from_static(reason))
}

/// ACL DRYRUN's reply.
pub fn denied_in_dry_run(denial: Denial, user: &[u8], spec: &CommandSpec, request: &Request) -> Bytes {
    let (what, object, kind): (&[u8], &[u8], &[u8]) = match denial {
        Denial::Command => (b"run", spec.name.as_bytes(), b"command"),
        Denial::ScriptCommand(name) => (b"run", name.as_bytes(), b"command"),
        Denial::Key(index) => (b"access", request.get(index).unwrap_or_default(), b"key"),
        Denial::Channel(index) => (b"access", request.get(index).unwrap_or_default(), b"channel"),
        Denial::Database => {
            return [
                b"User ",
                user,
                b" has no permissions to access database ",
                log_subject(denial, spec, request).1,
            ]
            .concat()
            .into();
        }
    };
    [b"User ", user, b" has no permissions to ", what, b" the '", object, b"' ", kind].concat().into()
}

/// The reason and the object of a denial in ACL LOG.
pub fn log_subject<'a>(denial: Denial, spec: &'a CommandSpec, request: &'a Request) -> (Reason, &'a [u8]) {
    match denial {
        Denial::Command => (Reason::Command, spec.name.as_bytes()),
        Denial::ScriptCommand(name) => (Reason::Command, name.as_bytes()),
        Denial::Key(index) => (Reason::Key, request.get(index).unwrap_or_default()),
        Denial::Channel(index) => (Reason::Channel, request.get(index).unwrap_or_default()),
        // Valkey names the number for SELECT, and otherwise the command.
        Denial::Database if spec.name == "select" => (Reason::Database, request.get(1).unwrap_or_default()),
        Denial::Database => (Reason::Database, spec.name.as_bytes()),
    }
}
