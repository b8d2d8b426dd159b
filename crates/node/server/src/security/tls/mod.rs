//! TLS: the certificates of this node, and its two kinds of connections.
//!
//! The code above a connection sees bytes, and does not know whether they were encrypted.

mod certificates;
mod dialer;
mod error;
mod handshake;
mod name;
mod node_verifier;
mod peer_check;
mod pem;
mod refusal;
#[cfg(test)]
mod tests;
mod validity;

pub use certificates::Certificates;
pub use dialer::TlsDialer;
pub use error::TlsError;
pub use handshake::{Handshakes, perform};
pub(crate) use name::server_name;
pub use peer_check::PeerCheck;
