//! Where a request comes from, and which users may log in from there.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::uri::Authority;
use rivermark_inspect::Failure;

use crate::backend::{Policy, Remote};

#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub remote: Remote,
    pub is_local: bool,
    /// Guards against DNS rebinding: any web site can point a name of its own at this node, and would then have the
    /// same origin as the console.
    names_this_node: bool,
    /// Whether a browser sent the request on behalf of another site.
    pub is_cross_site: bool,
}

pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

impl Origin {
    pub fn of(remote: Remote, headers: &HeaderMap, advertises: impl Fn(&str) -> bool) -> Self {
        let host = header(headers, "host").unwrap_or_default();
        let names_this_node = host.parse::<Authority>().is_ok_and(|authority| {
            let name = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
            name == "localhost" || name.parse::<IpAddr>().is_ok() || advertises(&name)
        });
        // A proxy on this machine would make all its visitors look local.
        let is_proxied =
            ["forwarded", "x-forwarded-for", "x-real-ip"].iter().any(|name| headers.contains_key(*name));
        // Browsers send `Sec-Fetch-Site` only over TLS and to loopback.
        let is_cross_site = match (header(headers, "sec-fetch-site"), header(headers, "origin")) {
            (Some(site), _) => site != "same-origin",
            (None, Some(origin)) => origin.split_once("://").is_none_or(|(_, origin)| origin != host),
            (None, None) => false,
        };
        let is_local = remote.address.ip().to_canonical().is_loopback() && !is_proxied;
        Self { remote, is_local, names_this_node, is_cross_site }
    }

    pub fn check_transport(self, policy: Policy) -> Result<(), Failure> {
        if policy.needs_tls && !self.remote.is_tls {
            let message = "this node accepts logins only over TLS, because `port` is 0: use https:// with the same address";
            return Err(Failure::Forbidden(message.to_owned()));
        }
        Ok(())
    }

    /// Whether the visitor may act as a user that needs no password.
    pub fn check_without_password(self, policy: Policy) -> Result<(), Failure> {
        let message = if !self.is_local && !policy.is_open {
            "without a password, streams are shown only on the node's own machine. Set one there with \
             `redis-cli ACL SETUSER default '>PASSWORD'` and log in, or set `console-open`"
        } else if !self.names_this_node {
            "without a password, streams are shown only under an IP address, `localhost` or the name in \
             `advertise-http-address`. Use one of these, or set a password"
        } else {
            return Ok(());
        };
        Err(Failure::Forbidden(message.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(address: &str, headers: &[(&str, &str)]) -> Origin {
        let pair = |(name, value): &(&str, &str)| (name.parse().expect(name), value.parse().expect(value));
        let remote = Remote { address: address.parse().expect(address), is_tls: false };
        Origin::of(remote, &headers.iter().map(pair).collect(), |name| name == "node-1")
    }

    #[test]
    fn without_a_password_the_machine_and_the_name_must_be_ours() {
        for (address, host, is_open, gets_in) in [
            ("127.0.0.1:1", "localhost:8379", false, true),
            ("[::ffff:127.0.0.1]:1", "[::1]:8379", false, true),
            ("127.0.0.1:1", "NODE-1", false, true),
            ("127.0.0.1:1", "localhost.example:8379", true, false),
            ("127.0.0.1:1", "", false, false),
            ("192.0.2.1:1", "localhost:8379", false, false),
            ("192.0.2.1:1", "192.0.2.2:8379", true, true),
        ] {
            let checked = origin(address, &[("host", host)])
                .check_without_password(Policy { is_open, ..Policy::default() });
            assert_eq!(checked.is_ok(), gets_in, "{address} {host}");
        }
        assert!(!origin("127.0.0.1:1", &[("x-forwarded-for", "192.0.2.1")]).is_local);
    }

    #[test]
    fn another_port_is_another_site() {
        for (header, is_cross_site) in [
            (("sec-fetch-site", "same-origin"), false),
            (("sec-fetch-site", "same-site"), true),
            (("origin", "http://node-1:8379"), false),
            (("origin", "http://node-1:3000"), true),
            (("origin", "null"), true),
        ] {
            assert_eq!(
                origin("127.0.0.1:1", &[("host", "node-1:8379"), header]).is_cross_site,
                is_cross_site
            );
        }
    }
}
