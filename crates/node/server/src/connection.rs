//! A client's connection: it carries out what its [`Pipeline`] decides.
//!
//! `requests` takes requests from the input to the shards and back, `transfer` moves bytes between buffers and socket, and
//! `orders` tells when others want the connection to end. An idle connection holds no buffer.

mod close_signals;
mod io;
pub mod listener;
pub(crate) mod offload;
pub mod order;
pub mod pipeline;
pub(crate) mod read_batch;
pub mod read_pace;
mod requests;
pub mod run;
pub mod stream;
pub mod writes;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use rivermark_protocol::{Authentication, Output, RequestDecoder};
use rivermark_shards::Origin;
use rivermark_types::limits::{
    CONNECTION_OUTPUT_BYTES_MAX, LIGHT_TRANSACTION_COMMANDS_MAX, SENTINEL_ARGUMENTS_MAX,
};
use tokio::io::Interest;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::clients::Registered;
use crate::clients::connection_state::Session;
use crate::clients::monitors::Watching;
use crate::clients::reply_budget::Share;
use crate::clients::sentinel::Subscriber;
use crate::connection::close_signals::Orders;
use crate::connection::offload::aside;
use crate::connection::pipeline::{Action, Ending, Event, Pipeline};
use crate::connection::run::{Finished, Run};
use crate::connection::stream::ClientStream;
use crate::execute::connection;
use crate::execute::exclusive::Done;
use crate::execute::task::Dispatched;
use crate::node::Node;
use crate::process::linger::linger;

/// A connection lets others run after it has decoded this many requests, or done as much work for replies.
const TURN: usize = 1024;

enum Answered {
    /// With the room that was reserved for its replies.
    Run(Finished, Option<Share>),
    Alone(Box<Done>),
}

pub struct Connection {
    node: Arc<Node>,
    client: Registered,
    orders: Orders,
    stream: ClientStream,
    session: Session,
    /// Whether the session may have changed since CLIENT LIST was last told about it.
    is_session_new: bool,
    decoder: RequestDecoder,
    input: BytesMut,
    /// How much the last read brought.
    last_read_bytes: usize,
    output: Output,
    /// What the output takes of `maxmemory-clients`.
    share: Option<Share>,
    /// Dropped when the output is empty, which lets the first run ask for its next portion.
    until_drained: Option<oneshot::Sender<()>>,
    /// How much of its [`TURN`] the connection has used.
    work: usize,
    pipeline: Pipeline,
    /// The requests that were collected and have not started.
    run: Run,
    /// Of the writes since the last one that failed.
    origin: Origin,
    /// The request that was dispatched and must wait.
    held: Option<Dispatched>,
    /// Resolves when the shards have room, or when a CLIENT PAUSE ends.
    gate: Option<BoxFuture<'static, ()>>,
    under_way: FuturesOrdered<BoxFuture<'static, Answered>>,
    last_active: Instant,
    /// Since when the client has left more replies untaken than the soft limit of its output allows.
    above_soft_since: Option<Instant>,
}

impl Connection {
    /// `input` is what was read from the client already.
    pub fn new(node: Arc<Node>, client: Registered, stream: ClientStream, input: BytesMut) -> Self {
        let session = connection::new_session(&node.access);
        let needed = if session.is_let_in() { Authentication::Done } else { Authentication::Required };
        let mut decoder = RequestDecoder::new(needed);
        decoder.set_bulk_bytes_max(node.config.proto_max_bulk_len.get());
        if node.config.sentinel_open {
            decoder.set_unauthenticated_arguments_max(SENTINEL_ARGUMENTS_MAX);
        }
        Self {
            orders: Orders::new(&client, &node.lifetime.stopping),
            node,
            client,
            stream,
            session,
            is_session_new: true,
            decoder,
            pipeline: Pipeline::new(!input.is_empty()),
            input,
            last_read_bytes: 0,
            output: Output::default(),
            share: None,
            until_drained: None,
            work: 0,
            run: Run::default(),
            origin: Origin::default(),
            held: None,
            gate: None,
            under_way: FuturesOrdered::new(),
            last_active: Instant::now(),
            above_soft_since: None,
        }
    }

    /// Serves the client until either side ends the connection.
    pub async fn serve(mut self) {
        while self.serve_until(Self::has_long_transaction).await.is_continue() {
            let transaction = Box::pin(async move {
                let is_over = |it: &Self| !it.has_long_transaction() && !it.pipeline.has_task();
                (self.serve_until(is_over).await, self)
            });
            let Some((flow, connection)) = aside(transaction).await else { return };
            self = connection;
            if flow.is_break() {
                break;
            }
        }
        let socket = self.stream.finish();
        if self.pipeline.ending() == Ending::Linger {
            linger(socket).await;
        }
    }

    /// EXEC parses, plans and encodes all commands in one go, and later writes all replies.
    fn has_long_transaction(&self) -> bool {
        self.session
            .transaction
            .as_ref()
            .is_some_and(|queue| queue.commands.len() > LIGHT_TRANSACTION_COMMANDS_MAX)
    }

