//! Who may reach the clients' port and the console of `rivermark dev`. The RPC ports always stay on loopback.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rivermark_config::{Config, List, Live};

pub(super) const PASSWORD_VARIABLE: &str = "RIVERMARK_REQUIREPASS";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// This machine.
    Local,
    /// Whoever knows the password, which the nodes inherit in their environment.
    Password,
    /// Whoever can reach the address.
    Open,
}

impl Access {
    pub(super) fn of(bind: IpAddr) -> Self {
        let has_password = std::env::var_os(PASSWORD_VARIABLE).is_some_and(|given| !given.is_empty());
        match (bind.is_loopback(), has_password) {
            (true, _) => Self::Local,
            (false, true) => Self::Password,
            (false, false) => Self::Open,
        }
    }

    /// With a password, protected mode stays on, so that a node that is restarted without the variable is not open.
    pub(super) fn defaults(self) -> Config {
        let is_open = self == Self::Open;
        // `/metrics` needs no login.
        let streams = if self == Self::Password { Vec::new() } else { vec!["*".to_owned()] };
        Config {
            protected_mode: Live::new(!is_open),
            console_open: is_open,
            metrics_streams: List(streams),
            ..Config::default()
        }
    }
}

/// The host that nodes advertise to clients. For a wildcard it is loopback, where a container's ports are published.
pub(super) fn advertised_host(bind: IpAddr) -> IpAddr {
    match bind {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        specific => specific,
    }
}
