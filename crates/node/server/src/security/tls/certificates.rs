//! This node's current certificates.
//!
//! They are read at the start, and again on SIGHUP or when a file has changed. Files that cannot be used are
//! reported and change nothing. New connections get the new certificates, and open ones stay as they are.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rivermark_config::{AuthClients, Config};
use rivermark_raft::offload;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::error::TlsError;
use super::name::server_name;
use super::node_verifier::NodeVerifier;
use super::pem::{Contents, Files, Material};
use super::validity;

/// How often the files are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The protocol of the RPC port inside TLS.
const HTTP2: &[u8] = b"h2";

/// The active certificates, and their files.
pub struct Certificates {
    files: Files,
    auth_clients: AuthClients,
    between_nodes: bool,
    /// Whether clients can connect without TLS, and so without a certificate.
    has_plain_port: bool,
    current: RwLock<Current>,
    /// The latest error in the files, so that it is not logged at every check.
    last_error: Mutex<Option<String>>,
    /// Whether two checks in a row have failed, so that the files are not just being replaced.
    has_unusable_files: AtomicBool,
}

struct Current {
    contents: Contents,
    /// This node's certificate comes first.
    chain: Vec<CertificateDer<'static>>,
    clients: Arc<ServerConfig>,
    /// Asks for no certificate.
    browsers: Arc<ServerConfig>,
    nodes: Option<NodeConfigs>,
}

struct NodeConfigs {
    verifier: Arc<NodeVerifier>,
    accepting: Arc<ServerConfig>,
    dialing: Arc<ClientConfig>,
}

impl Current {
    fn check(&self, files: &Files) -> Result<(), TlsError> {
        let now = UnixTime::now();
        let path = files.certificate.clone();
        if validity::expiry(&self.chain[0]).is_some_and(|end| end < now.as_secs().cast_signed()) {
            return Err(TlsError::Expired { path });
        }
        let Some(nodes) = &self.nodes else { return Ok(()) };
        let verified = nodes.verifier.verify_client_cert(&self.chain[0], &self.chain[1..], now);
        verified.map(drop).map_err(|source| TlsError::Untrusted { path, source })
    }
}

impl Certificates {
    /// Reads the files that the configuration names. Returns `None` if no port of this node uses TLS.
    ///
    /// # Errors
    /// A file cannot be used. The error names it.
    pub fn load(config: &Config) -> Result<Option<Arc<Self>>, TlsError> {
        if !config.uses_tls() {
            return Ok(None);
        }
        let files = Files::of(config);
        let auth_clients = config.tls_auth_clients;
        let between_nodes = config.tls_cluster;
        let contents = files.read()?;
        let current = RwLock::new(make(&files, contents, auth_clients, between_nodes)?);
        let last_error = Mutex::default();
        Ok(Some(Arc::new(Self {
            files,
            auth_clients,
            between_nodes,
            has_plain_port: config.port != 0,
            current,
            last_error,
            has_unusable_files: AtomicBool::new(false),
        })))
    }

