//! The stream of a client, plain or over TLS, which is read and written without waiting.
//!
//! A read over TLS leaves no decrypted bytes behind. So when a caller waits for the socket to become readable,
//! it has seen everything that arrived. A write may leave encrypted bytes behind
//! ([`ClientStream::holds_output`]).

use std::future::poll_fn;
use std::io::{self, BufRead, IoSlice, Read, Write};

use bytes::BytesMut;
use rivermark_router::Transport;
use rustls::ServerConnection;
use tokio::io::{Interest, Ready};
use tokio_rustls::server::TlsStream;

use crate::process::socket::{AnySocket, Socket};

pub enum ClientStream {
    Plain(AnySocket),
    /// TLS after the handshake.
    Tls(Box<TlsSocket>),
}

impl ClientStream {
    /// Returns the stream after a handshake, and what the client sent together with the end of the handshake.
    ///
    /// # Errors
    /// The client sent something that is not TLS.
    pub fn after_handshake(stream: TlsStream<AnySocket>) -> io::Result<(Self, BytesMut)> {
        let (socket, session) = stream.into_inner();
        let mut tls = Box::new(TlsSocket { socket, session, has_ended: false });
        let mut early = BytesMut::new();
        tls.decrypt(&mut early)?;
        Ok((Self::Tls(tls), early))
    }

    pub fn transport(&self) -> Transport {
        match self {
            Self::Plain(_) => Transport::Plain,
            Self::Tls(_) => Transport::Tls,
        }
    }

    pub fn socket(&self) -> &dyn Socket {
        match self {
            Self::Plain(socket) => &**socket,
            Self::Tls(tls) => &*tls.socket,
        }
    }

    /// Waits until the socket can do one of these.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn ready(&mut self, interest: Interest) -> io::Result<Ready> {
        let socket = match self {
            Self::Plain(socket) => socket,
            // The socket has nothing more to report if `close_notify` was read together with the handshake or a request.
            Self::Tls(tls) if tls.has_ended && interest.is_readable() => return Ok(Ready::READABLE),
            Self::Tls(tls) => &mut tls.socket,
        };
        poll_fn(|context| socket.poll_ready(interest, context)).await
    }

    /// Reads what has arrived. Zero means the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if nothing has arrived. Every other error ends the connection.
    pub fn try_read_buf(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_read_buf(input),
            Self::Tls(tls) => tls.read(input),
        }
    }

    /// Writes as much as the socket accepts.
    ///
    /// # Errors
    /// `WouldBlock` if the socket accepts nothing. Every other error ends the connection.
    pub fn try_write(&mut self, output: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_write(output),
            Self::Tls(tls) => tls.write(output),
        }
    }

    /// Whether encrypted bytes wait for the socket.
    pub fn holds_output(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Tls(tls) => tls.session.wants_write(),
        }
    }

    /// Writes as many of the encrypted bytes as the socket accepts.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn try_flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(tls) => ignore_would_block(tls.push()),
        }
    }

    /// Sends a TLS `close_notify` if that is possible without waiting, and returns the socket.
    pub fn finish(self) -> AnySocket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(mut tls) => {
                tls.session.send_close_notify();
                // If the socket accepts nothing, the client learns it when the socket is closed.
                let _ = tls.push();
                tls.socket
            }
        }
    }
}

pub struct TlsSocket {
    socket: AnySocket,
    session: ServerConnection,
    /// Whether the client has sent `close_notify`.
    has_ended: bool,
}

impl TlsSocket {
    fn read(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        loop {
            let received = self.session.read_tls(&mut Nonblocking(&mut *self.socket))?;
            let bytes = self.decrypt(input)?;
            // A client may disconnect without `close_notify`. Every request is length-prefixed, so a truncated one
            // cannot be mistaken for a complete one.
            if received == 0 || bytes > 0 || self.has_ended {
                return Ok(bytes);
            }
        }
    }

    fn write(&mut self, output: &[u8]) -> io::Result<usize> {
        loop {
            let taken = self.session.writer().write(output)?;
            let pushed = self.push();
            if taken > 0 {
                return ignore_would_block(pushed).map(|()| taken);
            }
            pushed?;
        }
    }

    /// Appends everything that can be decrypted to `input`, and returns how much that was.
    fn decrypt(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        let state = self.session.process_new_packets().map_err(|error| {
            // Sends the TLS alert, as far as the socket accepts it.
            let _ = self.push();
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        self.has_ended = state.peer_has_closed();
        let before = input.len();
        let mut reader = self.session.reader();
        loop {
            let taken = match reader.fill_buf() {
                Ok(chunk) => {
                    input.extend_from_slice(chunk);
                    chunk.len()
                }
                Err(error) if is_out_of_data(&error) => 0,
                Err(error) => return Err(error),
            };
            if taken == 0 {
                return Ok(input.len() - before);
            }
            reader.consume(taken);
        }
    }

    /// Writes encrypted bytes until none are left, or the socket accepts no more.
    fn push(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut Nonblocking(&mut *self.socket))?;
        }
        Ok(())
    }
}

/// Whether nothing has arrived, or the client disconnected without `close_notify`.
fn is_out_of_data(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::UnexpectedEof)
}

fn ignore_would_block(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
        outcome => outcome,
    }
}

/// Lets [`Read`] and [`Write`] use a socket without waiting.
struct Nonblocking<'a>(&'a mut dyn Socket);

impl Read for Nonblocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for Nonblocking<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.0.try_write(buffer)
    }

    fn write_vectored(&mut self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(buffers)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
