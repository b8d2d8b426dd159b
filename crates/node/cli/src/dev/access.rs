//! Who may reach the clients' port and the console of `rivermark dev`. The RPC ports always stay on loopback.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rivermark_config::{Config, List, Live};
use rivermark_output::say_err;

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
        match (bind.is_loopback(), has_password()) {
            (true, _) => Self::Local,
            (false, true) => Self::Password,
            (false, false) => Self::Open,
        }
    }

    pub(super) fn warn(bind: IpAddr) {
        if Self::of(bind) == Self::Open {
            say_err!(
                "listening on {bind} without a password: set RIVERMARK_REQUIREPASS if others can reach the ports"
            );
        }
        if let Some(warning) = Config::default().ignored_password().filter(|_| !has_password()) {
            say_err!("WARNING: no password is required. {warning}");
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

fn has_password() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|given| !given.is_empty());
    [PASSWORD_VARIABLE, "RIVERMARK_REQUIREPASS_FILE"].into_iter().any(is_set)
}

/// The host that nodes advertise to clients. For a wildcard it is loopback, where a container's ports are published.
pub(super) fn advertised_host(bind: IpAddr) -> IpAddr {
    match bind {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        specific => specific,
    }
}
