//! Adapts turmoil's sockets to the interfaces of the node.

mod buffers;
pub mod paths;

use std::cell::Cell;
use std::future::Future;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rivermark_raft::{Connection, Dialer};
use rivermark_server::process::socket::{AnyListener, AnySocket, Listener, Socket};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};
use turmoil::net::{TcpListener, TcpStream};

use crate::cluster::name;
use crate::fingerprint;

const READ_BYTES: usize = 16 * 1024;

/// The writes to all sockets, each of which is one message or several that were due together, and their bytes.
pub static TRAFFIC: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

thread_local! {
    /// A node that rejects the connections of other nodes, as behind a firewall, and whose own gRPC connections drop all
    /// bytes. Those carry its heartbeats, and the news of other leaders. If they failed, it would close its multiplexed
    /// connections, which must stay open like those of its clients.
    pub static REJECTING: Cell<Option<u64>> = const { Cell::new(None) };
}

fn is_rejected(address: &str) -> bool {
    REJECTING.get().is_some_and(|node| address.split(':').next() == Some(&name(node)))
}

fn note_write(bytes: &[u8]) {
    fingerprint::note(bytes);
    TRAFFIC[0].fetch_add(1, Ordering::Relaxed);
    TRAFFIC[1].fetch_add(bytes.len() as u64, Ordering::Relaxed);
}

pub struct SimulatedSocket {
    stream: TcpStream,
    /// Its own address, and its peer's.
    ends: buffers::Direction,
    /// Data that was read ahead, to find out whether there is any.
    read_ahead: BytesMut,
    /// What followed that data: end of file, or an error.
    ended: Option<io::Result<()>>,
    /// The address, if a node has dialed it.
    dialed: Option<String>,
    is_grpc_client: bool,
    has_dropped_bytes: bool,
    /// The size of a write that a [`paths::PathFault`] has dropped.
    lost_write: Option<usize>,
}

impl SimulatedSocket {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> io::Result<Self> {
        TcpStream::connect(address).await.map(Self::new)
    }

    /// Gives a new connection buffers of this size, so that each side waits while the other does not read.
    pub fn with_buffers(self, bytes: usize) -> Self {
        buffers::limit(self.ends, bytes);
        self
    }

    fn new(stream: TcpStream) -> Self {
        Self {
            ends: (
                stream.local_addr().expect("it is connected"),
                stream.peer_addr().expect("it is connected"),
            ),
            stream,
            read_ahead: BytesMut::new(),
            ended: None,
            dialed: None,
            is_grpc_client: false,
            has_dropped_bytes: false,
            lost_write: None,
        }
    }

    /// Writes to a connection that has limited buffers.
    fn write_within(&mut self, free: usize, bytes: &[u8]) -> io::Result<usize> {
        if free == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let written = self.stream.try_write(&bytes[..bytes.len().min(free)])?;
        buffers::note_written(self.ends, written);
        // Such connections carry megabytes, which take too long to hash.
        fingerprint::note(&written.to_le_bytes());
        Ok(written)
    }

    fn drops_bytes(&self) -> bool {
        let is_on = |node| self.stream.local_addr().is_ok_and(|own| own.ip() == turmoil::lookup(name(node)));
        self.is_grpc_client && REJECTING.get().is_some_and(is_on)
    }

    fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.read_ahead.is_empty() || self.ended.is_some() {
            return Poll::Ready(());
        }
        let mut bytes = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => self.ended = Some(Ok(())),
            Poll::Ready(Ok(())) => {
                buffers::note_read((self.ends.1, self.ends.0), buffer.filled().len());
                self.read_ahead.extend_from_slice(buffer.filled());
            }
            Poll::Ready(Err(error)) => self.ended = Some(Err(error)),
        }
        Poll::Ready(())
    }
}

impl Drop for SimulatedSocket {
    fn drop(&mut self) {
        buffers::close(self.ends);
    }
}