    /// Breaks if the connection ends first.
    async fn serve_until(&mut self, is_reached: fn(&Self) -> bool) -> ControlFlow<()> {
        while !is_reached(self) {
            if self.work >= TURN {
                self.work = 0;
                tokio::task::yield_now().await;
            }
            match self.pipeline.next(self.output.len(), self.is_written()) {
                Action::Decode => self.decode(),
                Action::Retry => self.retry(),
                Action::Answer => self.answer(),
                Action::Start => self.start(),
                Action::Write => {
                    // Whoever has seen a reply must find its effect in CLIENT LIST.
                    self.publish_session();
                    self.write();
                }
                Action::Wait => {
                    self.publish_session();
                    self.publish_levels();
                    if self.is_too_slow() {
                        return ControlFlow::Break(());
                    }
                    self.wait().await;
                }
                Action::Close => return ControlFlow::Break(()),
            }
        }
        ControlFlow::Continue(())
    }

    /// Waits until something happens, and tells the pipeline.
    async fn wait(&mut self) {
        let wanted = self.interest();
        let patient_until = self.idle_deadline().into_iter().chain(self.slow_deadline()).min();
        let takes_lines = self.session.monitor.is_some() && self.takes_messages();
        let takes_events = self.session.subscriber.is_some() && self.takes_messages();
        let ending = self.pipeline.ending();
        let Self { stream, under_way, gate, client, orders, session, .. } = self;
        tokio::select! {
            biased;
            order = orders.next(client, ending) => self.pipeline.observe(Event::End(order)),
            Some(answered) = under_way.next() => {
                self.finish(answered);
                while let Some(Some(answered)) = self.under_way.next().now_or_never() {
                    self.finish(answered);
                }
            }
            () = async { gate.as_mut().expect("polled only when there is one").await }, if gate.is_some() => {
                self.gate = None;
                self.pipeline.observe(Event::GateOpened);
            }
            ready = stream.ready(wanted.unwrap_or(Interest::READABLE)), if wanted.is_some() => {
                self.transfer(ready);
            }
            () = master_changed(&mut session.subscriber), if takes_events => self.write_events(),
            () = monitored(session.monitor.as_ref()), if takes_lines => {
                let lines = self.session.monitor.as_ref().map(Watching::take).unwrap_or_default();
                self.output.push_encoded(&lines);
            }
            () = async { sleep_until(patient_until.unwrap_or_else(Instant::now)).await }, if patient_until.is_some() => {
                if self.idle_deadline().is_some_and(|deadline| Instant::now() >= deadline) {
                    self.pipeline.observe(Event::End(Ending::Now));
                }
            }
        }
    }

    fn write_events(&mut self) {
        let Some(subscriber) = &mut self.session.subscriber else { return };
        for message in self.node.sentinel.take_messages(subscriber, &self.client) {
            self.output.writer(self.session.protocol).frame(&message);
        }
    }

    /// Lines of MONITOR and Sentinel's events come between replies, and only when every request is answered.
    fn takes_messages(&self) -> bool {
        self.pipeline.ending() == Ending::No
            && self.pipeline.is_idle()
            && self.output.len() < CONNECTION_OUTPUT_BYTES_MAX
    }

    fn idle_deadline(&self) -> Option<Instant> {
        let max = Duration::from_secs(self.node.config.timeout.get());
        let is_waiting = !self.under_way.is_empty() || self.session.subscriber.is_some();
        (!max.is_zero() && !is_waiting).then(|| self.last_active + max)
    }

    fn slow_deadline(&self) -> Option<Instant> {
        // The limits are behind a lock, and few clients are above them.
        let since = self.above_soft_since?;
        let limit = self.node.config.client_output_buffer_limit.get().normal();
        Some(since + Duration::from_secs(limit.soft_s))
    }

    /// Whether the client takes its replies too slowly for `client-output-buffer-limit`.
    fn is_too_slow(&mut self) -> bool {
        if self.output.is_empty() {
            self.above_soft_since = None;
            return false;
        }
        let (limit, waiting) =
            (self.node.config.client_output_buffer_limit.get().normal(), self.output.len() as u64);
        self.above_soft_since =
            limit.is_above_soft(waiting).then(|| self.above_soft_since.unwrap_or_else(Instant::now));
        let is_too_slow = limit.is_exceeded(waiting, self.above_soft_since.map(|since| since.elapsed()));
        if is_too_slow {
            self.node.telemetry.stats.slow_readers_cut_off.increase();
            tracing::warn!(client = %self.client.peer(), waiting, "cut off: it does not take its replies");
        }
        is_too_slow
    }
}

/// Resolves when there are lines of MONITOR.
async fn monitored(monitor: Option<&Watching>) {
    match monitor {
        Some(watching) => watching.ready().await,
        None => std::future::pending().await,
    }
}

async fn master_changed(subscriber: &mut Option<Box<Subscriber>>) {
    match subscriber {
        Some(subscriber) => subscriber.changed().await,
        None => std::future::pending().await,
    }
}
