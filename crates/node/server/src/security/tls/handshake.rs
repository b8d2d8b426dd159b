//! The handshakes of one listener, bounded in number and time.
//!
//! A handshake costs far more than the bytes that trigger it. If [`TLS_HANDSHAKES_MAX`] of them are in flight, further
//! connections wait in the listener's queue. Each handshake ends within [`TLS_HANDSHAKE_MS_MAX`], successfully or not.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rivermark_dial::LogThrottle;
use rivermark_types::limits::{TLS_HANDSHAKE_MS_MAX, TLS_HANDSHAKES_MAX};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::refusal::Refusal;
use crate::process::linger::linger;

#[derive(Clone)]
pub struct Handshakes {
    permits: Arc<Semaphore>,
    refusals: Arc<LogThrottle<Refusal>>,
}

/// A permit for one handshake.
pub struct HandshakePermit {
    _permit: OwnedSemaphorePermit,
    refusals: Arc<LogThrottle<Refusal>>,
}

impl Default for Handshakes {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(TLS_HANDSHAKES_MAX)), refusals: Arc::default() }
    }
}

impl Handshakes {
    /// Waits until another handshake may begin. Must be called before a connection is accepted.
    pub async fn permit(&self) -> HandshakePermit {
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed");
        HandshakePermit { _permit: permit, refusals: Arc::clone(&self.refusals) }
    }
}

impl HandshakePermit {
    fn log_failure(&self, peer: SocketAddr, error: &io::Error) {
        if let Some(refusal) = Refusal::of(error)
            && let Some(suppressed) = self.refusals.admit(refusal, Instant::now())
        {
            tracing::warn!(%peer, %error, suppressed, "TLS handshake failed: {}", refusal.explanation());
        } else {
            tracing::debug!(%peer, %error, "TLS connection not established");
        }
    }
}

/// Performs a handshake. Returns `None` if it failed for any reason. The permit is released afterwards.
pub async fn perform<S: AsyncRead + AsyncWrite + Unpin>(
    permit: HandshakePermit,
    stream: S,
    peer: SocketAddr,
    config: Arc<ServerConfig>,
) -> Option<TlsStream<S>> {
    let accepting = TlsAcceptor::from(config).accept(stream).into_fallible();
    match timeout(Duration::from_millis(TLS_HANDSHAKE_MS_MAX), accepting).await {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err((error, stream))) => {
            permit.log_failure(peer, &error);
            // The client must receive the alert with the reason, even if it sent more than was read.
            linger(stream).await;
            None
        }
        Err(_) => {
            tracing::debug!(%peer, "TLS handshake timed out");
            None
        }
    }
}
