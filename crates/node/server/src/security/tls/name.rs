//! The name that the certificate of a node must have.

use std::io;

use rustls::pki_types::ServerName;

/// The host of an RPC address.
pub(crate) fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
    host.and_then(|host| ServerName::try_from(host.to_owned()).ok()).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{address}: not a valid TLS server name"))
    })
}
