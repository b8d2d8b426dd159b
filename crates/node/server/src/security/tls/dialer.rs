//! Connections to other nodes over mutual TLS.
//!
//! The other node must show a certificate that the CA signed for the host of its advertised RPC address
//! (`advertise-rpc-address`). The host must be among the subject's alternative names, as a DNS name or an IP
//! address.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_raft::{Connection, Dialer, TcpDialer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::certificates::Certificates;

/// Uses the certificates that are in force when it connects.
pub struct TlsDialer {
    certificates: Arc<Certificates>,
    /// The latest error for each address, so that each is logged once.
    complaints: Arc<Mutex<BTreeMap<String, String>>>,
}

impl TlsDialer {
    /// Only for nodes with `tls-cluster`.
    pub fn new(certificates: Arc<Certificates>) -> Self {
        Self { certificates, complaints: Arc::default() }
    }
}

impl Dialer for TlsDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        TcpDialer.connect(address)
    }

    fn secure(&self, address: String, connection: Connection) -> BoxFuture<'static, io::Result<Connection>> {
        let (config, complaints) = (self.certificates.for_dialing(), Arc::clone(&self.complaints));
        Box::pin(async move {
            let config = config.ok_or_else(|| io::Error::other("tls-cluster is off"))?;
            let secured = handshake(&address, connection, config).await;
            let told = secured.as_ref().err().map(ToString::to_string);
            let mut complaints = complaints.lock();
            let before = match told.clone() {
                Some(told) => complaints.insert(address.clone(), told),
                None => complaints.remove(&address),
            };
            if let Some(error) = told.filter(|told| before.as_ref() != Some(told)) {
                tracing::warn!(node = address, error, "no TLS connection to a node");
            }
            secured
        })
    }
}

async fn handshake(
    address: &str,
    connection: Connection,
    config: Arc<ClientConfig>,
) -> io::Result<Connection> {
    let invalid = || {
        let what = format!("{address}: no name that TLS knows");
        io::Error::new(io::ErrorKind::InvalidInput, what)
    };
    let (host, _) = address.rsplit_once(':').ok_or_else(invalid)?;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| invalid())?;
    Ok(Box::new(TlsConnector::from(config).connect(name, connection).await?))
}
