//! Describes clients' commands and failed logins for the audit log, without their secrets.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;

use bytes::Bytes;
use rivermark_audit::AuditEvent;
use rivermark_dial::LogThrottle;
use rivermark_protocol::{CommandSpec, Request};
use rivermark_types::DatabaseIndex;

use super::accounts::Principal;

const REDACTED: &[u8] = b"(redacted)";
/// Clients choose their addresses, so the throttle tells only so many groups of them apart.
const ADDRESS_GROUPS: u64 = 64;

pub fn of_command(
    account: &Principal,
    address: SocketAddr,
    database: DatabaseIndex,
    spec: &'static CommandSpec,
    request: &Request,
) -> AuditEvent {
    let mut arguments = request.iter().enumerate().skip(spec.name_words()).map(|(index, word)| {
        let is_secret = match spec.name {
            // Unlike the slow log, this one must say whose permissions have changed, and how.
            "acl|setuser" => {
                word.first().is_some_and(|first| b"><#!".contains(first)) || word.contains(&b'>')
            }
            // A name and its value, quoted as one word.
            "config|set" if index % 2 == 0 && word.iter().any(|byte| b" =".contains(byte)) => true,
            _ => spec.is_secret(request, index),
        };
        if is_secret { REDACTED } else { word }
    });
    let subject = match spec.name {
        // The first line of a library has its name.
        "function|load" => {
            request.iter().next_back().and_then(|code| code.split(|byte| *byte == b'\n').next())
        }
        "function|restore" => None,
        _ => arguments.next(),
    };
    let subject = subject.unwrap_or_default();
    let event =
        AuditEvent::new(account.name(), Some(address), spec.name, subject).in_database(database.get());
    // The fields of an entry and the code of a library are the users' data.
    if spec.name == "xadd" || matches!(spec.name, "function|load" | "function|restore") {
        event
    } else {
        event.with_details(arguments)
    }
}

/// Logs one failed login a minute for each user and address.
#[derive(Default)]
pub(super) struct FailedLogins {
    throttle: LogThrottle<(Bytes, u64)>,
    hasher: RandomState,
}

impl FailedLogins {
    /// A name without an account is left out, because it may be a password in the wrong field.
    pub(super) fn record(&self, account: Option<&Principal>, address: SocketAddr) {
        let user = account.map_or(Bytes::from_static(b"unknown user"), |account| account.name().clone());
        let key = (user.clone(), self.hasher.hash_one(address.ip()) % ADDRESS_GROUPS);
        if let Some(suppressed) = self.throttle.admit(key, std::time::Instant::now()) {
            AuditEvent::new(&user, Some(address), "login", b"")
                .after_suppressed(suppressed)
                .finish(Some("WRONGPASS"));
        }
    }
}
