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
        let low_bits = match text.parse() {
            Ok(IpAddr::V4(ip)) => u64::from(ip.to_bits()),
            Ok(IpAddr::V6(ip)) => ip.to_bits() as u64,
            Err(_) => return Err((KEY, "must be an IP address, without a port".to_owned())),
        };
        self.node_id = FIRST_ID + low_bits % FIRST_ID;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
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
            ("fd00::1:2", 589_826),
        ] {
            assert_eq!(id(Role::Router, ip), Ok(expected), "{ip}");
        }
        assert!(id(Role::Router, "10.8.0.1:6379").is_err_and(|reason| reason.contains("IP address")));
        assert!(id(Role::Replica, "10.8.0.1").is_err_and(|reason| reason.contains("only for routers")));
    }
}
