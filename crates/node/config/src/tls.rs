//! The configuration of TLS, whose names and meanings are those of Redis, and the callers that the RPC port admits.

use std::path::Path;

use anyhow::ensure;
use rivermark_input::text_file::BYTE_ORDER_MARK;
use rivermark_types::versions::PREVIOUS_RELEASE;
use serde::Serialize;

use super::{Config, Conflict};

/// Whether clients on the TLS port must present a certificate (`tls-auth-clients`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum AuthClients {
    /// Clients must present a certificate, and the CA must have signed it.
    Yes,
    /// Clients are not asked for a certificate.
    No,
    /// Clients may present a certificate, which the CA must have signed.
    Optional,
}

impl Config {
    pub fn uses_tls(&self) -> bool {
        self.tls_port != 0 || self.tls_cluster
    }

    /// Whether the certificates of clients or nodes are checked.
    fn checks_certificates(&self) -> bool {
        self.tls_cluster || (self.tls_port != 0 && self.tls_auth_clients != AuthClients::No)
    }

    /// Whether nodes prove to each other that they are nodes.
    pub fn authenticates_nodes(&self) -> bool {
        self.has_secret() || self.tls_cluster
    }

    /// Whether anybody who reaches the RPC port can act as a node.
    pub fn is_open_to_all(&self) -> bool {
        if self.tls_cluster {
            false
        } else if self.has_secret() {
            self.cluster_secret_optional
        } else {
            self.rpc_trusted_network
        }
    }

    /// Whether the RPC port tells nodes from strangers by the user that has opened the connection.
    pub fn admits_by_user(&self) -> bool {
        !self.authenticates_nodes() && !self.rpc_trusted_network
    }

    /// Only a node checks this. Tools read the same file, and must still work with a running node of an earlier release.
    ///
    /// # Errors
    /// Other machines could reach the RPC port, and nothing would tell their nodes from strangers.
    pub fn check_rpc_port(&self) -> anyhow::Result<()> {
        ensure!(
            !self.admits_by_user() || self.rpc_address.ip().to_canonical().is_loopback(),
            "rpc-address {} is not on loopback, and there is no cluster secret, so anybody who reaches it could read and write \
             all data. Generate one with `rivermark secret`, and give it to every node in `cluster-secret` or \
             `cluster-secret-file`. To upgrade a running cluster without downtime, add the secret under {PREVIOUS_RELEASE} first: \
             see \"Node authentication\" in docs/operating/security.md. If something else guards the port, set \
             `rpc-trusted-network = true`",
            self.rpc_address
        );
        Ok(())
    }

    pub fn has_secret(&self) -> bool {
        self.cluster_secret.reveal().is_some_and(|secret| !secret.is_empty())
            || !self.cluster_secret_file.as_os_str().is_empty()
    }

    pub(super) fn check_secret(&self) -> Result<(), Conflict> {
        let secret = self.cluster_secret.reveal().unwrap_or_default();
        let has_file = !self.cluster_secret_file.as_os_str().is_empty();
        if !secret.is_empty() && has_file {
            return Err(("cluster-secret-file", "must be empty if cluster-secret is set".to_owned()));
        }
        if self.cluster_secret_optional && !self.has_secret() {
            return Err((
                "cluster-secret-optional",
                "requires cluster-secret or cluster-secret-file".to_owned(),
            ));
        }
        if !secret.trim().is_empty()
            && secret.trim_matches(|c: char| c.is_whitespace() || c == BYTE_ORDER_MARK).is_empty()
        {
            return Err((
                "cluster-secret",
                "contains only a byte order mark: generate a secret with `rivermark secret`".to_owned(),
            ));
        }
        crate::secret::check(secret).map_err(|reason| ("cluster-secret", reason))
    }

    pub(super) fn check_tls(&self) -> Result<(), Conflict> {
        let fail = |key, reason: &str| Err((key, reason.to_owned()));
        if self.port == 0 && self.tls_port == 0 {
            return fail("port", "must not be 0 unless tls-port is set: clients could not connect");
        }
        if self.port == self.tls_port {
            return fail("tls-port", "must differ from port");
        }
        let missing = |path: &Path| path.as_os_str().is_empty();
        if self.uses_tls() {
            if missing(&self.tls_cert_file) {
                return fail("tls-cert-file", "must be set if tls-port or tls-cluster is enabled");
            }
            if missing(&self.tls_key_file) {
                return fail("tls-key-file", "must be set if tls-port or tls-cluster is enabled");
            }
        }
        if self.checks_certificates() && missing(&self.tls_ca_cert_file) {
            return fail(
                "tls-ca-cert-file",
                "must be set for tls-cluster, and for tls-port unless tls-auth-clients is no",
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Secret;

    #[test]
    fn the_rpc_port_leaves_loopback_only_with_credentials_or_a_trusted_network() {
        type Change = fn(&mut Config);
        fn secret(config: &mut Config) {
            config.cluster_secret = Secret::new("a-secret-that-is-long");
        }
        // Whether it may leave loopback, and whether it is then open to all.
        let cases: [(Change, bool, bool); 6] = [
            (|_| {}, false, false),
            (secret, true, false),
            (|config| config.tls_cluster = true, true, false),
            (|config| config.rpc_trusted_network = true, true, true),
            (
                |config| {
                    secret(config);
                    config.rpc_trusted_network = true;
                },
                true,
                false,
            ),
            (
                |config| {
                    secret(config);
                    config.cluster_secret_optional = true;
                },
                true,
                true,
            ),
        ];
        for (number, (change, may_leave, is_open)) in cases.into_iter().enumerate() {
            for (address, is_loopback) in [
                ("127.0.0.9:1", true),
                ("[::1]:1", true),
                ("0.0.0.0:1", false),
                ("[::]:1", false),
                ("10.0.0.1:1", false),
            ] {
                let mut config = Config { rpc_address: address.parse().expect("valid"), ..Config::default() };
                change(&mut config);
                assert_eq!(config.check_rpc_port().is_ok(), is_loopback || may_leave, "{number} {address}");
                assert_eq!(
                    (config.is_open_to_all(), config.admits_by_user()),
                    (is_open, !may_leave),
                    "{number}"
                );
            }
        }
    }
}
