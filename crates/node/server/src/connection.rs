//! A client connection, which performs the actions that its [`Pipeline`] decides on.
//!
//! `requests` takes requests from the input to the shards and back, `io` moves bytes between the buffers and the
//! socket, and [`CloseSignals`] reports when another task wants the connection closed. An idle connection holds no buffer.

mod budget;
mod close_signals;
mod io;
pub(crate) mod listener;
mod messages;
pub(crate) mod offload;
pub(crate) mod order;
pub(crate) mod pace;
pub(crate) mod pipeline;
pub(crate) mod read_batch;
mod refused_adds;
mod replan;
mod requests;
pub(crate) mod run;
mod stall;
pub(crate) mod stream;
pub(crate) mod writes;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use rivermark_protocol::{Authentication, Output, RequestDecoder};
use rivermark_shards::Origin;
use rivermark_types::StreamKey;
use rivermark_types::limits::{LIGHT_TRANSACTION_COMMANDS_MAX, SENTINEL_ARGUMENTS_MAX};
use tokio::io::Interest;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use self::budget::Gate;
use self::messages::{MESSAGE_CHUNK_BYTES, has_messages, monitored};
use self::refused_adds::RefusedAdds;
use self::stall::Stall;
use crate::clients::ClientRegistration;
use crate::clients::connection_state::ConnectionState;
use crate::clients::reply_budget::Share;
use crate::connection::close_signals::CloseSignals;
use crate::connection::offload::poll_offloaded;
use crate::connection::pipeline::{Action, CloseMode, Event, Pipeline};
use crate::connection::run::{FinishedRun, Run};
use crate::connection::stream::ClientStream;
use crate::execute::connection;
use crate::execute::exclusive::FinishedTask;
use crate::execute::queue::close_wait;
use crate::execute::task::DispatchedRequest;
use crate::node::Node;
use crate::process::linger::linger;

/// A connection yields to other tasks after it has decoded this many requests, or done equivalent work on replies.
const YIELD_BUDGET: usize = 1024;

enum Completion {
    /// Includes the share of the reply budget that was reserved for its replies.
    Run(FinishedRun, Option<Share>),
    /// Includes the streams of the XADDs on which later XACKs may depend.
    Exclusive(Box<FinishedTask>, Vec<StreamKey>),
}

pub struct Connection {
    node: Arc<Node>,
    client: ClientRegistration,
    close_signals: CloseSignals,
    stream: ClientStream,
    state: ConnectionState,
    /// Whether the connection state may have changed since it was last published for CLIENT LIST.
    is_state_dirty: bool,
    decoder: RequestDecoder,
    input: BytesMut,
    /// The size of the last read.
    last_read_bytes: usize,
    output: Output,
    /// The output's share of `maxmemory-clients`.
    share: Share,
    /// For the replies of the run that has not started.
    reserved: Option<Share>,
    /// The size of the last task's reply, which the next one may have too.
    last_task_bytes: usize,
    stall: Stall,
    /// Dropped when the output is empty, which lets the first run fetch its next read batch.
    until_drained: Option<oneshot::Sender<()>>,
    /// How much of its [`YIELD_BUDGET`] the connection has used.
    work: usize,
    pipeline: Pipeline,
    /// The requests that were collected and have not started.
    run: Run,
    /// The origin of the writes since the last one that failed.
    origin: Origin,
    /// Kept for as long as requests wait that were received behind them.
    refused_adds: RefusedAdds,
    /// The request that was dispatched and must wait.
    held: Option<DispatchedRequest>,
    /// Resolves when the shards and the budget have capacity, or when a pause ends.
    gate: Option<Gate>,
    in_flight: FuturesOrdered<BoxFuture<'static, Completion>>,
    last_active: Instant,
    /// Since when the client's unread replies have exceeded the soft output buffer limit.
    above_soft_since: Option<Instant>,
}

impl Connection {
    /// `input` holds the bytes that were already read from the client.
    pub fn new(node: Arc<Node>, client: ClientRegistration, stream: ClientStream, input: BytesMut) -> Self {
        let state = connection::new_state(&node.access);
        let needed = if state.may_run_commands() { Authentication::Done } else { Authentication::Required };
        let mut decoder = RequestDecoder::new(needed);
        decoder.set_bulk_bytes_max(node.config.proto_max_bulk_len.get());
        if node.config.sentinel_open {
            decoder.set_unauthenticated_arguments_max(SENTINEL_ARGUMENTS_MAX);
        }
        Self {
            share: client.budget.hold(0),
            close_signals: CloseSignals::new(&client, &node.lifetime.stopping),
            node,
            client,
            stream,
            state,
            is_state_dirty: true,
            decoder,
            pipeline: Pipeline::new(!input.is_empty()),
            input,
            last_read_bytes: 0,
            output: Output::default(),
            reserved: None,
            last_task_bytes: 0,
            stall: Stall::default(),
            until_drained: None,
            work: 0,
            run: Run::default(),
            origin: Origin::default(),
            refused_adds: RefusedAdds::default(),
            held: None,
            gate: None,
            in_flight: FuturesOrdered::new(),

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
            let Some((flow, connection)) = poll_offloaded(transaction).await else { return };
            self = connection;
            if flow.is_break() {
                break;
            }
        }
        // If this node ends the connection, that says nothing about the worker.
        let is_closed_by_client = (self.client.is_gone() || self.state.quit) && !self.client.is_killed();
        if let Some(consumers) = self.state.consumers.take().filter(|_| is_closed_by_client)
            && !self.node.lifetime.stopping.is_cancelled()
        {
            tokio::spawn(close_wait::report_closed(Arc::clone(&self.node), consumers));
        }
        let socket = self.stream.finish();
        if self.pipeline.close_mode() == CloseMode::Linger {
            linger(socket).await;
        }
    }

