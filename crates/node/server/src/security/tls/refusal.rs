//! Explains the handshakes that fail because of a certificate. The client only sees an alert, or a closed connection.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Refusal {
    Missing,
    Version1,
    UnknownIssuer,
    OutsideValidity,
    WrongUsage,
    CaCertificate,
    Invalid,
    /// The client refused this node's certificate.
    ByClient,
}

impl Refusal {
    /// Returns `None` for other failures, such as those of port scans and TCP health checks.
    pub(super) fn of(error: &io::Error) -> Option<Self> {
        use AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, UnknownCA};
        match error.get_ref()?.downcast_ref()? {
            Error::NoCertificatesPresented => Some(Self::Missing),
            Error::InvalidCertificate(error) => Some(Self::of_certificate(error)),
            Error::AlertReceived(BadCertificate | CertificateExpired | CertificateUnknown | UnknownCA) => {
                Some(Self::ByClient)
            }
            _ => None,
        }
    }

    fn of_certificate(error: &CertificateError) -> Self {
        use CertificateError as E;
        match error {
            // A CA with the name of a trusted one but another key shows as a bad signature.
            E::UnknownIssuer | E::BadSignature => Self::UnknownIssuer,
            E::Expired | E::ExpiredContext { .. } | E::NotValidYet | E::NotValidYetContext { .. } => {
                Self::OutsideValidity
            }
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => Self::WrongUsage,
            E::Other(other) => match other.0.downcast_ref() {
                Some(webpki::Error::UnsupportedCertVersion) => Self::Version1,
                Some(webpki::Error::CaUsedAsEndEntity) => Self::CaCertificate,
                _ => Self::Invalid,
            },
            _ => Self::Invalid,
        }
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::Missing => {
                "the client sent no certificate. Give it one, or set tls-auth-clients to optional if it is not a node"
            }
            Self::Version1 => {
                "the client certificate is X.509 version 1, and only version 3 is accepted. Issue it again with an \
                 extension, such as extendedKeyUsage=clientAuth in the -extfile of `openssl x509 -req`"
            }
            Self::UnknownIssuer => {
                "the client certificate is not signed by a trusted CA. Add its CA to tls-ca-cert-file, and make sure \
                 that the client sends its intermediate certificates"
            }
            Self::OutsideValidity => {
                "the client certificate has expired or is not valid yet. Renew it, or correct this node's clock"
            }
            Self::WrongUsage => {
                "the client certificate has the wrong extended key usage. Issue it again with clientAuth, and for a \
                 node also serverAuth"
            }
            Self::CaCertificate => {
                "the client certificate is a CA certificate. Issue one with basicConstraints=CA:FALSE for the client"
            }
            Self::Invalid => {
                "the client certificate is invalid or unsupported. Issue it again as X.509 version 3, with SHA-256 and \
                 an ECDSA, Ed25519 or RSA key (at least 2048 bits)"
            }
            Self::ByClient => {
                "the client refused this node's certificate. Check that it trusts the CA, and that tls-cert-file is \
                 current and names the host that the client connects to"
            }
        }
    }
}
