//! Lingering close: closes a connection so that the client still receives the last reply.
//!
//! Closing a socket with unread input sends a reset, which may destroy replies that the client has not read
//! yet. So the sending side is closed first, and input is discarded until the client closes its side or takes
//! too long.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::process::socket::Socket;

const LINGER: Duration = Duration::from_secs(1);
/// A client that reads slowly opens its receive window only now and then.
const DELIVERY_STALL_MAX: Duration = Duration::from_secs(2);
const DELIVERY_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const DISCARDED_BYTES_MAX: usize = 16 * 1024 * 1024;

pub async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    if stream.shutdown().await.is_err() {
        return;
    }
    let drain = async {
        let mut discarded = 0;
        let mut buffer = vec![0; 16 * 1024];
        while discarded < DISCARDED_BYTES_MAX {
            match stream.read(&mut buffer).await {
                Ok(0) | Err(_) => break,
                Ok(read) => discarded += read,
            }
        }
    };
    // Give up on a client that is still connected after the timeout.
    let _ = timeout(LINGER, drain).await;
}

/// Waits until all replies have reached the client, or it has taken none for a while. Once the socket is closed, the client's next
/// request would cause a reset. This needs no action of the client, so an idle connection closes at once.
///
/// A node that is `closing` waits for a stalled client too, because a reply may hold a popped job. The shutdown has its own deadline.
pub async fn wait_for_delivery(socket: &dyn Socket, closing: &CancellationToken) {
    let mut undelivered = socket.undelivered_bytes();
    let mut deadline = Instant::now() + DELIVERY_STALL_MAX;
    while undelivered > 0 && !socket.is_closed_by_peer() {
        if Instant::now() >= deadline && !closing.is_cancelled() {
            return;
        }
        sleep(DELIVERY_CHECK_INTERVAL).await;
        let before = std::mem::replace(&mut undelivered, socket.undelivered_bytes());
        if undelivered < before {
            deadline = Instant::now() + DELIVERY_STALL_MAX;
        }
    }
}
