//! The sockets, writes and syncs of a cluster of three, and nothing else: a yardstick for what the write path could reach.
//!
//! It has no consensus engine, no HTTP/2, no tasks, no checksums and no streams, and it understands only the writes of
//! `rivermark bench`. Each node reads all ready sockets, proposes once, and then writes once to each peer and client.

mod log;
mod node;
mod sockets;

use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;

use anyhow::Result;
use clap::Parser;

use crate::log::Log;
use crate::node::Node;
use crate::sockets::Sockets;

const NODES: usize = 3;

#[derive(Parser)]
struct Arguments {
    /// The port of the first node. The others take the next ones.
    #[arg(long)]
    port: u16,
    #[arg(long)]
    data_dir: PathBuf,
    /// Each is led by the node of the same number.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=NODES as i64))]
    shards: u8,
    /// Sync on the node's own thread, which wakes nobody but serves nobody meanwhile.
    #[arg(long)]
    inline: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    std::fs::create_dir_all(&arguments.data_dir)?;
    let meeting = TcpListener::bind("127.0.0.1:0")?;
    let mut peers: [Vec<(usize, TcpStream)>; NODES] = Default::default();
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        peers[one].push((other, TcpStream::connect(meeting.local_addr()?)?));
        peers[other].push((one, meeting.accept()?.0));
    }
    let (failed, failure) = std::sync::mpsc::channel();
    for (own, peers) in peers.into_iter().enumerate() {
        let log = Log::create(&arguments.data_dir.join(own.to_string()), arguments.inline)?;
        let sockets = Sockets::new(arguments.port + own as u16, peers, log.bell())?;
        let (node, failed) = (Node::new(own, arguments.shards.into(), sockets, log), failed.clone());
        std::thread::spawn(move || failed.send(node.run()));
    }
    failure.recv()?
}
