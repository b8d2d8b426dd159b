//! One connection to a server that speaks RESP.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, Bytes, BytesMut};
use rivermark_resp::encode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::reply::{Front, front};

const BUFFER_BYTES: usize = 64 * 1024;

/// A connection, with a buffer of received bytes that have not been parsed yet.
pub struct Connection {
    socket: TcpStream,
    buffer: BytesMut,
}

impl Connection {
    /// Connects to host:port.
    pub async fn open(address: &str) -> Result<Self> {
        let socket =
            rivermark_dial::connect(address).await.with_context(|| format!("connecting to {address}"))?;
        socket.set_nodelay(true)?;
        Ok(Self { socket, buffer: BytesMut::with_capacity(BUFFER_BYTES) })
    }

    pub async fn send(&mut self, commands: &[u8]) -> Result<()> {
        Ok(self.socket.write_all(commands).await?)
    }

    /// Waits for `replies` replies, and returns how many of them were errors.
    pub async fn skip(&mut self, replies: usize) -> Result<u64> {
        let mut errors = 0;
        for _ in 0..replies {
            let (length, is_error) = self.front().await?;
            self.buffer.advance(length);
            errors += u64::from(is_error);
        }
        Ok(errors)
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// If the reply is an error, or the connection breaks.
    pub async fn call(&mut self, words: &[&str]) -> Result<Bytes> {
        self.send(&encode(words)).await?;
        let (length, is_error) = self.front().await?;
        let reply = self.buffer.split_to(length).freeze();
        ensure!(!is_error, "{}: {}", words[0], reply.escape_ascii());
        Ok(reply)
    }

    async fn front(&mut self) -> Result<(usize, bool)> {
        loop {
            match front(&self.buffer) {
                Front::Reply(length) => return Ok((length, false)),
                Front::Error(length) => return Ok((length, true)),
                Front::Incomplete => {
                    if self.socket.read_buf(&mut self.buffer).await? == 0 {
                        bail!("the server closed the connection");
                    }
                }
            }
        }
    }
}
