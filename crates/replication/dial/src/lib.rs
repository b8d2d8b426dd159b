//! Outgoing TCP connections, for nodes and for the command line. Start reading at [`connect`].
//!
//! Callers choose how long they wait for a connection, and may give up long before a slow name server responds or all
//! addresses of a name were tried. So both kinds of progress outlive the call: the next one joins the lookup in flight,
//! and begins with the addresses that were not tried yet. Failures are logged here, where their cause is known.
//!
//! The simulation has its own network, and never calls this crate.

mod attempts;
pub mod http;
mod resolver;
mod throttle;

use std::io;
use std::sync::LazyLock;

use tokio::net::TcpStream;

pub use crate::attempts::Destination;
use crate::resolver::Resolver;
pub use crate::throttle::LogThrottle;

/// Finds the IP addresses of `host:port`.
///
/// # Errors
/// The lookup failed or timed out. The error names the cause and how to fix it.
pub async fn resolve(address: &str) -> io::Result<Destination> {
    static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::of_system);
    RESOLVER.resolve(address).await
}

/// Connects to `host:port`. Only the name lookup has a timeout.
///
/// # Errors
/// The errors of [`resolve`] and [`Destination::connect`].
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    resolve(address).await?.connect().await
}
