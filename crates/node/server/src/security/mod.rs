//! How nodes and clients prove who they are: TLS, and the secret of the cluster.

pub mod secret;
pub mod tls;
