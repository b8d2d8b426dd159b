//! The version that the node reports to clients and peers.

/// The version of this server.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
