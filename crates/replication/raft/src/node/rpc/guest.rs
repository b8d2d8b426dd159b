//! Who has made a call on the RPC port.

use std::net::SocketAddr;

use rivermark_audit::AuditEvent;
use rivermark_cluster::logins::NamedLogin;
use tonic::Request;

/// The RPC port adds this to the extensions of each call that is not made with the nodes' own credentials.
#[derive(Clone, Debug)]
pub enum Guest {
    Login(NamedLogin),
    /// It has a login that this node cannot check, because the node has not joined a cluster yet.
    Unchecked,
}

pub struct Caller {
    address: Option<SocketAddr>,
    pub guest: Option<Guest>,
}

impl Caller {
    pub fn of<T>(request: &Request<T>) -> Self {
        Self { address: request.remote_addr(), guest: request.extensions().get().cloned() }
    }

    pub fn audit(&self, action: &'static str, subject: &str) -> AuditEvent {
        let login = match &self.guest {
            Some(Guest::Login(login)) => Some(login.name.as_str()),
            Some(Guest::Unchecked) | None => None,
        };
        AuditEvent::of_operator(login, self.address, action, subject)
    }
}
