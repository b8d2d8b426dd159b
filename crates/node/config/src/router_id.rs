//! `node-id-from-ip`: distinct ids for routers that start from one template, such as the sidecars of a Deployment.

use std::net::IpAddr;

use super::{Config, Conflict, Role, plain};

const KEY: &str = "node-id-from-ip";
/// Derived ids take the upper half of all node ids.
const FIRST_ID: u64 = 1 << 19;

impl Config {
    pub(super) fn derive_router_id(&mut self) -> Result<(), Conflict> {
        let text = plain(&self.node_id_from_ip);
        if text.is_empty() {
            return Ok(());
        }
        if self.role != Role::Router {
            return Err((
                KEY,
                "is only for routers, because a replica must keep its id: set node-id".to_owned(),
            ));
        }
        let ip: IpAddr =
            text.parse().map_err(|_| (KEY, "must be an IP address, without a port".to_owned()))?;
        self.node_id = FIRST_ID + (network_offset(ip) + host_part(ip)) % FIRST_ID;
        Ok(())
    }

    /// Release 0.7.0 took only the end of an IPv6 address. A router keeps such an id if its data directory has it.
    pub fn keep_router_id(&mut self, stored: u64) {
        if plain(&self.node_id_from_ip).parse().is_ok_and(|ip| stored == FIRST_ID + host_part(ip)) {
            self.node_id = stored;
        }
    }
}

fn host_part(ip: IpAddr) -> u64 {
    let bits = match ip {
        IpAddr::V4(ip) => u64::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits() as u64,
    };
    bits % FIRST_ID
}

/// With IPv6, each machine has a network of its own, and numbers its pods from 1 in it.
fn network_offset(ip: IpAddr) -> u64 {
    match ip.to_canonical() {
        IpAddr::V4(_) => 0,
        IpAddr::V6(ip) => crc32c::crc32c(&(ip.to_bits() / u128::from(FIRST_ID)).to_be_bytes()).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn id(role: Role, ip: &str) -> Result<u64, String> {
        let mut config = Config { role, node_id_from_ip: ip.to_owned(), ..Config::default() };
        config.derive_router_id().map(|()| config.node_id).map_err(|(_, reason)| reason)
    }

    #[test]
    fn a_router_takes_its_id_from_the_end_of_its_address() {
        for (ip, expected) in [
            ("", 1),
            ("10.8.0.0", 524_288),
            (" 10.8.1.2", 524_546),
            ("10.15.255.255", 1_048_575),
            ("::ffff:10.8.1.2", 524_546),
        ] {
            assert_eq!(id(Role::Router, ip), Ok(expected), "{ip}");
        }
        assert!(id(Role::Router, "10.8.0.1:6379").is_err_and(|reason| reason.contains("IP address")));
        assert!(id(Role::Replica, "10.8.0.1").is_err_and(|reason| reason.contains("only for routers")));
    }

    #[test]
    fn routers_in_different_ipv6_networks_get_different_ids() {
        let pods =
            (1..=40).flat_map(|machine| (5..8).map(move |pod| format!("fd00:10:244:{machine:x}::{pod}")));
        let ids: BTreeSet<u64> = pods.map(|ip| id(Role::Router, &ip).expect("valid")).collect();
        assert_eq!(ids.len(), 120);
        assert!(ids.iter().all(|id| (FIRST_ID..2 * FIRST_ID).contains(id)));
    }

    #[test]
    fn a_router_keeps_only_the_id_that_0_7_0_derived_from_its_address() {
        for (ip, stored, is_kept) in
            [("fd00::1:2", 589_826, true), ("fd00::1:2", 589_827, false), ("", 589_826, false)]
        {
            let mut config =
                Config { role: Role::Router, node_id_from_ip: ip.to_owned(), ..Config::default() };
            config.derive_router_id().expect("valid");
            config.keep_router_id(stored);
            assert_eq!(config.node_id == stored, is_kept, "{ip} {stored}");
        }
    }
}
