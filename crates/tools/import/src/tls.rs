//! TLS to servers that were set up for redis-cli.
//!
//! redis-cli verifies with OpenSSL and checks no name, so private setups often have certificates that rustls refuses.
//! If the user gives a CA, these are verified here: X.509 version 1, a common name without alternative names, and the
//! CA's own certificate.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rivermark_input::pem;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore,
    SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

#[derive(Default, PartialEq, Eq)]
pub(crate) struct TlsOptions<'a> {
    pub authority: Option<&'a PathBuf>,
    /// The client's certificate and key.
    pub identity: Option<(&'a PathBuf, &'a PathBuf)>,
    pub server_name: Option<&'a String>,
    pub is_insecure: bool,
}

pub(crate) struct Tls {
    authority: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    is_insecure: bool,
    /// `None` after a failure, so that the next connection reads the files again.
    loaded: RefCell<Option<Loaded>>,
    /// The host in the URL.
    host: String,
    server_name: Option<String>,
}

#[derive(Clone)]
struct Loaded {
    trust: Arc<Trust>,
    identity: Option<Arc<SingleCertAndKey>>,
}

#[derive(Debug)]
struct Trust {
    roots: RootCertStore,
    /// The CA certificates that the user has given.
    private: Vec<CertificateDer<'static>>,
    is_insecure: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Tls {
    pub fn new(host: &str, options: &TlsOptions<'_>) -> anyhow::Result<Self> {
        let tls = Self {
            authority: options.authority.cloned(),
            identity: options.identity.map(|(certificate, key)| (certificate.clone(), key.clone())),
            is_insecure: options.is_insecure,
            loaded: RefCell::default(),
            host: host.to_owned(),
            server_name: options.server_name.map(|name| name.trim().to_owned()),
        };
        tls.load()?;
        Ok(tls)
    }

    /// The files may have been renewed.
    pub fn forget_files(&self) {
        self.loaded.take();
    }

    fn load(&self) -> anyhow::Result<Loaded> {
        if let Some(loaded) = self.loaded.borrow().clone() {
            return Ok(loaded);
        }
        let private = self.authority.as_ref().map(|file| read(file, pem::certificates)).transpose()?;
        let mut roots = RootCertStore::empty();
        let system_roots = || rustls_native_certs::load_native_certs().certs;
        roots.add_parsable_certificates(private.clone().unwrap_or_else(system_roots));
        let trust = Trust {
            roots,
            private: private.unwrap_or_default(),
            is_insecure: self.is_insecure,
            algorithms: provider().signature_verification_algorithms,
        };
        let identity = self.identity.as_ref().map(identity).transpose()?.map(Arc::new);
        let loaded = Loaded { trust: Arc::new(trust), identity };
        self.loaded.replace(Some(loaded.clone()));
        Ok(loaded)
    }

    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let Loaded { trust, identity } =
            self.load().map_err(|error| io::Error::other(format!("{error:#}")))?;
        // A cluster announces its nodes by IP address, while their certificates may have only the name in the URL.
        let names = self
            .server_name
            .clone()
            .map_or_else(|| vec![host.to_owned(), self.host.clone()], |name| vec![name]);
        let parsed = names.iter().filter_map(|name| ServerName::try_from(name.clone()).ok());
        let indicated = match parsed.clone().find(|name| matches!(name, ServerName::DnsName(_))) {
            Some(name) => name,
            None => stream.peer_addr()?.ip().into(),
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier { trust, names }));
        let config = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };
        TlsConnector::from(Arc::new(config)).connect(indicated, stream).await
    }
}

#[expect(deprecated, reason = "nodes use the same provider")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

pub(crate) fn is_certificate_refusal(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(Error::InvalidCertificate(_)))
}

#[derive(Debug)]
struct Verifier {
    trust: Arc<Trust>,
    /// The certificate must have one of them.
    names: Vec<String>,
}

impl Verifier {
    fn verify_issuer(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let Trust { roots, private, algorithms, .. } = &*self.trust;
        let parsed = parse(certificate)?;
        let is_pinned = private.contains(certificate);
        if !is_pinned && parsed.version() != X509Version::V1 {
            let parsed = ParsedCertificate::try_from(certificate)?;
            return verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms.all,
            );
        }
        let has_signed = |issuer: X509Certificate<'_>| {
            issuer.subject() == parsed.issuer() && parsed.verify_signature(Some(issuer.public_key())).is_ok()
        };
        if !is_pinned && !private.iter().flat_map(parse).any(has_signed) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        match now.as_secs() as i64 {
            now if now < parsed.validity().not_before.timestamp() => {
                Err(CertificateError::NotValidYet.into())
            }
            now if now > parsed.validity().not_after.timestamp() => Err(CertificateError::Expired.into()),
            _ => Ok(()),
        }
    }

    fn verify_name(&self, certificate: &CertificateDer<'_>, indicated: &ServerName<'_>) -> Result<(), Error> {
        let parsed = parse(certificate)?;
        if !self.trust.private.is_empty() && matches!(parsed.subject_alternative_name(), Ok(None)) {
            let common: Vec<&str> =
                parsed.subject().iter_common_name().flat_map(|name| name.as_str()).collect();
            if common.iter().any(|common| self.names.iter().any(|name| name.eq_ignore_ascii_case(common))) {
                return Ok(());
            }
            let presented = common.iter().map(|name| format!("the common name {name:?}")).collect();
            return Err(CertificateError::NotValidForNameContext {
                expected: indicated.to_owned(),
                presented,
            }
            .into());
        }
        let certificate = ParsedCertificate::try_from(certificate)?;
        let names = self.names.iter().flat_map(|name| ServerName::try_from(name.as_str()));
        let results = names.map(|name| verify_server_name(&certificate, &name));
        results.reduce(Result::or).unwrap_or_else(|| Err(CertificateError::NotValidForName.into()))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        indicated: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.trust.is_insecure {
            self.verify_issuer(certificate, intermediates, now)?;
            self.verify_name(certificate, indicated)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    // Both methods use the raw public key, because the certificate functions of rustls refuse X.509 version 1.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let matching = self.trust.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = matching.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(certificate)?,
            signed,
            &self.trust.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    X509Certificate::from_der(certificate)
        .map(|(_, parsed)| parsed)
        .map_err(|_| CertificateError::BadEncoding)
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(parse(certificate)?.public_key().raw.to_vec().into())
}

/// `ConfigBuilder::with_client_auth_cert` would refuse a certificate of version 1.
fn identity((certificate, key_file): &(PathBuf, PathBuf)) -> anyhow::Result<SingleCertAndKey> {
    let key = read(key_file, pem::private_key)?;
    let key =
        ring::sign::any_supported_type(&key).with_context(|| format!("cannot use {}", key_file.display()))?;
    let identity = CertifiedKey::new(read(certificate, pem::certificates)?, key);
    anyhow::ensure!(
        identity.keys_match() != Err(InconsistentKeys::KeyMismatch.into()),
        "{} is not the key of {}",
        key_file.display(),
        certificate.display()
    );
    Ok(identity.into())
}

fn read<T>(file: &Path, parse: fn(&[u8]) -> io::Result<T>) -> anyhow::Result<T> {
    std::fs::read(file)
        .and_then(|contents| parse(&contents))
        .with_context(|| format!("cannot read {}", file.display()))
}
