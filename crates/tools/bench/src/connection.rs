//! One connection to a server that speaks RESP.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, Bytes, BytesMut};
use rivermark_resp::{Scanner, encode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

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
            let length = self.front().await?;
            errors += u64::from(self.buffer[0] == b'-');
            self.buffer.advance(length);
        }
        Ok(errors)
    }

    /// Sends `count` encoded commands and then [`Target::wait`](crate::Target::wait), in one write. Returns how many of the replies
    /// were errors.
    pub async fn write(&mut self, mut commands: Vec<u8>, count: usize, wait: &[u8]) -> Result<u64> {
        commands.extend(wait);
        self.send(&commands).await?;
        self.skip(count + usize::from(!wait.is_empty())).await
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// If the reply is an error, or the connection breaks.
    pub async fn call(&mut self, words: &[&str]) -> Result<Bytes> {
        self.call_and_wait(words, &[]).await
    }

    /// Like [`Self::call`], with [`Target::wait`](crate::Target::wait) behind the command.
    pub async fn call_and_wait(&mut self, words: &[&str], wait: &[u8]) -> Result<Bytes> {
        self.send(&[&encode(words), wait].concat()).await?;
        let reply = self.reply().await.with_context(|| words[0].to_owned())?;
        self.skip(usize::from(!wait.is_empty())).await?;
        Ok(reply)
    }

    /// Waits for the next reply, with the errors of [`Self::call`].
    pub async fn reply(&mut self) -> Result<Bytes> {
        let length = self.front().await?;
        let reply = self.buffer.split_to(length).freeze();
        ensure!(reply[0] != b'-', "{}", reply[1..].trim_ascii_end().escape_ascii());
        Ok(reply)
    }

    /// Waits until the buffer begins with a whole reply, and returns its length.
    async fn front(&mut self) -> Result<usize> {
        let mut scanner = Scanner::default();
        loop {
            if let Some(length) = scanner.scan(&self.buffer) {
                return Ok(length);
            }
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                bail!("the server closed the connection");
            }
        }
    }
}
