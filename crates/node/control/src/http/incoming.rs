//! Accepts the connections of the HTTP port, and limits their number.
//!
//! They need no login, and must not use up the file descriptors that the node needs for its data. Refusing new ones at
//! the limit would let idle ones lock out health checks, so the one that has kept the node waiting longest is evicted
//! instead.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rivermark_dial::LogThrottle;
use rivermark_raft::Connection as Stream;
use rivermark_server::process::socket::AnyListener;
use rivermark_types::limits::HTTP_KEEPALIVE_S;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::http::activity::Tracker;
use crate::http::connection::{Connection, Service};

const LOG_TARGET: &str = "rivermark_server::http::incoming";
/// The pause after a failed accept, and between two searches for a connection to evict.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Serves until the node stops and the responses in flight are sent. `limit` returns how many connections may be open.
pub(super) async fn accept(listener: AnyListener, service: Service, limit: impl Fn() -> usize) {
    let stopping = service.stopping.clone();
    let failures = LogThrottle::default();
    let mut connections = Connections::new(service);
    let accepting = async {
        loop {
            match listener.accept().await {
                Ok((socket, peer)) => {
                    if let Err(error) = socket.keep_alive(Duration::from_secs(HTTP_KEEPALIVE_S)) {
                        tracing::debug!(target: LOG_TARGET, %peer, %error, "cannot enable TCP keepalive");
                    }
                    connections.admit(Box::new(socket), peer, limit()).await;
                }
                Err(error) => {
                    if let Some(suppressed) = failures.admit((), Instant::now().into_std()) {
                        tracing::warn!(target: LOG_TARGET, %error, suppressed, "failed to accept an HTTP connection");
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    };
    stopping.run_until_cancelled(accepting).await;
    drop(listener);
    while connections.tasks.join_next().await.is_some() {}
}

pub(super) struct Connections {
    service: Arc<Service>,
    tasks: JoinSet<()>,
    open: Vec<(AbortHandle, Arc<Connection>)>,
    log: LogThrottle<()>,
}

impl Connections {
    pub(super) fn new(service: Service) -> Self {
        Self {
            service: Arc::new(service),
            tasks: JoinSet::new(),
            open: Vec::new(),
            log: LogThrottle::default(),
        }
    }

    /// Starts to serve a connection, as soon as fewer than `limit` others are open.
    pub(super) async fn admit(&mut self, socket: Stream, peer: SocketAddr, limit: usize) {
        if self.count() >= limit
            && let Some(suppressed) = self.log.admit((), Instant::now().into_std())
        {
            tracing::warn!(target: LOG_TARGET,
                limit,
                suppressed,
                "the HTTP port is at its connection limit, so idle connections are closed. Look for a client that \
                 leaks connections, or raise the open file limit"
            );
        }
        while self.count() >= limit {
            self.evict_one();
            let _ = timeout(RETRY_PAUSE, self.tasks.join_next()).await;
        }
        let connection = Arc::new(Connection { peer, tracker: Tracker::start(), eviction: Notify::new() });
        let served = Arc::clone(&connection);
        let service = Arc::clone(&self.service);
        let task = self.tasks.spawn(async move { served.serve(&service, socket).await });
        self.open.push((task, connection));
    }

    fn count(&mut self) -> usize {
        while self.tasks.try_join_next().is_some() {}
        self.open.retain(|(task, _)| !task.is_finished());
        self.open.len()
    }

    fn evict_one(&self) {
        let now = Instant::now();
        let ranked = self.open.iter().filter_map(|(_, connection)| {
            Some((connection.tracker.activity().eviction_rank(now)?, connection))
        });
        if let Some((_, connection)) = ranked.min_by_key(|(rank, _)| *rank) {
            connection.eviction.notify_one();
        }
    }
}
