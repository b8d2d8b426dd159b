//! A client that records its calls in a queue.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivermark_oracle::operation::Reply;
use rivermark_oracle::queues::{Call, FinalQueue, Queue, Request};
use rivermark_resp::Reply as Wire;
use tokio::time::{Instant, sleep};

use crate::connection::Nodes;
use crate::exchange::Exchange;
use crate::queues::plans::Plan;
use crate::queues::wire;
use crate::recorder::Recorder;
use crate::replies::is_refusal;
use crate::session::{RECONNECT_PAUSE, Session};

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
    /// The calls that were not refused, by the numbers of their exchanges.
    calls: RefCell<BTreeMap<usize, Call>>,
    nodes: Rc<dyn Nodes>,
    recorder: Arc<Recorder>,
}

impl SharedQueue {
    pub fn new(plan: Plan, nodes: Rc<dyn Nodes>, recorder: Arc<Recorder>) -> Rc<Self> {
        Rc::new(Self {
            plan,
            clock_ms: Cell::default(),
            last: RefCell::default(),
            calls: RefCell::default(),
            nodes,
            recorder,
        })
    }

    /// The input of the checker of queues, which leaves out refused calls.
    pub fn recorded(&self) -> Queue {
        let calls = self.calls.borrow().values().cloned().collect();
        Queue { calls, last: self.last.borrow().clone(), ..self.plan.queue.clone() }
    }
}

pub struct QueueClient {
    pub queue: Rc<SharedQueue>,
    pub group: String,
    pub consumer: String,
    session: Session,
}

impl QueueClient {
    /// A client that prefers the node with index `home`, which wraps around.
    pub fn new(queue: &Rc<SharedQueue>, home: u64) -> Self {
        Self {
            queue: Rc::clone(queue),
            group: String::new(),
            consumer: String::new(),
            session: Session::new(&queue.recorder, Rc::clone(&queue.nodes), home),
        }
    }

    /// Sends a request once, and records it. `None` if it was refused, or its outcome is unknown.
    ///
    /// # Errors
    /// If it gets a reply that no fault explains.
    pub async fn call(&mut self, request: Request) -> Result<Option<Reply>> {
        if !self.connect().await {
            return Ok(None);
        }
        let words = wire::words(&self.queue.plan, &self.group, &self.consumer, &request);
        let note = |open: &Exchange| {
            let call = Call {
                number: open.number,
                connection: open.connection,
                invoked_ns: open.invoked_ns,
                ended_ns: open.ended_ns,
                group: self.group.clone(),
                consumer: self.consumer.clone(),
                request: request.clone(),
                reply: None,
            };
            self.queue.calls.borrow_mut().insert(open.number, call);
        };
        let exchange = self.session.call_noting(&words, note).await;
        if let Some(error) = exchange.refusal() {
            self.queue.calls.borrow_mut().remove(&exchange.number);
            check_refusal(&words, error)?;
            return Ok(None);
        }
        let Some(success) = exchange.success() else {
            self.close();
            return Ok(None);
        };
        let reply = wire::parse_reply(&self.queue.plan.queue.key, &request, success)
            .with_context(|| format!("unexpected reply: {exchange}"))?;
        let mut calls = self.queue.calls.borrow_mut();
        let call = calls.get_mut(&exchange.number).expect("the call was noted before it was sent");
        call.ended_ns = exchange.ended_ns;
        call.reply = Some(reply.clone());
        Ok(Some(reply))
    }

    pub async fn read_clock(&mut self) -> Result<()> {
        if let Some(Reply::Added { id }) = self.call(Request::ReadClock).await? {
            self.queue.clock_ms.set(id.ms);
        }
        Ok(())
    }

    /// Sends a command that the checker does not look at, until it gets a reply. BUSYGROUP counts as one.
    ///
    /// # Errors
    /// If there is none, or one that no fault explains.
    pub async fn ask<A: AsRef<str>>(&mut self, words: &[A]) -> Result<Wire> {
        let words: Vec<String> = words.iter().map(|word| word.as_ref().to_owned()).collect();
        let deadline = Instant::now() + ASK_TIMEOUT;
        while Instant::now() < deadline {
            if !self.connect().await {
                continue;
            }
            match self.session.call(&words).await.reply {
                Ok(Wire::Error(error)) if !error.starts_with("BUSYGROUP") => check_refusal(&words, &error)?,
                Ok(reply) => return Ok(reply),
                Err(_) => {}
            }
            self.close();
            sleep(RECONNECT_PAUSE).await;
        }
        bail!("{}: no reply within {ASK_TIMEOUT:?}", words.join(" "))
    }

    pub fn close(&mut self) {
        self.session.close();
    }

    async fn connect(&mut self) -> bool {
        if !self.session.connect().await {
            sleep(RECONNECT_PAUSE).await;
        }
        self.session.is_connected()
    }
}

fn check_refusal(words: &[String], error: &str) -> Result<()> {
    if is_refusal(error) && UNEXPECTED.iter().any(|code| error.starts_with(code)) {
        bail!("{}: {error}", words.join(" "));
    }
    Ok(())
}
