//! Who may reach the clients' port and the console of `rivermark dev`. The RPC ports always stay on loopback.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rivermark_config::{Config, List, Live};
use rivermark_output::say_err;

const PASSWORD_VARIABLES: [&str; 2] = ["RIVERMARK_REQUIREPASS", "RIVERMARK_REQUIREPASS_FILE"];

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
            (_, true) => Self::Password,
            (true, false) => Self::Local,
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
        Config {
            protected_mode: Live::new(!is_open),
            console_open: is_open,
            metrics_streams_private: List(vec!["*".to_owned()]),
            ..Config::default()
        }
    }
}

/// The variables that give the nodes a password.
pub(super) fn password_variables() -> impl Iterator<Item = (&'static str, OsString)> {
    let given = PASSWORD_VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
    given.filter(|(_, value)| !value.is_empty())
}

fn has_password() -> bool {
    password_variables().next().is_some()
}

/// The host that nodes advertise to clients. For a wildcard it is loopback, where a container's ports are published.
pub(super) fn advertised_host(bind: IpAddr) -> IpAddr {
    match bind {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        specific => specific,
    }
}
