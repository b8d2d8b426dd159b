//! The connections of the HTTP port. A node with a certificate takes TLS beside plain text; the first byte tells which.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use rivermark_console::backend::Remote;
use rivermark_types::limits::TLS_HANDSHAKE_MS_MAX;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::net::socket::{AnyListener, AnySocket};
use crate::tls::{Certificates, Handshakes};

/// When the process has no file descriptors left, accepting again at once would only spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// The first byte of every TLS handshake.
const TLS_RECORD: u8 = 0x16;

type Stream = Either<BufReader<AnySocket>, Box<TlsStream<BufReader<AnySocket>>>>;

pub(super) struct Incoming {
    listener: AnyListener,
    certificates: Option<Arc<Certificates>>,
    handshakes: Handshakes,
    /// A connection that stays silent must not delay the others.
    opening: JoinSet<Option<(Stream, SocketAddr)>>,
}

#[derive(Clone)]
pub(super) struct Caller(pub Remote);

impl Connected<IncomingStream<'_, Incoming>> for Caller {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        Self(Remote { address: *stream.remote_addr(), is_tls: matches!(stream.io(), Either::Right(_)) })
    }
}

impl Incoming {
    pub fn new(listener: AnyListener, certificates: Option<Arc<Certificates>>) -> Self {
        Self { listener, certificates, handshakes: Handshakes::default(), opening: JoinSet::new() }
    }
}

impl Listener for Incoming {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        loop {
            let accepted = tokio::select! {
                biased;
                Some(opened) = self.opening.join_next() => match opened {
                    Ok(Some(opened)) => return opened,
                    _ => continue,
                },
                accepted = self.listener.accept() => accepted,
            };
            match (accepted, &self.certificates) {
                (Ok((socket, address)), None) => return (Either::Left(BufReader::new(socket)), address),
                (Ok((socket, address)), Some(certificates)) => {
                    let opening = open(socket, certificates.for_http().into(), self.handshakes.clone());
                    let opening = timeout(Duration::from_millis(TLS_HANDSHAKE_MS_MAX), opening);
                    self.opening.spawn(async move { Some((opening.await.ok()?.ok()?, address)) });
                }
                (Err(error), _) => {
                    tracing::warn!(%error, "an HTTP connection could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}

async fn open(socket: AnySocket, acceptor: TlsAcceptor, handshakes: Handshakes) -> io::Result<Stream> {
    let mut socket = BufReader::new(socket);
    if socket.fill_buf().await?.first() != Some(&TLS_RECORD) {
        return Ok(Either::Left(socket));
    }
    let _permit = handshakes.permit().await;
    Ok(Either::Right(Box::new(acceptor.accept(socket).await?)))
}
