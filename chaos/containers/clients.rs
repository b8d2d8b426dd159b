//! Runs the workload against real nodes, on a thread beside the nemesis.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use rivermark_workload::{Actor, Connection, Nodes, Recorder, Workload};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Enough streams that each of three shards has some.
pub const STREAMS: &[&str] = &["orders", "payments", "clicks", "alerts"];
/// Each stream has a writer at every node, so that a gap in its writes comes from the cluster and not from one client.
pub const WORKLOAD: Workload = Workload { streams: STREAMS, writers_per_stream: 3, pause_ms_max: 60 };
/// How long a client waits for a reply: longer than any pause that the nemesis causes.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Nodes at these ports of the loopback address.
pub struct LocalNodes(pub Vec<u16>);

impl Nodes for LocalNodes {
    fn count(&self) -> u64 {
        self.0.len() as u64
    }

    fn connect(&self, node: u64) -> LocalBoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let address = ("127.0.0.1", self.0[node as usize - 1]);
            let socket = timeout(REPLY_TIMEOUT, TcpStream::connect(address)).await??;
            socket.set_nodelay(true)?;
            let mut connection = Connection::new(socket, REPLY_TIMEOUT);
            // The container engine accepts connections even for containers that are down.
            if connection.command(&["PING"]).await?.is_error() {
                return Err(io::ErrorKind::NotConnected.into());
            }
            Ok(connection)
        })
    }
}

pub fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

pub struct RunningClients {
    stop: CancellationToken,
    thread: JoinHandle<()>,
}

impl RunningClients {
    pub fn start(recorder: Arc<Recorder>, nodes: LocalNodes, seed: u64) -> io::Result<Self> {
        let runtime = runtime()?;
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let thread = std::thread::spawn(move || {
            let run = async |mut actor: Actor| {
                while !stopping.is_cancelled() {
                    actor.step().await;
                }
            };
            let actors = WORKLOAD.actors(&recorder, &(Rc::new(nodes) as _), seed);
            runtime.block_on(join_all(actors.into_iter().map(&run)));
        });
        Ok(Self { stop, thread })
    }

    /// Lets every client finish its iteration. Returns false if one panicked.
    pub fn finish(self) -> bool {
        self.stop.cancel();
        self.thread.join().is_ok()
    }
}
