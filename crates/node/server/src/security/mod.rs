//! How nodes and clients prove who they are: TLS, the secret of the cluster, and named logins.

pub mod login;
pub mod secret;
pub mod tls;
