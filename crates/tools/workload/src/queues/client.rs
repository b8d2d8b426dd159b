//! A client that records its calls in a queue.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivermark_oracle::operation::Reply;
use rivermark_oracle::queues::{Call, FinalQueue, Queue, Request};
use rivermark_resp::Reply as Wire;
use tokio::time::{Instant, sleep};

use super::plans::Plan;
use super::wire;
use crate::client::RECONNECT_PAUSE;
use crate::commands::is_refusal;
use crate::connection::{Connection, Nodes};

/// Errors that no fault explains.
const UNEXPECTED: &[&str] = &["ERR", "NOGROUP", "WRONGTYPE"];
/// How long [`QueueClient::ask`] retries.
const ASK_TIMEOUT: Duration = Duration::from_secs(120);

/// What the clients of a queue have in common.
pub struct SharedQueue {
    pub plan: Plan,
    /// The latest reading of the shard's clock.
    pub clock_ms: Cell<u64>,
    pub last: RefCell<Option<FinalQueue>>,
    /// `None` for a call that was refused.
    calls: RefCell<Vec<Option<Call>>>,
    nodes: Rc<dyn Nodes>,
    now: Rc<dyn Fn() -> u64>,
    last_ns: Cell<u64>,
    connections: Cell<u64>,
}

impl SharedQueue {
    pub fn new(plan: Plan, nodes: Rc<dyn Nodes>, now: Rc<dyn Fn() -> u64>) -> Rc<Self> {
        let (clock_ms, last, calls, last_ns, connections) = Default::default();
        Rc::new(Self { plan, clock_ms, last, calls, nodes, now, last_ns, connections })
    }

    pub fn recorded(&self) -> Queue {
        let calls = self.calls.borrow().iter().flatten().cloned().collect();
        Queue { calls, last: self.last.borrow().clone(), ..self.plan.queue.clone() }
    }

    /// No two events have the same time, so their order shows even where simulated time stands still.
    fn timestamp(&self) -> u64 {
        self.last_ns.set((self.now)().max(self.last_ns.get() + 1));
        self.last_ns.get()
    }
}

pub struct QueueClient {
    pub queue: Rc<SharedQueue>,
    pub group: String,
    pub consumer: String,
    home: u64,
    /// With its number.
    connection: Option<(Connection, u64)>,
}

impl QueueClient {
    /// A client that prefers the node with index `home`, which wraps around.
    pub fn new(queue: &Rc<SharedQueue>, home: u64) -> Self {
        Self {
            queue: Rc::clone(queue),
            group: String::new(),
            consumer: String::new(),
            home,
            connection: None,
        }
    }

    /// Sends a request once, and records it. `None` if it was refused, or its outcome is unknown.
    ///
    /// # Errors
    /// If it gets a reply that no fault explains.
    pub async fn call(&mut self, request: Request) -> Result<Option<Reply>> {
        let Some((mut connection, connection_number)) = self.connect().await else { return Ok(None) };
        let queue = &*self.queue;
        let (number, invoked_ns) = (queue.calls.borrow().len(), queue.timestamp());
        let (group, consumer) = (self.group.clone(), self.consumer.clone());
        let mut call = Call {
            number,
            connection: connection_number,
            invoked_ns,
            ended_ns: u64::MAX,
            group,
            consumer,
            request,
            reply: None,
        };
        queue.calls.borrow_mut().push(Some(call.clone()));
        let words = wire::words(&queue.plan, &call);
        let reply = match connection.command(&words).await {
            Ok(Wire::Error(error)) if is_refusal(&error) => {
                queue.calls.borrow_mut()[number] = None;
                check_refusal(&words, &error)?;
                None
            }
            Ok(Wire::Error(_)) | Err(_) => return Ok(None),
            Ok(wire) => {
                let reply = wire::parse_reply(&queue.plan.queue.key, &call.request, &wire);
                let reply =
                    reply.with_context(|| format!("{}: unexpected reply {wire:?}", words.join(" ")))?;
                (call.ended_ns, call.reply) = (queue.timestamp(), Some(reply.clone()));
                queue.calls.borrow_mut()[number] = Some(call);
                Some(reply)
            }
        };
        self.connection = Some((connection, connection_number));
        Ok(reply)
    }

    pub async fn read_clock(&mut self) -> Result<()> {
        if let Some(Reply::Added { id }) = self.call(Request::ReadClock).await? {
            self.queue.clock_ms.set(id.ms);
        }
        Ok(())
    }

    /// Sends a command that is not recorded, until it gets a reply. BUSYGROUP counts as one.
    ///
    /// # Errors
    /// If there is none, or one that no fault explains.
    pub async fn ask<A: AsRef<str>>(&mut self, words: &[A]) -> Result<Wire> {
        let words: Vec<String> = words.iter().map(|word| word.as_ref().to_owned()).collect();
        let deadline = Instant::now() + ASK_TIMEOUT;
        while Instant::now() < deadline {
            let Some((mut connection, number)) = self.connect().await else { continue };
            match connection.command(&words).await {
                Ok(Wire::Error(error)) if !error.starts_with("BUSYGROUP") => check_refusal(&words, &error)?,
                Ok(reply) => {
                    self.connection = Some((connection, number));
                    return Ok(reply);
                }
                Err(_) => {}
            }
            sleep(RECONNECT_PAUSE).await;
        }
        bail!("{}: no reply within {ASK_TIMEOUT:?}", words.join(" "))
    }

    pub fn close(&mut self) {
        self.connection = None;
    }

    async fn connect(&mut self) -> Option<(Connection, u64)> {
        if let Some(open) = self.connection.take() {
            return Some(open);
        }
        let Some(connection) = self.queue.nodes.connect_any(self.home).await else {
            sleep(RECONNECT_PAUSE).await;
            return None;
        };
        self.queue.connections.update(|count| count + 1);
        Some((connection, self.queue.connections.get()))
    }
}

fn check_refusal(words: &[String], error: &str) -> Result<()> {
    if is_refusal(error) && UNEXPECTED.iter().any(|code| error.starts_with(code)) {
        bail!("{}: {error}", words.join(" "));
    }
    Ok(())
}
