//! The proxy for connections between nodes.
//!
//! All nodes know a node by the same address, so the port does not tell who connects. The kernel does: `/proc` maps the
//! connection to a socket, and the socket to a process.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::BUFFER_BYTES;
use super::network::{Endpoint, Network};

pub struct PeerProxy {
    network: Rc<Network>,
    /// The process of each node.
    processes: RefCell<BTreeMap<u16, u32>>,
    has_seen_restore: Cell<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Node(u16),
    /// `rivermark restore`.
    Restore,
}

impl PeerProxy {
    pub fn new(network: Rc<Network>) -> Self {
        Self { network, processes: RefCell::default(), has_seen_restore: Cell::new(false) }
    }

    pub fn has_seen_restore(&self) -> bool {
        self.has_seen_restore.get()
    }

    pub fn register(&self, node: u16, pid: u32) {
        self.processes.borrow_mut().insert(node, pid);
    }

    /// Forwards a connection to `node` until either side closes it.
    pub async fn serve(&self, mut near: TcpStream, mut far: TcpStream, node: u16) {
        let (Ok(source), Ok(target)) = (near.peer_addr(), near.local_addr()) else { return };
        let processes = self.processes.borrow().clone();
        #[expect(clippy::disallowed_methods, reason = "the simulation does not run this")]
        let lookup = tokio::task::spawn_blocking(move || owner(source.port(), target.port(), &processes));
        // Commands such as `rivermark cluster` connect here too, and count as clients.
        let caller = match lookup.await.ok().flatten() {
            Some(Caller::Node(node)) => Some(node),
            Some(Caller::Restore) => {
                self.has_seen_restore.set(true);
                None
            }
            None => None,
        };
        let (from_near, to_near) = near.split();
        let (from_far, to_far) = far.split();
        tokio::select! {
            _ = self.forward(from_near, to_far, caller, Some(node), node) => {}
            _ = self.forward(from_far, to_near, Some(node), caller, node) => {}
        }
    }

    async fn forward(
        &self,
        mut input: ReadHalf<'_>,
        mut output: WriteHalf<'_>,
        from: Endpoint,
        to: Endpoint,
        server: u16,
    ) -> io::Result<()> {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = input.read(&mut buffer).await.unwrap_or(0);
            // A partition also hides that the connection was closed.
            self.network.transmit(from, to, server).await;
            if length == 0 {
                return Ok(());
            }
            output.write_all(&buffer[..length]).await?;
        }
    }
}

/// The process that has connected from one port to another.
fn owner(source: u16, target: u16, processes: &BTreeMap<u16, u32>) -> Option<Caller> {
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    let socket = format!("socket:[{}]", inode(&table, source, target)?);
    let has_socket = |pid: u32| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == socket.as_str()))
    };
    let node = processes.iter().find(|(_, pid)| has_socket(**pid)).map(|(node, _)| Caller::Node(*node));
    node.or_else(|| restores().any(has_socket).then_some(Caller::Restore))
}

/// The processes with `restore` among their arguments.
fn restores() -> impl Iterator<Item = u32> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let arguments = fs::read(process.path().join("cmdline")).ok()?;
        arguments.split(|byte| *byte == 0).any(|argument| argument == b"restore").then_some(pid)
    })
}

/// Finds a connection in the text of `/proc/net/tcp`.
fn inode(table: &str, source: u16, target: u16) -> Option<&str> {
    let source = format!(":{source:04X}");
    let target = format!(":{target:04X}");
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // A connection in TIME_WAIT has the inode 0.
        [_, local, remote, _, _, _, _, _, _, inode, ..] if inode != "0" => {
            (local.ends_with(&source) && remote.ends_with(&target)).then_some(inode)
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_traced_to_its_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let target = listener.local_addr().expect("bound");
        let socket = std::net::TcpStream::connect(target).expect("it listens");
        let source = socket.local_addr().expect("connected").port();
        let parent = std::os::unix::process::parent_id();
        assert_eq!(
            owner(source, target.port(), &[(1, parent), (2, std::process::id())].into()),
            Some(Caller::Node(2))
        );
        assert_eq!(owner(source, target.port(), &[(1, parent)].into()), None);
    }
}
