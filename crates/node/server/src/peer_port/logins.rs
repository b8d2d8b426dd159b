//! Serves the connections of named logins, each of which may make only the calls of its role.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use futures_util::stream;
use rivermark_audit::AuditEvent;
use rivermark_cluster::Topology;
use rivermark_cluster::logins::LoginRole;
use rivermark_dial::LogThrottle;
use rivermark_mux::{Connection, Prefixed};
use rivermark_raft::{Guest, severable};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::service::Routes;

use super::router;
use crate::security::login::{HANDSHAKE_TIMEOUT, MAGIC, accept};
use crate::security::tls::Certificates;

const WATCH_TOPOLOGY: &str = "/rivermark.raft.v1.Raft/WatchTopology";
/// The role limits the commands that a login may propose too.
const OF_ALL_ROLES: [&str; 3] =
    [WATCH_TOPOLOGY, "/rivermark.raft.v1.Raft/ProposeMetadata", "/rivermark.peer.v1.Peer/Status"];
const OF_OPERATORS: [&str; 2] =
    ["/rivermark.raft.v1.Raft/InspectReplica", "/rivermark.raft.v1.Raft/ResetTime"];
const OF_BACKUPS: [&str; 8] = [
    "/rivermark.backup.v1.Backup/TakeBackupPoint",
    "/rivermark.backup.v1.Backup/Export",
    "/rivermark.backup.v1.Backup/Enable",
    "/rivermark.backup.v1.Backup/Count",
    "/rivermark.backup.v1.Backup/TakePoint",
    "/rivermark.backup.v1.Backup/ReadPoint",
    "/rivermark.backup.v1.Backup/ReportArchive",
    "/rivermark.backup.v1.Backup/ReportFailedStart",
];

pub(super) struct LoginServer {
    pub routes: Routes,
    pub topology: watch::Receiver<Arc<Topology>>,
    pub certificates: Option<Arc<Certificates>>,
    pub closing: CancellationToken,
    pub refusals: LogThrottle<()>,
}

impl LoginServer {
    /// Takes over the connection if it is that of a login, and otherwise returns it.
    pub async fn intercept(&self, mut connection: Connection, peer: SocketAddr) -> Option<Connection> {
        let first = timeout(HANDSHAKE_TIMEOUT, connection.read_u8()).await.ok()?.ok()?;
        let connection = Box::new(Prefixed::new(vec![first], connection));
        if first != MAGIC[0] {
            return Some(connection);
        }
        let tls = self.certificates.as_ref().and_then(|certificates| certificates.for_logins());
        let topology = Arc::clone(&self.topology.borrow());
        match timeout(HANDSHAKE_TIMEOUT, accept(connection, tls, &topology)).await.ok()? {
            Ok((connection, guest)) => self.serve(connection, peer, guest),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                if let Some(suppressed) = self.refusals.admit((), std::time::Instant::now()) {
                    let event = AuditEvent::new(b"unknown login", Some(peer), "auth", b"");
                    event.after_suppressed(suppressed).finish(Some(&error.to_string()));
                }
            }
            Err(_) => {}
        }
        None
    }

    fn serve(&self, connection: Connection, peer: SocketAddr, guest: Guest) {
        let (reset, was_reset) = watch::channel(());
        let connection = Prefixed::new(Vec::new(), severable(connection, was_reset)).with_peer(peer);
        let router = router(restrict(self.routes.clone(), guest.clone()), true);
        let (mut topology, closing) = (self.topology.clone(), self.closing.clone());
        tokio::spawn(async move {
            // This returns at once, and leaves the connection to a task of its own.
            let _ = router.serve_with_incoming(stream::iter([Ok::<_, io::Error>(connection)])).await;
            tokio::select! {
                _ = topology.wait_for(|topology| is_revoked(&guest, topology)) => {}
                () = closing.cancelled() => {}
                () = reset.closed() => {}
            }
            let _ = reset.send(());
        });
    }
}

fn restrict(routes: Routes, guest: Guest) -> Routes {
    let check = move |mut request: Request, next: Next| {
        let guest = guest.clone();
        async move {
            if !may_call(&guest, request.uri().path()) {
                return Status::permission_denied("this login may not make this call").into_http();
            }
            request.extensions_mut().insert(guest);
            next.run(request).await
        }
    };
    routes.into_axum_router().layer(from_fn(check)).into()
}

fn may_call(guest: &Guest, path: &str) -> bool {
    // `add-node` asks a new node for its version.
    let Guest::Login(login) = guest else { return path == WATCH_TOPOLOGY };
    OF_ALL_ROLES.contains(&path)
        || match login.role {
            LoginRole::Backup => OF_BACKUPS.contains(&path),
            LoginRole::Operator => OF_OPERATORS.contains(&path),
        }
}

fn is_revoked(guest: &Guest, topology: &Topology) -> bool {
    match guest {
        Guest::Login(login) => !topology.logins().contains(login),
        Guest::Unchecked => topology.cluster_id().is_some(),
    }
}
