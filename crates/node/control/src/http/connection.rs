//! Serves one HTTP connection. A node with a certificate accepts both TLS and plain text, and tells them apart by the
//! first byte.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use futures_util::StreamExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rivermark_console::backend::Remote;
use rivermark_raft::Connection as Stream;
use rivermark_server::security::tls::{Certificates, Handshakes, perform};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::http::activity::{Event, TrackedSocket, Tracker};

const LOG_TARGET: &str = "rivermark_server::http::connection";
/// The first byte of every TLS handshake.
const TLS_RECORD: u8 = 0x16;

/// State shared by all connections of the port.
pub(super) struct Service {
    pub(super) routes: Router,
    pub(super) certificates: Option<Arc<Certificates>>,
    pub(super) handshakes: Handshakes,
    pub(super) stopping: CancellationToken,
}

pub(super) struct Connection {
    pub(super) peer: SocketAddr,
    pub(super) tracker: Tracker,
    /// Asks the connection to close, unless it has become active meanwhile.
    pub(super) eviction: Notify,
}

impl Connection {
    pub(super) async fn serve(&self, service: &Service, socket: Stream) {
        let socket = Box::new(TrackedSocket { socket, tracker: self.tracker.clone() });
        let stopped = async {
            service.stopping.cancelled().await;
            if self.tracker.activity().owes_response() {
                std::future::pending().await
            }
        };
        // A request that has just arrived is read before anything can close its connection.
        tokio::select! {
            biased;
            () = self.exchange(service, socket) => {}
            () = self.tracker.timed_out() => tracing::debug!(target: LOG_TARGET, peer = %self.peer, "closing HTTP connection: timed out"),
            () = self.evicted() => tracing::debug!(target: LOG_TARGET, peer = %self.peer, "closing HTTP connection: evicted"),
            () = stopped => {}
        }
    }

    async fn evicted(&self) {
        loop {
            self.eviction.notified().await;
            if self.tracker.activity().eviction_rank(Instant::now()).is_some() {
                return;
            }
        }
    }

    async fn exchange(&self, service: &Service, socket: Stream) {
        let Some((stream, is_tls)) = self.open(service, socket).await else { return };
        let handle = service_fn(|request: Request<Incoming>| {
            self.tracker.record(Event::Delivered);
            let mut request = request.map(|body| tracked_body(body, self.tracker.clone()));
            request.extensions_mut().insert(ConnectInfo(Remote { address: self.peer, is_tls }));
            let responding = service.routes.clone().oneshot(request);
            let tracker = self.tracker.clone();
            async move {
                let response = responding.await;
                tracker.record(Event::Responded);
                response
            }
        });
        let serving =
            http1::Builder::new().header_read_timeout(None).serve_connection(TokioIo::new(stream), handle);
        let mut serving = pin!(serving);
        let ended = tokio::select! {
            biased;
            ended = serving.as_mut() => ended,
            () = service.stopping.cancelled() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(target: LOG_TARGET, peer = %self.peer, %error, "HTTP connection failed");
        }
    }

    /// Returns the stream that carries HTTP, and whether it is encrypted.
    async fn open(&self, service: &Service, socket: Stream) -> Option<(Stream, bool)> {
        let Some(certificates) = &service.certificates else { return Some((socket, false)) };
        let mut socket = BufReader::new(socket);
        if socket.fill_buf().await.ok()?.first() != Some(&TLS_RECORD) {
            return Some((Box::new(socket), false));
        }
        let permit = service.handshakes.permit().await;
        Some((Box::new(perform(permit, socket, self.peer, certificates.for_http()).await?), true))
    }
}

/// A handler that waits for the body waits for the client, so the request's timeout applies.
fn tracked_body(body: Incoming, tracker: Tracker) -> Body {
    let mut chunks = Body::new(body).into_data_stream();
    Body::from_stream(futures_util::stream::poll_fn(move |context| {
        let polled = chunks.poll_next_unpin(context);
        tracker.record(if polled.is_ready() { Event::Delivered } else { Event::BodyAwaited });
        polled
    }))
}
