//! Socket abstractions over the operating system or a simulated network.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use anyhow::Context as _;
use bytes::BytesMut;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use socket2::{Domain, SockRef, Socket as RawSocket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncWrite, Interest, Ready};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::io::poll_read_buf;

const BACKLOG: i32 = 4096;
/// Linux refuses a longer time.
const KEEPALIVE_IDLE_MAX: Duration = Duration::from_secs(32_767);

/// A connected stream of bytes that can also be used without waiting.
///
/// The `try_` methods fail with `WouldBlock` if the caller must wait for [`Socket::poll_ready`]. Every other
/// error ends the connection.
pub trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {
    /// Ready when at least one of the wanted operations can be tried.
    fn poll_ready(&mut self, wanted: Interest, context: &mut Context<'_>) -> Poll<io::Result<Ready>>;
    /// Reads what has arrived. Zero means the end of the stream.
    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize>;
    /// Like [`Socket::try_read`], and appends to the buffer.
    fn try_read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize>;
    /// Writes as much as the socket accepts.
    fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize>;
    fn try_write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize>;
    fn local_address(&self) -> io::Result<SocketAddr>;
    /// Probes the connection after it has been idle for this long, and ends it if the other side is gone.
    fn keep_alive(&self, idle: Duration) -> io::Result<()>;
    /// The number that CLIENT LIST shows as `fd`.
    fn descriptor(&self) -> RawFd;

    /// Whether the other side has closed the connection, even if what it sent before has not been read.
    fn is_closed_by_peer(&self) -> bool {
        false
    }

    /// How much of what was written has not reached the other side yet. Zero if the system does not tell.
    fn undelivered_bytes(&self) -> usize {
        0
    }
}

pub type AnySocket = Box<dyn Socket>;

pub trait Listener: Send + Sync + 'static {
    /// Returns the next connection, and the address of its other end.
    fn accept(&self) -> BoxFuture<'_, io::Result<(AnySocket, SocketAddr)>>;
    fn local_address(&self) -> io::Result<SocketAddr>;
}

pub type AnyListener = Box<dyn Listener>;

/// # Errors
/// The address is in use, or does not belong to this machine.
pub fn listen(address: SocketAddr, purpose: &str) -> anyhow::Result<AnyListener> {
    let open = || -> io::Result<TcpListener> {
        let socket = RawSocket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    };
    let listener = open().with_context(|| format!("cannot listen for {purpose} on {address}"))?;
    Ok(Box::new(listener))
}

impl Listener for TcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(AnySocket, SocketAddr)>> {
        Box::pin(async {
            let (stream, peer) = TcpListener::accept(self).await?;
            // Otherwise every small answer would wait 40 ms for the peer's delayed acknowledgement.
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%peer, %error, "could not set TCP_NODELAY on accepted connection");
            }
            Ok((Box::new(stream) as AnySocket, peer))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

impl Socket for TcpStream {
    fn poll_ready(&mut self, wanted: Interest, context: &mut Context<'_>) -> Poll<io::Result<Ready>> {
        let mut ready = Ready::EMPTY;
        if wanted.is_readable() && self.poll_read_ready(context)?.is_ready() {
            ready |= Ready::READABLE;
        }
        if wanted.is_writable() && self.poll_write_ready(context)?.is_ready() {
            ready |= Ready::WRITABLE;
        }
        if ready.is_empty() { Poll::Pending } else { Poll::Ready(Ok(ready)) }
    }

    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        TcpStream::try_read(self, buffer)
    }

    /// Reads via `poll_read`, which clears readiness after a read that does not fill the buffer. The runtime's
    /// `try_read_buf` would make one more system call.
    fn try_read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        // No waker is needed, because callers that wait use [`Socket::poll_ready`].
        let mut context = Context::from_waker(Waker::noop());
        match poll_read_buf(Pin::new(self), &mut context, buffer) {
            Poll::Ready(read) => read,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        or_unready(TcpStream::try_write(self, bytes), || SockRef::from(&*self).send(bytes))
    }

    fn try_write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        or_unready(TcpStream::try_write_vectored(self, pieces), || {
            SockRef::from(&*self).send_vectored(pieces)
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    fn keep_alive(&self, idle: Duration) -> io::Result<()> {
        let idle = idle.min(KEEPALIVE_IDLE_MAX);
        let interval = (idle / 3).max(Duration::from_secs(1));
        SockRef::from(self)
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3))
    }

    fn descriptor(&self) -> RawFd {
        self.as_raw_fd()
    }

    fn is_closed_by_peer(&self) -> bool {
        matches!(self.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
    }

    #[cfg(target_os = "linux")]
    #[expect(unsafe_code, reason = "neither socket2 nor rustix has this ioctl")]
    fn undelivered_bytes(&self) -> usize {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open, and the call writes one integer. If it fails, it writes nothing.
        unsafe { libc::ioctl(self.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
        usize::try_from(bytes).unwrap_or(0)
    }
}

/// The runtime does not try a full socket until the kernel calls it writable, which is long after it has room again.
fn or_unready(result: io::Result<usize>, send: impl FnOnce() -> io::Result<usize>) -> io::Result<usize> {
    if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
        send()
    } else {
        result
    }
}
