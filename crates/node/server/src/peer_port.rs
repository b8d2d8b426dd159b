//! The RPC port: Raft's calls from other nodes, and the links to the shards that this node leads.

mod local_user;
mod logins;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt, stream};
use rivermark_cluster::Topology;
use rivermark_mux as mux;
use rivermark_mux::{Connection, Silence};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::Router;

use self::local_user::UserCheck;
use self::logins::LoginServer;
use crate::process::socket::AnyListener;
use crate::security::secret::ClusterSecret;
use crate::security::tls::{Certificates, Handshakes, perform};
use crate::telemetry::Telemetry;

const LOG_TARGET: &str = "rivermark_server::startup::rpc";
/// How long a stopping node keeps sending responses to other nodes. Their streams stay open as long as those nodes run,
/// so there is no end to wait for.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(200);
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// How many calls of one connection may be cancelled by the caller before this node has read them.
const CANCELLED_CALLS_MAX: usize = 4096;
/// The size of an HTTP/2 frame. It is large so that snapshots need few frames.
const FRAME_BYTES_MAX: u32 = 256 * 1024;
/// How many connections may be authenticating with the secret at the same time.
const AUTHENTICATIONS_MAX: usize = 256;
/// How many connections may wait to be served after their handshake.
const CONNECTIONS_WAITING: usize = 16;

/// On a slow link, a ping waits behind the megabytes of a backup. Callers notice a dead connection much sooner, by their own means.
const PING_TIMEOUT: Duration = Duration::from_secs(120);
const PING_TIMEOUT_WITHOUT_STALL_DETECTION: Duration = Duration::from_secs(2);

/// A connection, and the address of its other end.
type Accepted = (Connection, Option<SocketAddr>);

/// The services behind the RPC port.
pub struct PeerPort {
    pub grpc: Routes,
    pub mux: mux::Routes,
    pub telemetry: Arc<Telemetry>,
    /// With node certificates, only nodes that present one are accepted.
    pub certificates: Option<Arc<Certificates>>,
    /// With a secret, only nodes that know it are accepted.
    pub secret: Option<Arc<ClusterSecret>>,
    /// Whether only this process's user and root are accepted, for lack of both.
    pub admits_by_user: bool,
    /// It has the named logins, which need none of these.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// See [`rivermark_raft::Dialer::detects_stalls`].
    pub detects_stalls: bool,
}

impl PeerPort {
    /// Serves until `closing`.
    pub fn serve(self, listener: AnyListener, closing: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(serve(self, listener, closing))
    }
}

async fn serve(port: PeerPort, listener: AnyListener, closing: CancellationToken) {
    let logins = Arc::new(LoginServer {
        routes: port.grpc.clone(),
        topology: port.topology,
        certificates: port.certificates.clone(),
        closing: closing.clone(),
        refusals: Default::default(),
    });
    let router = router(port.grpc, port.detects_stalls);
    // The server outlives the stream of connections, which ends at `closing`.
    let mux = mux::Server::new(port.mux, Silence::Closes);
    let PeerPort { certificates, secret, telemetry, admits_by_user, .. } = port;
    let users = admits_by_user.then(Arc::default);
    let mut incoming = match certificates.filter(|certificates| certificates.for_nodes().is_some()) {
        Some(certificates) => {
            tls_incoming(telemetry, listener, certificates, logins, closing.clone()).boxed()
        }
        None if secret.is_some() => incoming(listener, logins, users, AUTHENTICATIONS_MAX).boxed(),
        None => incoming(listener, logins, users, usize::MAX).boxed(),
    };
    if let Some(secret) = secret {
        incoming = authenticated(incoming, secret).boxed();
    }
    let for_grpc = Arc::clone(&mux).intercept(incoming);
    let served = router.serve_with_incoming_shutdown(for_grpc, closing.clone().cancelled_owned());
    let grace_period = async {
        closing.cancelled().await;
        tokio::time::sleep(SHUTDOWN_GRACE).await;
    };
    tokio::select! {
        served = served => {
            if let Err(error) = served {
                tracing::error!(target: LOG_TARGET, %error, "the RPC listener failed");
            }
        }
        () = grace_period => {}
    }
}

fn router(routes: Routes, detects_stalls: bool) -> Router {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(1)))
        .http2_keepalive_timeout(Some(if detects_stalls {
            PING_TIMEOUT
        } else {
            PING_TIMEOUT_WITHOUT_STALL_DETECTION
        }))
        // A node that is short of CPU time reads calls after their callers have given up. The peers are trusted, and
        // closing their connections would keep the node from ever catching up.
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX))
        .max_frame_size(Some(FRAME_BYTES_MAX))
        .initial_stream_window_size(Some(8 * 1024 * 1024))
        .initial_connection_window_size(Some(16 * 1024 * 1024))
        .add_routes(routes)
}

/// The connections that are not those of logins, and that pass `users`. Up to `undecided_max` may be waiting for their first bytes.
fn incoming(
    listener: AnyListener,
    logins: Arc<LoginServer>,
    users: Option<Arc<UserCheck>>,
    undecided_max: usize,
) -> impl Stream<Item = Accepted> {
    let accepted = stream::unfold(listener, async |listener| {
        loop {
            match listener.accept().await {
                Ok(accepted) => return Some((accepted, listener)),
                Err(error) => pause(&error).await,
            }
        }
    });
    let others = accepted.map(move |(stream, peer)| {
        let logins = Arc::clone(&logins);
        let users = users.clone();
        async move {
            let local = stream.local_address();
            let connection = logins.intercept(Box::new(stream), peer).await?;
            users.is_none_or(|users| users.admits(local, peer)).then_some((connection, Some(peer)))
        }
    });
    others.buffer_unordered(undecided_max).filter_map(std::future::ready)
}

/// Yields the connections that authenticate with the secret. The handshakes run concurrently.
fn authenticated(
    incoming: impl Stream<Item = Accepted>,
    secret: Arc<ClusterSecret>,
) -> impl Stream<Item = Accepted> {
    let admitted = incoming.map(move |(connection, peer)| {
        let secret = Arc::clone(&secret);
        async move { Some((Box::new(secret.admit(connection).await?) as Connection, peer)) }
    });
    admitted.buffer_unordered(AUTHENTICATIONS_MAX).filter_map(std::future::ready)
}

async fn pause(error: &io::Error) {
    tracing::warn!(target: LOG_TARGET, %error, "failed to accept a connection on the RPC port");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

/// The connections of nodes that have presented a certificate. A handshake that hangs delays no other one.
fn tls_incoming(
    telemetry: Arc<Telemetry>,
    listener: AnyListener,
    certificates: Arc<Certificates>,
    logins: Arc<LoginServer>,
    closing: CancellationToken,
) -> impl Stream<Item = Accepted> {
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
            let telemetry = Arc::clone(&telemetry);
            let done = done.clone();
            let logins = Arc::clone(&logins);
            tokio::spawn(async move {
                let Some(stream) = logins.intercept(Box::new(stream), peer).await else { return };
                match perform(permit, stream, peer, config).await {
                    // If the receiver is gone, the node is stopping.
                    Some(stream) => drop(done.send((Box::new(stream) as Connection, Some(peer))).await),
                    None => telemetry.stats.failed_handshakes.increase(),
                }
            });
        }
    });
    ReceiverStream::new(incoming)
}
