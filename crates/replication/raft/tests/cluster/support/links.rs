//! Connections between nodes that a test can hold back or slow down. Nothing is lost: the bytes that were held back arrive later,
//! as when a TCP connection survives a network failure. But the nodes may give such a connection up.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_raft::{Connection, Dialer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

const BUFFER_BYTES: usize = 64 << 10;

/// One direction of the connections that a node opened to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Requests { by: u64, to: u64 },
    Responses { by: u64, to: u64 },
}

type Speeds = Arc<Mutex<BTreeMap<Direction, u64>>>;

#[derive(Clone)]
pub struct Links {
    held: Arc<watch::Sender<BTreeSet<Direction>>>,
    /// The bytes per second of slow connections.
    speeds: Speeds,
    /// Whether nodes give up connections that are held back.
    break_when_held: bool,
}

impl Links {
    pub fn new() -> Self {
        Self { held: Arc::default(), speeds: Arc::default(), break_when_held: false }
    }

    pub fn breaking_when_held() -> Self {
        Self { break_when_held: true, ..Self::new() }
    }

    pub fn hold(&self, directions: impl IntoIterator<Item = Direction>) {
        self.held.send_modify(|held| held.extend(directions));
    }

    pub fn release(&self, direction: Direction) {
        self.held.send_modify(|held| {
            held.remove(&direction);
        });
    }

    pub fn slow_down(&self, direction: Direction, bytes_per_second: u64) {
        self.speeds.lock().insert(direction, bytes_per_second);
    }

    /// Returns the dialer of the node `by`. `addresses` has the addresses of all nodes, beginning with node 1.
    pub fn dialer(&self, by: u64, addresses: Vec<String>) -> Arc<dyn Dialer> {
        Arc::new(LinkDialer { by, addresses, links: self.clone() })
    }
}

struct LinkDialer {
    by: u64,
    addresses: Vec<String>,
    links: Links,
}

impl Dialer for LinkDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        let to = 1 + self.addresses.iter().position(|known| *known == address).unwrap() as u64;
        let by = self.by;
        let links = self.links.clone();
        Box::pin(async move {
            let there = Direction::Requests { by, to };
            let back = Direction::Responses { by, to };
            let is_open = |held: &BTreeSet<Direction>| !held.contains(&there) && !held.contains(&back);
            if links.break_when_held {
                links.held.subscribe().wait_for(is_open).await.map_err(io::Error::other)?;
            }
            let far = TcpStream::connect(address).await?;
            far.set_nodelay(true)?;
            let (near, end) = tokio::io::duplex(BUFFER_BYTES);
            let (near_read, near_write) = tokio::io::split(end);
            let (far_read, far_write) = far.into_split();
            let speeds = || Arc::clone(&links.speeds);
            tokio::spawn(forward(near_read, far_write, there, links.held.subscribe(), speeds()));
            tokio::spawn(forward(far_read, near_write, back, links.held.subscribe(), speeds()));
            Ok(Box::new(near) as Connection)
        })
    }

    fn sends_pings(&self) -> bool {
        self.links.break_when_held
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    direction: Direction,
    mut held: watch::Receiver<BTreeSet<Direction>>,
    speeds: Speeds,
) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if held.wait_for(|held| !held.contains(&direction)).await.is_err() {
            return;
        }
        let speed = speeds.lock().get(&direction).copied();
        if let Some(speed) = speed {
            tokio::time::sleep(Duration::from_secs_f64(length as f64 / speed as f64)).await;
        }
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}
