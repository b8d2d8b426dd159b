//! The address of a node's HTTP port: `host`, `host:port` or a URL.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use hyper::Uri;

use crate::password;

const PORT_DEFAULT: u16 = 8379;
/// A URL that was copied from a probe or a script may end with one of these routes.
const ROUTES: [&str; 7] =
    ["/metrics", "/readyz", "/livez", "/healthz", "/v1/status", "/v1/doctor", "/v1/node"];

/// Displayed as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    /// Whether the scheme asks for TLS. `None` without a scheme.
    pub is_tls: Option<bool>,
    /// An IPv6 address has no brackets here.
    pub host: String,
    pub port: u16,
    /// The path prefix of a reverse proxy, without a trailing slash.
    pub prefix: String,
}

impl HttpAddress {
    /// Whether connections stay on this machine.
    pub fn is_local(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self
                .host
                .parse()
                .is_ok_and(|address: IpAddr| address.is_loopback() || address.is_unspecified())
    }
}

impl Default for HttpAddress {
    fn default() -> Self {
        Self { is_tls: None, host: "127.0.0.1".to_owned(), port: PORT_DEFAULT, prefix: String::new() }
    }
}

impl FromStr for HttpAddress {
    /// The message never contains a password.
    type Err = String;

    fn from_str(typed: &str) -> Result<Self, String> {
        if typed.contains('@') || password::is_in_url(typed) {
            return Err(
                "the address must not contain credentials: use --user and RIVERMARK_PASSWORD".to_owned()
            );
        }
        let typed = typed.trim();
        if typed.parse::<Ipv6Addr>().is_ok() {
            return Ok(Self { host: typed.to_owned(), ..Self::default() });
        }
        let shown =
            if password::may_be_in_address(typed) { "the value".to_owned() } else { format!("`{typed}`") };
        let invalid =
            || format!("{shown} is not an HTTP address such as 10.0.0.2:8379 or https://node-1:8379");
        let (scheme, rest) = typed.split_once("://").unwrap_or(("", typed));
        let (is_tls, port_default) = match scheme.to_ascii_lowercase().as_str() {
            // Kubernetes and Docker write the address of a service with tcp://.
            "" | "tcp" => (None, PORT_DEFAULT),
            "http" => (Some(false), 80),
            "https" => (Some(true), 443),
            "redis" | "rediss" | "valkey" | "valkeys" => {
                return Err(format!(
                    "{shown} is for Redis clients: give the node's HTTP port, by default {PORT_DEFAULT}"
                ));
            }
            _ => return Err(invalid()),
        };
        if let Ok(port) = rest.parse::<u16>() {
            return Err(format!("`{typed}` has no host: write 127.0.0.1:{port} for this machine"));
        }
        let default_host = if rest.starts_with(':') { "127.0.0.1" } else { "" };
        let uri: Uri = format!("http://{default_host}{rest}").parse().map_err(|_| invalid())?;
        let authority = uri.authority().ok_or_else(invalid)?;
        let port = authority.port_u16().or((authority.host() == authority.as_str()).then_some(port_default));
        let path = uri.path().trim_end_matches('/');
        Ok(Self {
            is_tls,
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            port: port.ok_or_else(invalid)?,
            prefix: ROUTES.iter().find_map(|route| path.strip_suffix(route)).unwrap_or(path).to_owned(),
        })
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_may_be_typed_or_pasted() {
        for (typed, is_tls, address, prefix) in [
            ("node-1", None, "node-1:8379", ""),
            (" [::1]:9000", None, "[::1]:9000", ""),
            ("::1", None, "[::1]:8379", ""),
            (":8380", None, "127.0.0.1:8380", ""),
            ("tcp://10.0.0.1:8379", None, "10.0.0.1:8379", ""),
            ("HTTP://localhost:8380/", Some(false), "localhost:8380", ""),
            ("http://node-1:8379/v1/status?x#y", Some(false), "node-1:8379", ""),
            ("https://proxy/rivermark/", Some(true), "proxy:443", "/rivermark"),
        ] {
            let parsed: HttpAddress = typed.parse().expect(typed);
            assert_eq!((parsed.is_tls, &*parsed.to_string(), &*parsed.prefix), (is_tls, address, prefix));
        }
    }

    #[test]
    fn errors_give_a_hint_and_no_password() {
        for (typed, hint) in [
            ("", "such as"),
            ("node-1:99999", "such as"),
            ("node 1", "such as"),
            ("8380", "127.0.0.1:8380"),
            ("redis://node-1:6379", "HTTP port"),
            ("http://ann:secret@node-1", "--user"),
        ] {
            let error = typed.parse::<HttpAddress>().expect_err(typed);
            assert!(error.contains(hint) && !error.contains("secret"), "{error}");
        }
    }
}
