//! The three PEM files. They are read as bytes, which show whether anything has changed, and then parsed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rivermark_config::Config;
use rivermark_input::pem;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::error::TlsError;

const CERTIFICATE: &str = "tls-cert-file";
const KEY: &str = "tls-key-file";
const AUTHORITY: &str = "tls-ca-cert-file";

/// The paths of the files.
#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
    /// `None` if no certificates are checked.
    pub(super) authority: Option<PathBuf>,
}

/// The contents of the files.
#[derive(PartialEq, Eq)]
pub(super) struct Contents {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authority: Option<Vec<u8>>,
}

/// The parsed contents.
pub(super) struct Material {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// Empty if no certificates are checked.
    pub(super) roots: Arc<RootCertStore>,
}

impl Files {
    pub(super) fn of(config: &Config) -> Self {
        let authority = &config.tls_ca_cert_file;
        Self {
            certificate: config.tls_cert_file.clone(),
            key: config.tls_key_file.clone(),
            authority: (!authority.as_os_str().is_empty()).then(|| authority.clone()),
        }
    }

    pub(super) fn read(&self) -> Result<Contents, TlsError> {
        let read = |key, path: &Path| {
            std::fs::read(path).map_err(|source| TlsError::Unreadable { key, path: path.to_owned(), source })
        };
        Ok(Contents {
            certificate: read(CERTIFICATE, &self.certificate)?,
            key: read(KEY, &self.key)?,
            authority: self.authority.as_ref().map(|path| read(AUTHORITY, path)).transpose()?,
        })
    }

    pub(super) fn parse(&self, contents: &Contents) -> Result<Material, TlsError> {
        let chain = certificates(CERTIFICATE, &self.certificate, &contents.certificate)?;
        let key = pem::private_key(&contents.key).map_err(|source| TlsError::Unreadable {
            key: KEY,
            path: self.key.clone(),
            source,
        })?;
        let mut roots = RootCertStore::empty();
        if let (Some(path), Some(contents)) = (&self.authority, &contents.authority) {
            for certificate in certificates(AUTHORITY, path, contents)? {
                roots
                    .add(certificate)
                    .map_err(|source| TlsError::Authority { path: path.clone(), source })?;
            }
        }
        Ok(Material { chain, key, roots: Arc::new(roots) })
    }
}

fn certificates(
    key: &'static str,
    path: &Path,
    contents: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(contents).map_err(|source| TlsError::Unreadable { key, path: path.to_owned(), source })
}
