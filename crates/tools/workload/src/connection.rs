//! A RESP connection over any network.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::LocalBoxFuture;
use rivermark_resp::{Reply as Wire, Scanner, encode, read_reply};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The nodes of a cluster as its clients reach them.
pub trait Nodes {
    fn count(&self) -> u64;

    /// Connects to a node. They are numbered from 1.
    fn connect(&self, node: u64) -> LocalBoxFuture<'_, io::Result<Connection>>;

    /// Connects to the node with index `home`, or else to the next one that is up.
    fn connect_any(&self, home: u64) -> LocalBoxFuture<'_, Option<Connection>> {
        Box::pin(async move {
            for step in 0..self.count() {
                if let Ok(connection) = self.connect((home + step) % self.count() + 1).await {
                    return Some(connection);
                }
            }
            None
        })
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket for S {}

pub struct Connection {
    socket: Box<dyn Socket>,
    input: BytesMut,
    scanner: Scanner,
    reply_timeout: Duration,
    observer: fn(&io::Result<Wire>),
}

impl Connection {
    pub fn new(socket: impl AsyncRead + AsyncWrite + Unpin + 'static, reply_timeout: Duration) -> Self {
        Self {
            socket: Box::new(socket),
            input: Default::default(),
            scanner: Default::default(),
            reply_timeout,
            observer: |_| {},
        }
    }

    /// Passes every reply to `observer`, and every failure to read one.
    #[must_use]
    pub fn observed_by(self, observer: fn(&io::Result<Wire>)) -> Self {
        Self { observer, ..self }
    }

    /// Sends a command and reads its reply.
    ///
    /// # Errors
    /// If the connection breaks, or there is no reply in time.
    pub async fn command<A: AsRef<[u8]>>(&mut self, words: &[A]) -> io::Result<Wire> {
        self.send(&encode(words)).await?;
        self.reply().await
    }

    /// Sends encoded commands in one write.
    pub async fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        timeout(self.reply_timeout, self.socket.write_all(requests))
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Reads the next reply, with the errors of [`Self::command`].
    pub async fn reply(&mut self) -> io::Result<Wire> {
        let reply = timeout(self.reply_timeout, self.read_reply()).await;
        let reply = reply.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        (self.observer)(&reply);
        reply
    }

    async fn read_reply(&mut self) -> io::Result<Wire> {
        loop {
            if let Some(length) = self.scanner.scan(&self.input) {
                return read_reply(&mut &self.input.split_to(length)[..]);
            }
            if self.socket.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
