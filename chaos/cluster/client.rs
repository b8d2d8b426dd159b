//! A cluster client that records its operations in the history.
//!
//! It prefers its home node and uses the others while that node is down. After an operation with an unknown outcome, it
//! continues as a new process in the history, on a new connection.

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use rivermark_oracle::operation::Reply;
use rivermark_oracle::{EventKind, Operation};
use rivermark_tests::{Connection, Reply as Wire};

use crate::commands;
use crate::recorder::Recorder;
use crate::transaction::Transaction;

/// How long a client waits for a reply: longer than any pause that the nemesis causes.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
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

pub struct Client {
    recorder: Arc<Recorder>,
    ports: Arc<[u16]>,
    home: usize,
    connection: Option<Connection>,
    process: u64,
    unsent: u64,
}

impl Client {
    /// A client that prefers the node with the port at index `home`, which wraps around.
    pub fn new(recorder: Arc<Recorder>, ports: Arc<[u16]>, home: usize) -> Self {
        let process = recorder.new_process();
        Self { recorder, home: home % ports.len(), ports, connection: None, process, unsent: 0 }
    }

    /// Sends an operation, and records its invocation and completion.
    ///
    /// # Panics
    /// If it is not an operation that workloads send.
    pub fn call(&mut self, operation: Operation) -> CallResult {
        let words = commands::words(&operation).expect("workloads send only what commands.rs knows");
        let Some(mut connection) = self.connection.take().or_else(|| self.connect()) else {
            self.unsent += 1;
            sleep(RECONNECT_PAUSE);
            return CallResult::Unsent;
        };
        self.recorder.record(self.process, EventKind::Invoke { operation: operation.clone() });
        let wire = match connection.command(&words) {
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

    /// Adds an entry to each stream in one transaction, and records it. Without a connection, it does nothing.
    pub fn transact(&mut self, first: &str, streams: &[&str], payload: &str) {
        let Some(mut connection) = self.connection.take() else { return };
        let transaction = Transaction::new(first, streams, payload, || self.recorder.new_process());
        for words in transaction.queued() {
            if !matches!(connection.command(&words), Ok(Wire::Simple(_))) {
                return;
            }
        }
        let record = |process, event| self.recorder.record(process, event);
        transaction.begin(record);
        let reply = connection.command(&["EXEC"]);
        transaction.end(&reply, record);
        self.connection = reply.is_ok().then_some(connection);
    }

    /// Drops the connection, so that the next operation uses the home node if that is back.
    pub fn drop_connection(&mut self) {
        self.connection = None;
    }

    /// How often no node could be reached.
    pub fn unsent(&self) -> u64 {
        self.unsent
    }

    fn give_up(&mut self, reason: String) -> CallResult {
        self.recorder.record(self.process, EventKind::Unknown { reason });
        self.process = self.recorder.new_process();
        CallResult::Unknown
    }

    fn connect(&self) -> Option<Connection> {
        (0..self.ports.len()).find_map(|step| {
            let port = self.ports[(self.home + step) % self.ports.len()];
            let mut connection = Connection::open(port).ok()?;
            connection.stream().set_read_timeout(Some(REPLY_TIMEOUT)).ok()?;
            // The container engine accepts connections even for containers that are down.
            connection.command(&["PING"]).ok().filter(|reply| !reply.is_error()).map(|_| connection)
        })
    }
}
