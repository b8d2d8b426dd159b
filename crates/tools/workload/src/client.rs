//! A client that records its operations in the history.
//!
//! It prefers its home node and uses the others while that node is down. After an operation with an unknown outcome, it
//! continues as a new process in the history, on a new connection.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::bail;
use rivermark_oracle::builder::xadd;
use rivermark_oracle::operation::Reply;
use rivermark_oracle::{EventKind, Operation};
use rivermark_resp::Reply as Wire;
use tokio::time::sleep;

use crate::commands;
use crate::connection::Nodes;
use crate::exchange::Exchange;
use crate::recorder::Recorder;
use crate::recorder::SentOperation;
use crate::session::{RECONNECT_PAUSE, Session};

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
    session: Session,
    process: u64,
}

impl Client {
    /// A client that prefers the node with index `home`, which wraps around.
    pub fn new(recorder: Arc<Recorder>, nodes: Rc<dyn Nodes>, home: u64) -> Self {
        let process = recorder.new_process();
        Self { session: Session::new(&recorder, nodes, home), recorder, process }
    }

    /// Sends an operation, and records its invocation and completion.
    ///
    /// # Panics
    /// If it is not an operation that workloads send.
    pub async fn call(&mut self, operation: Operation) -> CallResult {
        let words = commands::words(&operation).expect("workloads send only what commands.rs knows");
        if !self.session.connect().await {
            sleep(RECONNECT_PAUSE).await;
            return CallResult::Unsent;
        }
        let note = |open: &Exchange| {
            self.recorder.add_operation(SentOperation {
                exchange: open.number,
                process: self.process,
                operation: operation.clone(),
                step: None,
                completion: None,
            })
        };
        let exchange = self.session.call_noting(&words, note).await;
        match self.recorder.complete_operation(&operation, None, &exchange) {
            EventKind::Ok { reply } => CallResult::Reply(reply),
            EventKind::Fail { error } => CallResult::Refused(error),
            _ => {
                self.session.close();
                self.process = self.recorder.new_process();
                CallResult::Unknown
            }
        }
    }

    /// Sends a command that no checker looks at, and retries until it succeeds.
    ///
    /// # Errors
    /// If the cluster refuses it.
    pub async fn configure(&mut self, words: &[&str]) -> anyhow::Result<()> {
        loop {
            if self.session.connect().await {
                let exchange = self.session.call(words).await;
                if let Some(error) = exchange.refusal() {
                    bail!("{}: {error}", words.join(" "));
                }
                if exchange.success().is_some() {
                    return Ok(());
                }
            }
            self.session.close();
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Adds an entry to each stream in one transaction, beginning with `first`, whose shard therefore decides the outcome. Without a
    /// connection, it does nothing.
    pub async fn transact(&mut self, first: &str, streams: &[&str], payload: &str) {
        if !self.session.is_connected() {
            return;
        }
        let keys = [first].into_iter().chain(streams.iter().copied().filter(|key| *key != first));
        let adds: Vec<Operation> = keys.map(|key| xadd(key, payload)).collect();
        for words in [vec!["MULTI".to_owned()]].into_iter().chain(adds.iter().filter_map(commands::words)) {
            if !matches!(self.session.call(&words).await.reply, Ok(Wire::Simple(_))) {
                self.session.close();
                return;
            }
        }
        let note = |open: &Exchange| {
            for (step, operation) in adds.iter().cloned().enumerate() {
                let process = self.recorder.new_process();
                self.recorder.add_operation(SentOperation {
                    exchange: open.number,
                    process,
                    operation,
                    step: Some(step),
                    completion: None,
                });
            }
        };
        let exchange = self.session.call_noting(&["EXEC"], note).await;
        for (step, operation) in adds.iter().enumerate() {
            self.recorder.complete_operation(operation, Some(step), &exchange);
        }
    }

    /// Drops the connection, so that the next operation uses the home node if that is back.
    pub fn drop_connection(&mut self) {
        self.session.close();
    }
}
