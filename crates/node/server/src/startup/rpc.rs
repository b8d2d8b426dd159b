//! The port for the other nodes: Raft's calls, and the links to the shards that this node leads.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use rivermark_shards::PeerService;
use rivermark_shards::link::peer::PeerOptions;
use rivermark_wire::peer::StatusResponse;
use rivermark_wire::peer::survey_server::SurveyServer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Router;

use crate::cluster::handle::ClusterView;
use crate::cluster::shards::Shards;
use crate::health::monitor::Lookout;
use crate::inspect::Responder;
use crate::node::backup::NodeAccess;
use crate::process::socket::{AnyListener, AnySocket};
use crate::security::secret::{ClusterSecret, Introduced};
use crate::security::tls::{Certificates, Handshakes, perform};
use crate::telemetry::Telemetry;

/// How long a stopping node still writes answers to other nodes. Their streams stay open as long as those nodes
/// run, so there is no end to wait for.
const LAST_ANSWERS_MAX: Duration = Duration::from_millis(200);
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// How many calls of one connection may be cancelled by the caller before this node has read them.
const GIVEN_UP_CALLS_MAX: usize = 4096;
/// The size of an HTTP/2 frame. It is large so that log entries and snapshots need few frames.
const FRAME_BYTES_MAX: u32 = 256 * 1024;
/// How many connections may prove at the same time that they know the secret.
const INTRODUCTIONS_MAX: usize = 256;
/// How many connections may wait to be served after their handshake.
const CONNECTIONS_WAITING: usize = 16;

/// What the other nodes are served with.
pub struct PeerPort {
    pub cluster: Arc<ClusterView>,
    pub shards: Arc<Shards>,
    pub lookout: Arc<Lookout>,
    pub responder: Arc<Responder>,
    pub telemetry: Arc<Telemetry>,
    /// With certificates for nodes, only nodes that show one of their own are heard.
    pub certificates: Option<Arc<Certificates>>,
    /// With a secret, only nodes that know it are heard.
    pub secret: Option<Arc<ClusterSecret>>,
}

/// Serves until `closing`.
pub async fn serve(port: PeerPort, listener: AnyListener, closing: CancellationToken) {
    let router = router(&port);
    let PeerPort { certificates, secret, telemetry, .. } = port;
    let closed = closing.clone().cancelled_owned();
    let last_answers = async {
        closing.cancelled().await;
        tokio::time::sleep(LAST_ANSWERS_MAX).await;
    };
    let served = async {
        let certificates = certificates.filter(|certificates| certificates.for_nodes().is_some());
        match (certificates, secret) {
            (Some(certificates), None) => {
                let incoming = tls_incoming(telemetry, listener, certificates, closing.clone());
                router.serve_with_incoming_shutdown(incoming, closed).await
            }
            (Some(certificates), Some(secret)) => {
                let incoming = tls_incoming(telemetry, listener, certificates, closing.clone());
                router.serve_with_incoming_shutdown(introduced(incoming, secret), closed).await
            }
            (None, Some(secret)) => {
                router.serve_with_incoming_shutdown(introduced(incoming(listener), secret), closed).await
            }
            (None, None) => router.serve_with_incoming_shutdown(incoming(listener), closed).await,
        }
    };
    tokio::select! {
        served = served => {
            if let Err(error) = served {
                tracing::error!(%error, "the listener of the other nodes ended");
            }
        }
        () = last_answers => {}
    }
}

fn router(port: &PeerPort) -> Router {
    let (for_cluster, for_status) = (port.cluster.watch_topology(), Arc::downgrade(&port.lookout));
    let peer = PeerService::new(
        Arc::clone(&port.shards.host) as _,
        PeerOptions {
            node: port.cluster.id(),
            cluster_id: Box::new(move || for_cluster.borrow().cluster_id()),
            status: Box::new(move |request| {
                for_status
                    .upgrade()
                    .map_or_else(StatusResponse::default, |lookout: Arc<Lookout>| lookout.answer(request))
            }),
        },
    );
    let access = NodeAccess {
        cluster: Arc::clone(&port.cluster),
        lookout: Arc::clone(&port.lookout),
        shards: Arc::clone(&port.shards),
    };
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(1)))
        .http2_keepalive_timeout(Some(Duration::from_secs(2)))
        // A node that is short of processor time reads calls after their callers have given up. The peers are
        // trusted, and closing their connections would keep the node from ever catching up.
        .http2_max_pending_accept_reset_streams(Some(GIVEN_UP_CALLS_MAX))
        .max_frame_size(Some(FRAME_BYTES_MAX))
        .initial_stream_window_size(Some(8 * 1024 * 1024))
        .initial_connection_window_size(Some(16 * 1024 * 1024))
        .add_routes(port.cluster.raft.grpc_routes())
        .add_service(peer)
        .add_service(rivermark_backup::service(Arc::clone(&port.cluster.raft), Arc::new(access)))
        .add_service(SurveyServer::from_arc(Arc::clone(&port.responder)))
}

fn incoming(listener: AnyListener) -> impl Stream<Item = io::Result<AnySocket>> {
    stream::unfold(listener, async |listener| {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => return Some((Ok(stream), listener)),
                Err(error) => pause(&error).await,
            }
        }
    })
}

/// Passes on the connections that prove to know the secret. The proofs do not wait for each other.
fn introduced<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    incoming: impl Stream<Item = io::Result<S>> + Send + 'static,
    secret: Arc<ClusterSecret>,
) -> BoxStream<'static, io::Result<Introduced<S>>> {
    let admitted = incoming.map(move |accepted| {
        let secret = Arc::clone(&secret);
        async move {
            match accepted {
                Ok(stream) => secret.admit(stream).await.map(Ok),
                Err(error) => Some(Err(error)),
            }
        }
    });
    admitted.buffer_unordered(INTRODUCTIONS_MAX).filter_map(std::future::ready).boxed()
}

async fn pause(error: &io::Error) {
    tracing::warn!(%error, "a node's connection could not be accepted");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

/// The connections of nodes that have shown a certificate. A handshake that hangs delays no other one.
fn tls_incoming(
    telemetry: Arc<Telemetry>,
    listener: AnyListener,
    certificates: Arc<Certificates>,
    closing: CancellationToken,
) -> impl Stream<Item = io::Result<TlsStream<AnySocket>>> {
    let (done, incoming) = mpsc::channel(CONNECTIONS_WAITING);
    let handshakes = Handshakes::default();
    tokio::spawn(async move {
        loop {
            let permit = handshakes.permit().await;
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = closing.cancelled() => return,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    pause(&error).await;
                    continue;
                }
            };
            let Some(config) = certificates.for_nodes() else { return };
            let (telemetry, done) = (Arc::clone(&telemetry), done.clone());
            tokio::spawn(async move {
                match perform(permit, stream, peer, config).await {
                    // If the receiver is gone, the node is stopping.
                    Some(stream) => drop(done.send(Ok(stream)).await),
                    None => telemetry.stats.failed_handshakes.increase(),
                }
            });
        }
    });
    ReceiverStream::new(incoming)
}
