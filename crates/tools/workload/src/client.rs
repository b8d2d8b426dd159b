//! A client that records its operations in the history.
//!
//! It prefers its home node and uses the others while that node is down. After an operation with an unknown outcome, it
//! continues as a new process in the history, on a new connection.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use rivermark_oracle::operation::Reply;
use rivermark_oracle::{EventKind, Operation};
use rivermark_resp::Reply as Wire;
use tokio::time::sleep;

use crate::commands;
use crate::connection::{Connection, Nodes};
use crate::recorder::Recorder;
use crate::transaction::Transaction;

pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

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

pub struct Client {
    recorder: Arc<Recorder>,
    nodes: Rc<dyn Nodes>,
    home: u64,
    connection: Option<Connection>,
    process: u64,
}

impl Client {
    /// A client that prefers the node with index `home`, which wraps around.
    pub fn new(recorder: Arc<Recorder>, nodes: Rc<dyn Nodes>, home: u64) -> Self {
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
        self.nodes.connect_any(self.home).await
    }
}
