//! The proxies in front of each node: one for its clients, which records, and one for the other nodes.

mod clients;
mod network;
mod peers;

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, spawn_local};

pub use clients::ClientProxy;
pub use network::{KillPoint, Network};
pub use peers::PeerProxy;

const RETRY_PAUSE: Duration = Duration::from_millis(10);
const BUFFER_BYTES: usize = 64 * 1024;

/// The public port of a node. It is open only while the node runs, so that connections to a dead node are refused, as
/// they would be without a proxy. Fast failover depends on that.
pub struct Listener {
    task: JoinHandle<()>,
    is_open: Rc<Cell<bool>>,
}

impl Listener {
    /// Opens `public` once the node listens on `private`, and calls `serve` with the socket to each side.
    pub fn open<F: Future<Output = ()> + 'static>(
        public: SocketAddr,
        private: SocketAddr,
        serve: impl Fn(TcpStream, TcpStream) -> F + Clone + 'static,
    ) -> Self {
        let is_open = Rc::new(Cell::new(false));
        let opened = Rc::clone(&is_open);
        let task = spawn_local(async move {
            retry(|| connect(private)).await;
            let listener = retry(|| TcpListener::bind(public)).await;
            opened.set(true);
            loop {
                let (near, _) = retry(|| listener.accept()).await;
                let serve = serve.clone();
                spawn_local(async move {
                    if let (Ok(()), Ok(far)) = (near.set_nodelay(true), connect(private).await) {
                        serve(near, far).await;
                    }
                });
            }
        });
        Self { task, is_open }
    }

    pub fn is_open(&self) -> bool {
        self.is_open.get()
    }

    /// Connections stay open until one side closes them.
    pub async fn close(self) {
        self.task.abort();
        // The port is closed once the task has been dropped.
        let _ = self.task.await;
    }
}

pub async fn connect(address: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn retry<T, F: Future<Output = std::io::Result<T>>>(attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
