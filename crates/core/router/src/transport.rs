//! How a client is connected. It must be redirected only to ports with the same transport.

/// The transport of a client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Plain TCP.
    Plain,
    /// TLS over TCP.
    Tls,
}
