//! External addresses: those at which clients outside the nodes' network reach them, such as published ports.
//!
//! The topology has only advertised addresses. A node translates them in its replies to external clients, and nowhere else.

use std::net::IpAddr;

use rivermark_cluster::address;

use super::{Config, Conflict};

/// The addresses of nodes as one client must see them. The default leaves them as advertised.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddressView<'a>(&'a [String]);

impl<'a> AddressView<'a> {
    /// The address to give to the client in place of an advertised one.
    pub fn translate(self, advertised: &str) -> String {
        let external = address::split(advertised).and_then(|(host, port)| self.find(host, port));
        external.unwrap_or(advertised).to_owned()
    }

    /// Like [`Self::translate`], for a host without brackets and a port. `None` if they stay as they are.
    pub fn translate_parts(self, host: &str, port: u16) -> Option<(&'a str, u16)> {
        address::split(self.find(host, port)?)
    }

    fn find(self, host: &str, port: u16) -> Option<&'a str> {
        let mut pairs = self.0.iter().filter_map(|pair| pair.split_once('='));
        Some(pairs.find(|(advertised, _)| address::split(advertised) == Some((host, port)))?.1)
    }
}

impl Config {
    pub fn address_view(&self, is_external: bool) -> AddressView<'_> {
        if is_external { AddressView(&self.external_addresses.0) } else { AddressView::default() }
    }

    /// The view of a RESP client that has connected to this port of the node.
    pub fn address_view_at(&self, port: u16) -> AddressView<'_> {
        self.address_view(port == self.external_port)
    }

    /// Whether an HTTP request with this `Host` was sent to the node's external address. It decides which addresses the
    /// response shows, and grants nothing.
    pub fn is_external_request(&self, peer: IpAddr, requested: &str) -> bool {
        let own = self.advertised().http_address;
        let external =
            address::split(&own).and_then(|(host, port)| self.address_view(true).translate_parts(host, port));
        let (Some((host, port)), Some((requested_host, requested_port))) =
            (external, address::split(requested))
        else {
            return false;
        };
        // The node's own container has a loopback address too, often with the same port.
        let is_published_loopback = is_loopback(requested_host) && !peer.to_canonical().is_loopback();
        let is_host =
            if is_loopback(host) { is_published_loopback } else { host.eq_ignore_ascii_case(requested_host) };
        is_host && port == requested_port
    }

    pub(super) fn check_external(&self) -> Result<(), Conflict> {
        if self.external_port != 0 && self.port == 0 {
            return Err(("external-port", "must be 0 while port is 0, because it has no TLS".to_owned()));
        }
        if self.external_port != 0 && [self.port, self.tls_port].contains(&self.external_port) {
            return Err(("external-port", "must differ from port and tls-port".to_owned()));
        }
        let mut listed = Vec::new();
        for pair in &self.external_addresses.0 {
            let split = |(advertised, external)| address::split(advertised).zip(address::split(external));
            let Some((advertised, _)) = pair.split_once('=').and_then(split) else {
                let reason =
                    format!("`{pair}` is not ADVERTISED=EXTERNAL, such as node-2:6379=127.0.0.1:6380");
                return Err(("external-addresses", reason));
            };
            if listed.contains(&advertised) {
                return Err(("external-addresses", format!("`{pair}` is the second entry for its address")));
            }
            listed.push(advertised);
        }
        Ok(())
    }
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::super::List;
    use super::*;

    fn config(pairs: &str) -> Config {
        Config {
            external_port: 6378,
            external_addresses: List(pairs.split(' ').map(str::to_owned).collect()),
            advertise_http_address: "node-1:8379".to_owned(),
            ..Config::default()
        }
    }

    #[test]
    fn only_listed_addresses_are_translated_and_only_for_external_clients() {
        let config = config("node-1:6379=127.0.0.1:7000 [fd00::2]:6379=[::1]:7001");
        let external = config.address_view_at(6378);
        let internal = config.address_view_at(6379);
        assert_eq!(external.translate("node-1:6379"), "127.0.0.1:7000");
        assert_eq!(external.translate_parts("fd00::2", 6379), Some(("::1", 7001)));
        for unchanged in ["node-1:8379", "node-2:6379", ""] {
            assert_eq!(external.translate(unchanged), unchanged);
        }
        assert_eq!(internal.translate("node-1:6379"), "node-1:6379");
    }

    #[test]
    fn a_request_is_external_if_it_names_the_external_address() {
        for (external, peer, requested, expected) in [
            ("127.0.0.1:8379", "172.18.0.1", "127.0.0.1:8379", true),
            ("127.0.0.1:8379", "172.18.0.1", "localhost:8379", true),
            ("127.0.0.1:8379", "172.18.0.1", "localhost:9000", false),
            ("127.0.0.1:8379", "::ffff:127.0.0.1", "127.0.0.1:8379", false),
            ("127.0.0.1:8379", "172.18.0.5", "node-1:8379", false),
            ("127.0.0.1:8379", "172.18.0.5", "", false),
            ("broker.example:9001", "127.0.0.1", "Broker.example:9001", true),
            ("broker.example:9001", "172.18.0.1", "localhost:9001", false),
        ] {
            let config = config(&format!("node-1:8379={external}"));
            let is_external = config.is_external_request(peer.parse().expect(peer), requested);
            assert_eq!(is_external, expected, "{external} {peer} {requested}");
        }
    }

    #[test]
    fn invalid_settings_are_refused() {
        let valid = || config("a:1=b:2");
        assert_eq!(valid().check_external(), Ok(()));
        for (config, reason) in [
            (config("a:1"), "ADVERTISED=EXTERNAL"),
            (config("a:1=b"), "ADVERTISED=EXTERNAL"),
            (config("a:1=b:2 a:1=b:3"), "second entry"),
            (Config { port: 6378, ..valid() }, "must differ"),
            (Config { port: 0, tls_port: 6379, ..valid() }, "no TLS"),
        ] {
            assert!(config.check_external().is_err_and(|(_, refusal)| refusal.contains(reason)), "{reason}");
        }
    }
}