impl Socket for SimulatedSocket {
    fn poll_ready(&mut self, wanted: Interest, context: &mut Context<'_>) -> Poll<io::Result<Ready>> {
        let mut ready = Ready::EMPTY;
        if wanted.is_readable() && self.poll_readable(context).is_ready() {
            ready |= Ready::READABLE;
        }
        if wanted.is_writable()
            && buffers::free_bytes(self.ends, Some(context.waker())) != Some(0)
            && pin!(self.stream.writable()).poll(context)?.is_ready()
        {
            ready |= Ready::WRITABLE;
        }
        if ready.is_empty() { Poll::Pending } else { Poll::Ready(Ok(ready)) }
    }

    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.read_ahead.is_empty() {
            return match &self.ended {
                None => Err(io::ErrorKind::WouldBlock.into()),
                Some(Ok(())) => Ok(0),
                Some(Err(error)) => Err(error.kind().into()),
            };
        }
        let count = buffer.len().min(self.read_ahead.len());
        self.read_ahead.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }

    fn try_read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        // As on a real socket, a read that follows another gets what else has arrived.
        let _ = self.poll_readable(&mut Context::from_waker(Waker::noop()));
        let mut bytes = vec![0; self.read_ahead.len().max(1)];
        let count = self.try_read(&mut bytes)?;
        buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(free) = buffers::free_bytes(self.ends, None) {
            return self.write_within(free, bytes);
        }
        let written = self.stream.try_write(bytes)?;
        note_write(&bytes[..written]);
        Ok(written)
    }

    fn try_write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut bytes = Vec::new();
        for slice in slices {
            bytes.extend_from_slice(slice);
        }
        self.try_write(&bytes)
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    fn keep_alive(&self, _idle: Duration) -> io::Result<()> {
        Ok(())
    }

    fn descriptor(&self) -> RawFd {
        0
    }
}

impl AsyncRead for SimulatedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.poll_readable(context).is_pending() {
            return Poll::Pending;
        }
        if self.drops_bytes() && !self.read_ahead.is_empty() {
            self.has_dropped_bytes = true;
            self.read_ahead.clear();
            return self.poll_read(context, buffer);
        }
        if self.has_dropped_bytes {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let room = buffer.remaining().min(self.read_ahead.len());
        let count = self.try_read(buffer.initialize_unfilled_to(room))?;
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimulatedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_grpc_client |= self.dialed.is_some() && bytes.starts_with(b"PRI * HTTP/2");
        if self.drops_bytes() {
            self.has_dropped_bytes = true;
            return Poll::Ready(Ok(bytes.len()));
        }
        let first_unsent = self.lost_write.unwrap_or(bytes.len());
        if paths::drops(self.ends, self.dialed.is_some(), first_unsent) {
            self.lost_write = Some(first_unsent);
            return Poll::Ready(Ok(bytes.len()));
        }
        if self.has_dropped_bytes
            || self.lost_write.is_some()
            || self.dialed.as_deref().is_some_and(is_rejected)
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if let Some(free) = buffers::free_bytes(self.ends, Some(context.waker())) {
            return match self.write_within(free, bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
                result => Poll::Ready(result),
            };
        }
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if let Poll::Ready(Ok(written)) = written {
            note_write(&bytes[..written]);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

struct SimulatedListener(TcpListener);

/// Listens on a port of the simulated host that is running.
pub fn listen(port: u16) -> io::Result<AnyListener> {
    let bound = TcpListener::bind(("0.0.0.0", port)).now_or_never();
    Ok(Box::new(SimulatedListener(bound.expect("binding waits for nothing")?)))
}

impl Listener for SimulatedListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(AnySocket, SocketAddr)>> {
        Box::pin(async {
            let (stream, peer) = self.0.accept().await?;
            Ok((Box::new(SimulatedSocket::new(stream)) as AnySocket, peer))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

pub struct SimulatedDialer;

impl Dialer for SimulatedDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(async move {
            if is_rejected(&address) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            if paths::is_closed(&address) {
                return std::future::pending().await;
            }
            let mut socket = SimulatedSocket::connect(&address).await?;
            socket.dialed = Some(address);
            Ok(Box::new(socket) as Connection)
        })
    }

    /// Data that is lost here is not sent again, and neither side notices.
    fn detects_stalls(&self) -> bool {
        false
    }
}
