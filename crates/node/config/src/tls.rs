//! The configuration of TLS. The names and their meanings are those of Redis.

use std::path::Path;

use rivermark_input::text_file::BYTE_ORDER_MARK;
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

    /// Whether other machines can reach the RPC port without authenticating as cluster members.
    pub fn is_open_to_all(&self) -> bool {
        !self.has_secret() && !self.tls_cluster && !self.rpc_address.ip().is_loopback()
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
