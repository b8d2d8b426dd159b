//! The size of the simulation's workload, and how its clients reach the nodes.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use rivermark_tests::Reply as Wire;
use rivermark_workload::{Connection, Nodes, Workload};
use tokio::runtime::{self, Handle};
use tokio::time::{sleep, timeout};

use crate::cluster::{RESP_PORT, host};
use crate::network::SimulatedSocket;

/// Enough streams that several shards have some.
pub const STREAMS: &[&str] = &["orders", "payments", "clicks"];
pub const WORKLOAD: Workload = Workload { streams: STREAMS, writers_per_stream: 2, pause_ms_max: 200 };
/// How long a client waits for a reply: longer than nodes retry.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// turmoil never frees the port of a refused connection, so clients back off once a run has had this many.
const REFUSALS_MAX: u32 = 2_000;
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);
/// From then on, a refusal also stands for all attempts of its host at that node for this long. Clients pile up during an outage, so
/// a pause for each does not bound the number of ports.
const REFUSAL_SHARED_FOR: Duration = Duration::from_millis(100);
/// Errors that a single Redis would not return to this workload. CROSSSLOT is left to the oracle, which knows the keys.
const FAILURES: &[&str] =
    &["CLUSTERDOWN", "TRYAGAIN", "TIMEOUT", "LOADING", "OOM", "MOVED", "ASK", "ERR internal"];

struct SharedRefusal {
    /// Each host has a runtime of its own.
    host: runtime::Id,
    node: u64,
    /// On the simulation's clock.
    until: Duration,
}

thread_local! {
    static REFUSALS: Cell<u32> = const { Cell::new(0) };
    static SHARED_REFUSALS: RefCell<Vec<SharedRefusal>> = const { RefCell::new(Vec::new()) };
    static SEEN_FAILURES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Records something that only a fault explains.
pub fn note_failure(what: &str) {
    let failure = format!("at {:?}, without any fault: {what}", turmoil::sim_elapsed().unwrap_or_default());
    SEEN_FAILURES.with_borrow_mut(|failures| failures.push(failure));
}

/// The failures that any client has seen since the last call, as findings for a run without faults.
pub fn take_failures() -> Vec<String> {
    SEEN_FAILURES.take()
}

pub fn is_failure(error: &str) -> bool {
    FAILURES.iter().any(|code| error.starts_with(code))
}

fn observe_reply(reply: &io::Result<Wire>) {
    match reply {
        Ok(Wire::Error(error)) if is_failure(error) => note_failure(error),
        Ok(Wire::Array(replies)) => {
            // The replies of a transaction.
            for error in replies.iter().filter(|reply| reply.is_error()) {
                observe_reply(&Ok(error.clone()));
            }
        }
        Ok(_) => {}
        Err(error) => note_failure(&format!("a client got no reply: {error}")),
    }
}

pub async fn connect(node: u64) -> io::Result<Connection> {
    Ok(Connection::new(open_socket(node).await?, REPLY_TIMEOUT).observed_by(observe_reply))
}

pub async fn open_socket(node: u64) -> io::Result<SimulatedSocket> {
    if has_shared_refusal(node) {
        sleep(REFUSAL_PAUSE).await;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    let address = host(node, RESP_PORT);
    let connecting = timeout(CONNECT_TIMEOUT, SimulatedSocket::connect(&address));
    let socket = connecting.await.map_err(|_| io::ErrorKind::TimedOut)?;
    if socket.is_err() && REFUSALS.replace(REFUSALS.get() + 1) >= REFUSALS_MAX {
        let until = turmoil::sim_elapsed().unwrap_or_default() + REFUSAL_SHARED_FOR;
        let refusal = SharedRefusal { host: Handle::current().id(), node, until };
        SHARED_REFUSALS.with_borrow_mut(|refusals| refusals.push(refusal));
        sleep(REFUSAL_PAUSE).await;
    }
    socket
}

fn has_shared_refusal(node: u64) -> bool {
    let now = turmoil::sim_elapsed().unwrap_or_default();
    SHARED_REFUSALS.with_borrow_mut(|refusals| {
        refusals.retain(|refusal| refusal.until > now);
        refusals.iter().any(|refusal| (refusal.host, refusal.node) == (Handle::current().id(), node))
    })
}

/// A cluster with this many nodes.
pub struct SimulatedNodes(pub u64);

impl Nodes for SimulatedNodes {
    fn count(&self) -> u64 {
        self.0
    }

    fn connect(&self, node: u64) -> LocalBoxFuture<'_, io::Result<Connection>> {
        Box::pin(connect(node))
    }
}
