//! The version that the node tells its clients and its peers.

/// The version of this server.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
