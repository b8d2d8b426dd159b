//! Outgoing TCP connections, for nodes and for the command line. Start reading at [`connect`].
//!
//! Callers choose how long they wait for a connection, and may give up long before a slow name server responds or all
//! addresses of a name were tried. So both kinds of progress outlive the call: the next one joins the lookup in flight,
//! and begins with the addresses that were not tried yet. Failures are logged here, where their cause is known.
//!
//! The simulation has its own network, and never calls this crate.

mod attempts;
pub mod http;
mod overrides;
mod resolver;
mod throttle;

use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;

use parking_lot::Mutex;
use tokio::net::TcpStream;

pub use crate::attempts::Destination;
use crate::attempts::Unanswered;
pub use crate::overrides::Override;
use crate::resolver::Resolver;
pub use crate::throttle::LogThrottle;

static LOCAL_IP: Mutex<Option<IpAddr>> = Mutex::new(None);

/// Finds the IP addresses of `host:port`.
///
/// # Errors
/// The lookup failed or timed out. The error names the cause and how to fix it.
pub async fn resolve(address: &str) -> io::Result<Destination> {
    static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::of_system);
    if let Some(known) = Override::of(address) {
        return Ok(Destination::new(address, &[known.address()], Unanswered::default()));
    }
    RESOLVER.resolve(address).await
}

/// Connects to `host:port`. Only the name lookup has a timeout.
///
/// # Errors
/// The errors of [`resolve`] and [`Destination::connect`].
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = resolve(address).await?.connect().await?;
    *LOCAL_IP.lock() = stream.local_addr().ok().map(|local| local.ip());
    Ok(stream)
}

/// This end's address in the latest connection that [`connect`] has made.
pub fn local_ip() -> Option<IpAddr> {
    *LOCAL_IP.lock()
}