    /// EXEC parses, plans and encodes all commands in one go, and later writes all replies.
    fn has_long_transaction(&self) -> bool {
        self.state
            .transaction
            .as_ref()
            .is_some_and(|queue| queue.commands.len() > LIGHT_TRANSACTION_COMMANDS_MAX)
    }

    /// Breaks if the connection ends first.
    async fn serve_until(&mut self, is_reached: fn(&Self) -> bool) -> ControlFlow<()> {
        while !is_reached(self) {
            if self.work >= YIELD_BUDGET {
                self.work = 0;
                tokio::task::yield_now().await;
            }
            self.pipeline.set_budget_exhausted(self.client.budget.is_exhausted());
            match self.pipeline.next(self.output.len(), self.is_written()) {
                Action::Decode => self.decode(),
                Action::Retry => self.retry(),
                Action::Answer => self.answer(),
                Action::Start => self.start(),
                Action::Write => {
                    // A client that has seen a reply must find its effect in CLIENT LIST.
                    self.publish_state();
                    self.write();
                }
                Action::Wait => {
                    if !self.refused_adds.is_empty() && self.held.is_none() && self.input.is_empty() {
                        self.refused_adds = RefusedAdds::default();
                    }
                    self.publish_state();
                    self.publish_io_stats();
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

    /// Waits for the next event, and reports it to the pipeline.
    async fn wait(&mut self) {
        let wanted = self.interest();
        let wake_at =
            self.idle_deadline().into_iter().chain(self.slow_deadline()).chain(self.stall.next_probe()).min();
        let takes_messages = self.pipeline.takes_messages() && self.output.len() < MESSAGE_CHUNK_BYTES;
        let takes_lines = self.state.monitor.is_some() && takes_messages;
        let takes_events = self.state.subscriber.is_some() && takes_messages;
        let close_mode = self.pipeline.close_mode();
        let Self { stream, in_flight, gate, client, close_signals, state, .. } = self;
        tokio::select! {
            biased;
            signal = close_signals.next(client, close_mode) => self.pipeline.observe(Event::End(signal)),
            Some(answered) = in_flight.next() => {
                self.finish(answered);
                while let Some(Some(answered)) = self.in_flight.next().now_or_never() {
                    self.finish(answered);
                }
            }
            reserved = async { gate.as_mut().expect("polled only when there is one").await }, if gate.is_some() => {
                (self.gate, self.reserved) = (None, reserved);
                self.pipeline.observe(Event::GateOpened);
            }
            ready = stream.ready(wanted.unwrap_or(Interest::READABLE)), if wanted.is_some() => {
                self.transfer(ready);
            }
            () = has_messages(&mut state.subscriber), if takes_events => {
                self.write_events();
                self.write_messages(MESSAGE_CHUNK_BYTES);
            }
            () = monitored(state.monitor.as_ref()), if takes_lines => self.write_messages(MESSAGE_CHUNK_BYTES),
            () = async { sleep_until(wake_at.unwrap_or_else(Instant::now)).await }, if wake_at.is_some() => {
                self.pipeline.observe(Event::SocketWritable);
                if self.idle_deadline().is_some_and(|deadline| Instant::now() >= deadline) {
                    self.pipeline.observe(Event::End(CloseMode::Now));
                }
            }
        }
    }

    fn idle_deadline(&self) -> Option<Instant> {
        let max = Duration::from_secs(self.node.config.timeout.get());
        let is_waiting = !self.in_flight.is_empty() || self.state.subscriber.is_some();
        (!max.is_zero() && !is_waiting).then(|| self.last_active + max)
    }

    fn slow_deadline(&self) -> Option<Instant> {
        // The limits are behind a lock, and few clients are above them.
        let since = self.above_soft_since?;
        let limit = self.node.config.client_output_buffer_limit.get().normal();
        Some(since + Duration::from_secs(limit.soft_s))
    }

    /// Whether the client reads its replies too slowly for `client-output-buffer-limit`.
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
            self.node.telemetry.stats.slow_client_disconnects.increase();
            tracing::warn!(client = %self.client.peer(), waiting, "closing client: output buffer limit exceeded");
        }
        is_too_slow
    }
}
