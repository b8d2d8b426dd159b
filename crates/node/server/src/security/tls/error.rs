//! The errors of certificates. Each names the file to correct.

use std::path::PathBuf;

use rustls::server::VerifierBuilderError;

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{key} {}: {source}", .path.display())]
    Unreadable {
        /// The configuration key that names the file.
        key: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// The certificate and the key do not match, or their kind is not supported.
    #[error("tls-cert-file {} with tls-key-file {}: {source}", .certificate.display(), .key.display())]
    Pair { certificate: PathBuf, key: PathBuf, source: rustls::Error },
    #[error("tls-cert-file {}: the certificate has expired", .path.display())]
    Expired { path: PathBuf },
    /// A node with the same CA file would refuse the certificate.
    #[error("tls-cert-file {}: a node that trusts tls-ca-cert-file refuses it: {source}", .path.display())]
    Untrusted { path: PathBuf, source: rustls::Error },
    #[error("tls-cert-file {}: its alternative names lack {host}, the host of this node's RPC address", .path.display())]
    WrongName { path: PathBuf, host: String },
    /// The certificate of a CA is not acceptable.
    #[error("tls-ca-cert-file {}: {source}", .path.display())]
    Authority { path: PathBuf, source: rustls::Error },
    /// No verifier could be made from the certificates of the CA.
    #[error("tls-ca-cert-file {}: {source}", .path.display())]
    Verifier { path: PathBuf, source: VerifierBuilderError },
}
