//! A client of the simulated cluster that records its operations in the history.
//!
//! It prefers its home node and uses the others while that node is down. After an operation with an unknown outcome, it
//! continues as a new process in the history, on a new connection.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use anyhow::bail;
use bytes::{Buf, BytesMut};
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;
use rivermark_oracle::operation::Reply;
use rivermark_oracle::{EventKind, Operation};
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::cluster::{RESP_PORT, host};
use crate::commands;
use crate::history::Recorder;
use crate::network::SimulatedSocket;
use crate::transaction::Transaction;

/// How long a client waits for a reply: longer than nodes retry.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    Reply(Reply),
    /// The command was not applied. Holds the error text.
    Refused(String),
    /// The command may have been applied.
    Unknown,
    /// No node could be reached; nothing was sent.
    Unsent,
}

pub struct Connection {
    socket: SimulatedSocket,
    input: BytesMut,
}

impl Connection {
    pub async fn open(node: u64) -> io::Result<Self> {
        let address = host(node, RESP_PORT);
        let connecting = timeout(CONNECT_TIMEOUT, SimulatedSocket::connect(&address));
        let socket = connecting.await.map_err(|_| io::ErrorKind::TimedOut)??;
        Ok(Self { socket, input: BytesMut::new() })
    }

    /// Connects to the node with index `home`, or else to the next one that is up.
    pub async fn open_any(nodes: u64, home: u64) -> Option<Self> {
        for step in 0..nodes {
            if let Ok(connection) = Self::open((home + step) % nodes + 1).await {
                return Some(connection);
            }
        }
        None
    }

    /// Sends a command and reads its reply.
    ///
    /// # Errors
    /// If the connection breaks, or there is no reply in time.
    pub async fn command<A: AsRef<[u8]>>(&mut self, words: &[A]) -> io::Result<Wire> {
        self.send(&encode(words)).await?;
        self.reply().await
    }

    /// Sends encoded commands in one write.
    pub async fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        timeout(REPLY_TIMEOUT, self.socket.write_all(requests)).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Reads the next reply, with the errors of [`Self::command`].
    pub async fn reply(&mut self) -> io::Result<Wire> {
        timeout(REPLY_TIMEOUT, self.read_reply()).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    async fn read_reply(&mut self) -> io::Result<Wire> {
        loop {
            if let Some((frame, length)) = decode(&self.input).map_err(io::Error::other)? {
                self.input.advance(length);
                return Ok(wire(frame));
            }
            if self.socket.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

fn wire(frame: OwnedFrame) -> Wire {
    match frame {
        OwnedFrame::SimpleString(text) => Wire::Simple(String::from_utf8_lossy(&text).into_owned()),
        OwnedFrame::Error(text) => Wire::Error(text),
        OwnedFrame::Integer(value) => Wire::Integer(value),
        OwnedFrame::BulkString(bytes) => Wire::Bulk(bytes),
        OwnedFrame::Array(items) => Wire::Array(items.into_iter().map(wire).collect()),
        OwnedFrame::Null => Wire::Null,
    }
}

pub struct Client {
    recorder: Rc<Recorder>,
    nodes: u64,
    home: u64,
    connection: Option<Connection>,
    process: u64,
}

impl Client {
    /// A client that prefers the node with index `home`, which wraps around.
    pub fn new(recorder: Rc<Recorder>, nodes: u64, home: u64) -> Self {
        let process = recorder.new_process();
        Self { recorder, nodes, home, connection: None, process }
    }

    /// Sends an operation, and records its invocation and completion.
    ///
    /// # Panics
    /// If it is not an operation that workloads send.
    pub async fn call(&mut self, operation: Operation) -> CallResult {
        let words = commands::words(&operation).expect("workloads send only what commands.rs knows");
        let kept = self.connection.take();
        let Some(mut connection) = (if kept.is_some() { kept } else { self.connect().await }) else {
            sleep(RECONNECT_PAUSE).await;
            return CallResult::Unsent;
        };
        self.recorder.record(self.process, EventKind::Invoke { operation: operation.clone() });
        let wire = match connection.command(&words).await {
            Ok(wire) => wire,
            Err(error) => return self.give_up(error.to_string()),
        };
        if let Wire::Error(error) = wire {
            if !commands::is_refusal(&error) {
                return self.give_up(error);
            }
            self.recorder.record(self.process, EventKind::Fail { error: error.clone() });
            self.connection = Some(connection);
            return CallResult::Refused(error);
        }
        let Some(reply) = commands::parse_reply(&operation, &wire) else {
            return self.give_up(format!("unexpected reply: {wire:?}"));
        };
        self.recorder.record(self.process, EventKind::Ok { reply: reply.clone() });
        self.connection = Some(connection);
        CallResult::Reply(reply)
    }

    /// Sends a command that does not belong in the history, and retries until it succeeds.
    ///
    /// # Errors
    /// If the cluster refuses it.
    pub async fn configure(&mut self, words: &[&str]) -> anyhow::Result<()> {
        loop {
            if let Some(mut connection) = self.connect().await
                && let Ok(reply) = connection.command(words).await
            {
                match reply {
                    Wire::Error(error) if commands::is_refusal(&error) => {
                        bail!("{}: {error}", words.join(" "))
                    }
                    Wire::Error(_) => {}
                    _ => return Ok(()),
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Adds an entry to each stream in one transaction, and records it. Without a connection, it does nothing.
    pub async fn transact(&mut self, first: &str, streams: &[&str], payload: &str) {
        let Some(mut connection) = self.connection.take() else { return };
        let transaction = Transaction::new(first, streams, payload, || self.recorder.new_process());
        for words in transaction.queued() {
            if !matches!(connection.command(&words).await, Ok(Wire::Simple(_))) {
                return;
            }
        }
        let record = |process, event| self.recorder.record(process, event);
        transaction.begin(record);
        let reply = connection.command(&["EXEC"]).await;
        transaction.end(&reply, record);
        self.connection = reply.is_ok().then_some(connection);
    }

    /// Drops the connection, so that the next operation uses the home node if that is back.
    pub fn drop_connection(&mut self) {
        self.connection = None;
    }

    fn give_up(&mut self, reason: String) -> CallResult {
        self.recorder.record(self.process, EventKind::Unknown { reason });
        self.process = self.recorder.new_process();
        CallResult::Unknown
    }

    async fn connect(&self) -> Option<Connection> {
        Connection::open_any(self.nodes, self.home).await
    }
}
