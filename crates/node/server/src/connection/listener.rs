//! Accepts client connections, and rejects those that are not allowed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use rivermark_protocol::{Protocol, ReplyError, ReplyWriter};
use tokio::io::Interest;
use tokio_util::task::TaskTracker;

use crate::connection::Connection;
use crate::connection::stream::ClientStream;
use crate::node::Node;
use crate::process::linger::linger;
use crate::process::socket::{AnyListener, AnySocket, Listener};
use crate::security::tls::{Certificates, Handshakes, perform};
use crate::telemetry::refusals::{Cause, Refusal};

/// When the process has no file descriptors left, accepting again immediately would only spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// How long new connections wait while a starting node loads the cluster's users. Most starts take less, so clients
/// that reconnect immediately see a delay instead of `LOADING`.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(2);

/// Accepts connections until the node closes. They run on `tasks`.
pub fn accept(node: Arc<Node>, listener: AnyListener, tasks: TaskTracker) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        wait_for_catch_up(&node).await;
        while let Some((stream, peer)) = next(&node, &*listener).await {
            admit(&node, ClientStream::Plain(stream), BytesMut::new(), peer, &tasks);
        }
    })
}

/// Like [`accept`], over TLS.
pub fn accept_tls(
    node: Arc<Node>,
    listener: AnyListener,
    tasks: TaskTracker,
    certificates: Arc<Certificates>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let handshakes = Handshakes::default();
        wait_for_catch_up(&node).await;
        loop {
            let permit = handshakes.permit().await;
            let Some((stream, peer)) = next(&node, &*listener).await else { return };
            // A handshake would only add to the load, and without one the client cannot be told why.
            if node.clients.count() >= node.config.maxclients.get() {
                node.telemetry.refusals.count(Cause::MaxClients, 1);
                continue;
            }
            let node = Arc::clone(&node);
            let own_tasks = tasks.clone();
            let config = certificates.for_clients();
            tasks.spawn(async move {
            let handshake_result = tokio::select! {
                handshake_result = perform(permit, stream, peer, config) => handshake_result,
                () = node.lifetime.stopping.cancelled() => return,
            };
            match handshake_result.map(ClientStream::after_handshake) {
                Some(Ok((stream, input))) => return admit(&node, stream, input, peer, &own_tasks),
                Some(Err(error)) => {
                    tracing::debug!(%peer, %error, "TLS connection from client failed after the handshake")
                }
                None => {}
            }
            node.telemetry.stats.failed_handshakes.increase();
        });
        }
    })
}

async fn wait_for_catch_up(node: &Node) {
    tokio::select! {
        () = node.cluster.raft.caught_up() => {}
        () = tokio::time::sleep(CATCH_UP_WAIT_MAX) => {}
        () = node.lifetime.closing.cancelled() => {}
    }
}

/// Returns the next connection, or `None` when the node accepts no more.
async fn next(node: &Node, listener: &dyn Listener) -> Option<(AnySocket, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = node.lifetime.closing.cancelled() => return None,
        };
        match accepted {
            Ok((stream, peer)) => {
                let idle = Duration::from_secs(node.config.tcp_keepalive.get());
                if !idle.is_zero()
                    && let Err(error) = stream.keep_alive(idle)
                {
                    tracing::debug!(%error, "could not enable TCP keepalive on client connection");
                }
                return Some((stream, peer));
            }
            Err(error) => {
                node.telemetry.refusals.record(&Refusal::new(Cause::AcceptFailure, b""), error.to_string());
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn admit(node: &Arc<Node>, stream: ClientStream, input: BytesMut, peer: SocketAddr, tasks: &TaskTracker) {
    let refused = |stream, cause, refusal| {
        node.telemetry.refusals.count(cause, 1);
        tasks.spawn(reject(stream, refusal));
    };
    if is_protected(node) && !peer.ip().to_canonical().is_loopback() {
        return refused(stream, Cause::ProtectedMode, ReplyError::ProtectedMode);
    }
    let local = stream.socket().local_address().unwrap_or_else(|_| SocketAddr::new(node.config.bind, 0));
    let account = Arc::clone(node.access.accounts().default_user());
    match node.clients.enter(
        node.config.maxclients.get(),
        stream.transport(),
        peer,
        local,
        account,
        size_of::<Connection>(),
    ) {
        Some(client) => {
            client.io_stats.set_descriptor(stream.socket().descriptor());
            tasks.spawn(Connection::new(Arc::clone(node), client, stream, input).serve());
        }
        None => refused(stream, Cause::MaxClients, ReplyError::TooManyClients),
    }
}

/// As in Redis, a node without a password serves only clients on its own machine.
fn is_protected(node: &Node) -> bool {
    let open = || node.access.accounts().default_user().is_nopass();
    node.config.protected_mode.get() && open()
}

/// The socket of a new connection normally accepts one line immediately. If it does not, the error is not sent.
async fn reject(mut stream: ClientStream, refusal: ReplyError) {
    let mut line = BytesMut::new();
    ReplyWriter::new(&mut line, Protocol::Resp2).error(&refusal);
    if stream.ready(Interest::WRITABLE).await.is_ok() && stream.try_write(&line).is_ok() {
        linger(stream.finish()).await;
    }
}
