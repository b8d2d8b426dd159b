//! Connections to other nodes over mutual TLS.
//!
//! The other node must present a certificate that the CA signed for the host of its advertised RPC address
//! (`advertise-rpc-address`). The host must be among the subject's alternative names, as a DNS name or an IP
//! address.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_raft::{Connection, Dialer, TcpDialer};
use rustls::ClientConfig;
use tokio_rustls::TlsConnector;

use super::certificates::Certificates;
use super::name::server_name;

/// Uses the certificates that are active when it connects.
pub struct TlsDialer {
    certificates: Arc<Certificates>,
    /// The latest error for each address, so that each is logged once.
    last_errors: Arc<Mutex<BTreeMap<String, String>>>,
}

impl TlsDialer {
    /// Only for nodes with `tls-cluster`.
    pub fn new(certificates: Arc<Certificates>) -> Self {
        Self { certificates, last_errors: Arc::default() }
    }
}

impl Dialer for TlsDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        TcpDialer.connect(address)
    }

    fn uses_name_service(&self) -> bool {
        TcpDialer.uses_name_service()
    }

    fn secure(&self, address: String, connection: Connection) -> BoxFuture<'static, io::Result<Connection>> {
        let config = self.certificates.for_dialing();
        let last_errors = Arc::clone(&self.last_errors);
        Box::pin(async move {
            let config = config.ok_or_else(|| io::Error::other("tls-cluster is off"))?;
            let secured = handshake(&address, connection, config).await;
            let message = secured.as_ref().err().map(ToString::to_string);
            let mut last_errors = last_errors.lock();
            let before = match message.clone() {
                Some(message) => last_errors.insert(address.clone(), message),
                None => last_errors.remove(&address),
            };
            if let Some(error) = message.filter(|message| before.as_ref() != Some(message)) {
                tracing::warn!(node = address, error, "TLS handshake with peer failed");
            }
            secured
        })
    }
}

pub(super) async fn handshake(
    address: &str,
    connection: Connection,
    config: Arc<ClientConfig>,
) -> io::Result<Connection> {
    Ok(Box::new(TlsConnector::from(config).connect(server_name(address)?, connection).await?))
}
