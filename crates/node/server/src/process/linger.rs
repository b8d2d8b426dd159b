//! Lingering close: closes a connection so that the client still receives the last reply.
//!
//! Closing a socket with unread input sends a reset, which may destroy replies that the client has not read
//! yet. So the sending side is closed first, and input is discarded until the client closes its side or takes
//! too long.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

const LINGER: Duration = Duration::from_secs(1);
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
