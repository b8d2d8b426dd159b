//! Connections that can be reset from outside.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use rivermark_mux::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

struct Severable {
    connection: Connection,
    /// `None` once the connection has ended.
    end: Option<BoxFuture<'static, ()>>,
}

/// Wraps a connection so that it is reset when `reset` changes. Only a read notices that, but both protocols are always reading.
pub fn severable(connection: Connection, mut reset: watch::Receiver<()>) -> Connection {
    let end = async move {
        if reset.changed().await.is_err() {
            // The sender is gone, so the connection can no longer be reset.
            std::future::pending::<()>().await;
        }
    };
    Box::new(Severable { connection, end: Some(Box::pin(end)) })
}

impl AsyncRead for Severable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.end.as_mut().is_none_or(|end| end.as_mut().poll(context).is_ready()) {
            self.end = None;
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.connection).poll_read(context, buffer)
    }
}

impl AsyncWrite for Severable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn it_carries_bytes_until_it_is_severed() {
        let (near, mut far) = tokio::io::duplex(64);
        let reset = watch::Sender::new(());
        let mut connection = severable(Box::new(near), reset.subscribe());
        far.write_all(b"hello").await.expect("there is room");
        let mut read = [0; 5];
        connection.read_exact(&mut read).await.expect("nobody severed it");
        assert_eq!(&read, b"hello");
        let reading = tokio::spawn(async move { connection.read_u8().await });
        tokio::task::yield_now().await;
        reset.send_replace(());
        let ended = reading.await.expect("no panic").expect_err("severed while it was waited for");
        assert_eq!(ended.kind(), io::ErrorKind::ConnectionReset);
    }
}