    /// For connections of clients.
    pub fn for_clients(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.read().clients)
    }

    /// For the HTTP port. Where every client needs a certificate, the console must not be a way around that.
    pub fn for_http(&self) -> Arc<ServerConfig> {
        if self.has_plain_port { Arc::clone(&self.current.read().browsers) } else { self.for_clients() }
    }

    /// When this node's certificate expires, in seconds since 1970.
    pub fn expiry(&self) -> Option<i64> {
        validity::expiry(&self.current.read().chain[0])
    }

    /// Whether a new connection would accept this node's certificate. Open ones go on regardless.
    ///
    /// # Errors
    /// The certificate has expired or, with `tls-cluster`, the CA file does not trust it.
    pub fn check(&self) -> Result<(), TlsError> {
        self.current.read().check(&self.files)
    }

    /// Whether a node that connects to this address would accept the name in this node's certificate.
    ///
    /// # Errors
    /// It would not.
    pub fn check_name(&self, rpc_address: &str) -> Result<(), TlsError> {
        let current = self.current.read();
        let (Some(_), Ok(name)) = (&current.nodes, server_name(rpc_address)) else { return Ok(()) };
        let verified =
            ParsedCertificate::try_from(&current.chain[0]).and_then(|it| verify_server_name(&it, &name));
        verified.map_err(|_| TlsError::WrongName {
            path: self.files.certificate.clone(),
            host: name.to_str().into_owned(),
        })
    }

    /// Why the files are not in use. The node would read them again after a restart.
    pub fn unusable_files(&self) -> Option<String> {
        self.last_error.lock().clone().filter(|_| self.has_unusable_files.load(Ordering::Relaxed))
    }

    /// For connections of other nodes. `None` without `tls-cluster`.
    pub fn for_nodes(&self) -> Option<Arc<ServerConfig>> {
        self.current.read().nodes.as_ref().map(|nodes| Arc::clone(&nodes.accepting))
    }

    /// For named logins, which have no certificates. `None` without `tls-cluster`.
    pub fn for_logins(&self) -> Option<Arc<ServerConfig>> {
        self.between_nodes.then(|| Arc::clone(&self.current.read().browsers))
    }

    /// For connections to other nodes. `None` without `tls-cluster`.
    pub fn for_dialing(&self) -> Option<Arc<ClientConfig>> {
        self.current.read().nodes.as_ref().map(|nodes| Arc::clone(&nodes.dialing))
    }

    /// Reloads the files. Returns whether they have changed, in which case the new certificates are active.
    ///
    /// # Errors
    /// The errors of [`Self::load`] and [`Self::check`]. Everything stays as it was.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let contents = self.files.read()?;
        if self.current.read().contents == contents {
            return Ok(false);
        }
        let renewed = make(&self.files, contents, self.auth_clients, self.between_nodes)?;
        renewed.check(&self.files)?;
        *self.current.write() = renewed;
        Ok(true)
    }

    /// Reloads on SIGHUP and when a file has changed, until the node stops.
    pub async fn follow(self: Arc<Self>, stopping: CancellationToken) {
        let mut hangups = match signal(SignalKind::hangup()) {
            Ok(hangups) => hangups,
            Err(error) => {
                return tracing::error!(%error, "cannot install the SIGHUP handler; TLS certificates will not be reloaded");
            }
        };
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_requested = tokio::select! {
                _ = hangups.recv() => true,
                _ = ticks.tick() => false,
                () = stopping.cancelled() => return,
            };
            let own = Arc::clone(&self);
            if let Ok(outcome) = offload(move || own.reload()).await {
                self.report(is_requested, outcome);
            }
        }
    }

    /// Files are often replaced one after the other, so those that do not match now may match at the next check.
    fn report(&self, is_requested: bool, outcome: Result<bool, TlsError>) {
        let last_error = outcome.as_ref().err().map(ToString::to_string);
        let before = std::mem::replace(&mut *self.last_error.lock(), last_error.clone());
        let is_new_error = before != last_error;
        self.has_unusable_files.store(before.is_some() && last_error.is_some(), Ordering::Relaxed);
        match outcome {
            Ok(true) => tracing::info!("reloaded the TLS certificates"),
            Ok(false) if is_requested => tracing::info!("the TLS certificates have not changed"),
            Ok(false) => {}
            Err(error) if is_requested || is_new_error => {
                tracing::error!(%error, "failed to reload the TLS certificates; keeping the previous ones");
            }
            Err(_) => {}
        }
    }
}

fn make(
    files: &Files,
    contents: Contents,
    auth_clients: AuthClients,
    between_nodes: bool,
) -> Result<Current, TlsError> {
    let material = files.parse(&contents)?;
    let clients =
        accepting(files, &material, client_verifier(files, &material, auth_clients)?, &[&TLS13, &TLS12])?;
    let nodes = if between_nodes { Some(node_configs(files, &material)?) } else { None };
    let browsers = Arc::new(accepting(files, &material, None, &[&TLS13, &TLS12])?);
    Ok(Current { contents, chain: material.chain, browsers, clients: Arc::new(clients), nodes })
}

fn node_configs(files: &Files, material: &Material) -> Result<NodeConfigs, TlsError> {
    let Some(clients) = client_verifier(files, material, AuthClients::Yes)? else {
        unreachable!("a verifier was asked for")
    };
    let verifier = Arc::new(NodeVerifier {
        clients,
        roots: Arc::clone(&material.roots),
        algorithms: provider().signature_verification_algorithms,
    });
    let mut accepting = accepting(files, material, Some(Arc::clone(&verifier) as _), &[&TLS13])?;
    let mut dialing = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|source| pair(files, source))?
        .with_root_certificates(Arc::clone(&material.roots))
        .with_client_auth_cert(material.chain.clone(), material.key.clone_key())
        .map_err(|source| pair(files, source))?;
    accepting.alpn_protocols = vec![HTTP2.to_vec()];
    dialing.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(NodeConfigs { verifier, accepting: Arc::new(accepting), dialing: Arc::new(dialing) })
}

fn accepting(
    files: &Files,
    material: &Material,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .map_err(|source| pair(files, source))?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    builder
        .with_single_cert(material.chain.clone(), material.key.clone_key())
        .map_err(|source| pair(files, source))
}

fn client_verifier(
    files: &Files,
    material: &Material,
    auth_clients: AuthClients,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&material.roots), provider());
    let builder = match auth_clients {
        AuthClients::No => return Ok(None),
        AuthClients::Yes => builder,
        AuthClients::Optional => builder.allow_unauthenticated(),
    };
    let path = files.authority.clone().unwrap_or_default();
    builder.build().map(|verifier| Some(verifier as _)).map_err(|source| TlsError::Verifier { path, source })
}

fn pair(files: &Files, source: rustls::Error) -> TlsError {
    TlsError::Pair { certificate: files.certificate.clone(), key: files.key.clone(), source }
}

#[expect(
    deprecated,
    reason = "the other provider takes minutes to compile; ring has no post-quantum algorithms"
)]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
