//! Makes connections to other nodes.

use std::io;

use futures_util::future::BoxFuture;
use rivermark_mux::Connection;

/// How long sent data may stay unacknowledged before the kernel ends the connection.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Makes connections: over TCP in production, over a simulated network in tests.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `host:port`. A caller may give up and call again at any time: a slow name lookup continues meanwhile.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>>;

    /// Authenticates the node at that address over a connection, which may be relayed through another node.
    fn secure(&self, _address: String, connection: Connection) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(std::future::ready(Ok(connection)))
    }

    /// Whether [`rivermark_dial`] looks up its addresses.
    fn uses_name_service(&self) -> bool {
        false
    }

    /// Whether connections send pings and end if these are not answered.
    fn sends_pings(&self) -> bool {
        true
    }

    /// Whether a connection closes by itself soon after data stops getting through, however much data is still in
    /// flight.
    fn detects_stalls(&self) -> bool {
        true
    }
}

/// Plain TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpDialer;

impl Dialer for TcpDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(async move {
            let stream = rivermark_dial::connect(&address).await?;
            // Messages between nodes are small, and the next one often waits for the answer.
            stream.set_nodelay(true)?;
            // On a slow link, pings wait behind other data although bytes keep arriving. The kernel can distinguish
            // that from a dead connection.
            #[cfg(target_os = "linux")]
            socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
            Ok(Box::new(stream) as Connection)
        })
    }

    fn uses_name_service(&self) -> bool {
        true
    }
}
