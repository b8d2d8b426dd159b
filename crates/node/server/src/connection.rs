//! A client connection, which performs the actions that its [`Pipeline`] decides on.
//!
//! Start at `serve_until`. A request passes through `read`, `decode`, `place`, `start`, `finish` and `write`.
//! [`CloseSignals`] reports when another task wants the connection closed. An idle connection holds no buffer.

mod close_signals;
pub mod listener;
mod merge;
pub(crate) mod offload;
pub(crate) mod order;
pub(crate) mod pace;
pub(crate) mod pipeline;
mod replan;
pub(crate) mod run;
pub(crate) mod shard_outcomes;
mod slow_client;
mod spool;
mod spooling;
mod stall;
pub(crate) mod stream;
pub(crate) mod writes;

use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use rivermark_cluster::Topology;
use rivermark_commands::limit::Limit;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::{Authentication, Frame, Output, ReplyError, RequestDecoder};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_shards::{Cancellation, Origin};
use rivermark_types::limits::{
    CONNECTION_INPUT_BYTES_MAX, LIGHT_ANSWERS_BYTES_MAX, LIGHT_TRANSACTION_COMMANDS_MAX,
    SENTINEL_ARGUMENTS_MAX,
};
use rivermark_types::{ShardId, StreamKey};
use tokio::io::{Interest, Ready};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use self::close_signals::CloseSignals;
use self::offload::poll_offloaded;
use self::order::OrderScope;
use self::pipeline::{Action, CloseMode, Event, Kind, Pipeline};
use self::replan::Replanner;
use self::run::{FinishedRun, PendingReply, Run, Source, Work};
use self::spooling::{Spools, Transfer};
use self::stall::Stall;
use self::stream::ClientStream;
use crate::clients::connection_state::{ConnectionState, Subscriber};
use crate::clients::monitors::MonitorHandle;
use crate::clients::reply_budget::{RESERVED_BYTES_MIN, Share};
use crate::clients::{BufferUsage, ClientRegistration};
use crate::execute::blocking::FirstAttempt;
use crate::execute::connection;
use crate::execute::dispatch::dispatch;
use crate::execute::exclusive::{FinishedTask, TaskResult, perform};
use crate::execute::queue::close_wait;
use crate::execute::refused_adds::{self, RefusedAdds};
use crate::execute::scripts::report;
use crate::execute::task::{DispatchedRequest, Merged, Next, ReplyContext, Task};
use crate::node::Node;
use crate::process::linger::{linger, wait_for_delivery};
use crate::telemetry::refusals::{Cause, Refusal};

/// A connection yields to other tasks after it has decoded this many requests, or done equivalent work on replies.
const YIELD_BUDGET: usize = 1024;
/// A read reserves twice the size of the last one, within these bounds, because a request keeps its whole buffer alive
/// until it is answered.
const READ_BYTES_MIN: usize = 512;
const READ_BYTES_MAX: usize = 16 * 1024;
/// How many bytes take about as long to encode and send as a request takes to decode.
const BYTES_PER_WORK_UNIT: usize = 256;
/// How much a connection encodes ahead of its socket. The rest stays in its mailbox, where subscribers share it.
const MESSAGE_CHUNK_BYTES: usize = 32 * 1024;
/// A smaller output is counted only once the socket has refused it.
const COUNTED_BYTES_MIN: usize = 64 * 1024;

enum Finished {
    /// Includes the share of the reply budget that was reserved for its replies.
    Run(FinishedRun, Option<Share>),
    /// Includes the streams of the XADDs on which later XACKs may depend.
    Exclusive(Box<FinishedTask>, Vec<StreamKey>),
}

impl Finished {
    fn outcomes_mut(&mut self) -> Vec<&mut Outcome> {
        match self {
            Self::Run(run, _) => run.outcomes_mut().collect(),
            Self::Exclusive(task, _) => {
                if let TaskResult::Answer(answer) = &mut task.answer {
                    answer.outcomes_mut()
                } else {
                    Vec::new()
                }
            }
        }
    }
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
    /// The budget for the replies of the run that has not started.
    reserved: Option<Share>,
    /// The size of the last task's reply, which the next one may have too.
    last_task_bytes: usize,
    stall: Stall,
    /// Since when the output has not been empty, if the socket has refused some of it.
    output_waits_since: Option<Instant>,
    spools: Option<Box<Spools>>,
    /// Withdraws the pops of a client that has left.
    cancellation: Cancellation,
    /// A sender that is dropped when the output is empty, which lets the first run fetch its next read batch.
    until_drained: Option<oneshot::Sender<()>>,
    /// How much of its [`YIELD_BUDGET`] the connection has used.
    work: usize,
    pipeline: Pipeline,
    /// The requests that were collected and have not started.
    run: Run,
    /// The origin of the writes since the last one that failed.
    origin: Origin,
    /// The refused XADDs, kept for as long as requests wait that were received behind them.
    refused_adds: RefusedAdds,
    /// The request that was dispatched and must wait.
    held: Option<DispatchedRequest>,
    /// The result of the first attempt of the request that is held back.
    first_attempt: Option<FirstAttempt>,
    /// How many reads have become commands since the last write.
    reads_in_a_row: usize,
    /// Whether outcomes may have the reports of scripts.
    has_sent_script: bool,
    /// Resolves when the shards and the budget have capacity, or when a pause ends.
    gate: Option<Gate>,
    in_flight: FuturesOrdered<BoxFuture<'static, Finished>>,
    /// How many of `in_flight` have finished.
    answers: u64,
    /// Whether the task in flight is an administrator's, such as SAVE or WAIT, which may rightly take long.
    has_node_command: bool,
    last_active: Instant,
    /// Since when the client's unread replies have exceeded the soft output buffer limit.
    above_soft_since: Option<Instant>,
}

impl Connection {
    /// Creates a connection. `input` holds the bytes that were already read from the client.
    pub fn new(node: Arc<Node>, client: ClientRegistration, stream: ClientStream, input: BytesMut) -> Self {
        let state = connection::new_state(&node.access);
        let needed = if state.may_run_commands() { Authentication::Done } else { Authentication::Required };
        let mut decoder = RequestDecoder::new(needed);
        decoder.set_bulk_bytes_max(node.config.proto_max_bulk_len.get());
        if node.config.sentinel_open {
            decoder.set_unauthenticated_arguments_max(SENTINEL_ARGUMENTS_MAX);
        }
        Self {
            share: client.budget.share_for_replies(),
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
            output_waits_since: None,
            spools: None,
            cancellation: Cancellation::default(),
            until_drained: None,
            work: 0,
            run: Run::default(),
            origin: Origin::default(),
            refused_adds: RefusedAdds::default(),
            held: None,
            first_attempt: None,
            reads_in_a_row: 0,
            has_sent_script: false,
            gate: None,
            in_flight: FuturesOrdered::new(),
            answers: 0,
            has_node_command: false,
            last_active: Instant::now(),
            above_soft_since: None,
        }
    }

    /// Serves the client until either side ends the connection.
    pub async fn serve(mut self) {
        let cancellation = self.cancellation.clone();
        while cancellation.scope(self.serve_until(Self::has_long_transaction)).await.is_continue() {
            let transaction = Box::pin(cancellation.scope(async move {
                let is_over = |it: &Self| !it.has_long_transaction() && !it.pipeline.has_task();
                (self.serve_until(is_over).await, self)
            }));
            let Some((flow, connection)) = poll_offloaded(transaction).await else { return };
            self = connection;
            if flow.is_break() {
                break;
            }
        }
        // A healthy shard still gets what the client has sent last.
        cancellation.cancel_at(self.last_active + slow_client::LEADER_WAIT);
        // If this node ends the connection, that says nothing about the worker.
        let is_closed_by_client = (self.client.is_gone() || self.state.quit) && !self.client.is_killed();
        if let Some(consumers) = self.state.consumers.take()
            && is_closed_by_client
            && !self.node.lifetime.stopping.is_cancelled()
        {
            tokio::spawn(close_wait::report_closed(Arc::clone(&self.node), consumers));
        }
        let socket = self.stream.finish();
        match self.pipeline.close_mode() {
            CloseMode::Linger => linger(socket).await,
            CloseMode::Drain => wait_for_delivery(&*socket, &self.node.lifetime.closing).await,
            CloseMode::No | CloseMode::Now => {}
        }
    }

    /// Whether many commands are queued. EXEC parses, plans and encodes all commands in one go, and later writes all replies.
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
            match self.pipeline.next(self.unsent_bytes(), self.is_written()) {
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
                    if !self.refused_adds.is_empty() && self.held.is_none() && self.unread_bytes() == 0 {
                        self.refused_adds = RefusedAdds::default();
                    }
                    if self.spools.is_some() || !self.is_written() {
                        self.drive_spools();
                    }
                    self.publish_state();
                    self.publish_io_stats();
                    if self.is_too_slow() || self.pipeline.close_mode() == CloseMode::Now {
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
        let mut wake_at = self.idle_deadline().into_iter().chain(self.stall.next_probe()).min();
        let is_reading = wanted.is_some_and(Interest::is_readable);
        if !is_reading && !self.client.is_gone() && self.pipeline.close_mode() == CloseMode::No {
            // The end of the input may be behind requests for which there is no room yet.
            if self.stream.socket().is_closed_by_peer() {
                if let end @ Event::End(_) = self.input_closed() {
                    return self.pipeline.observe(end);
                }
            } else {
                wake_at = wake_at.into_iter().chain([Instant::now() + slow_client::LEADER_WAIT / 4]).min();
            }
        }
        if self.client.is_gone() {
            wake_at = wake_at.into_iter().chain(self.cancel_if_given_up()).min();
        }
        let takes_messages = self.pipeline.takes_messages() && self.unsent_bytes() < MESSAGE_CHUNK_BYTES;
        let takes_lines = self.state.monitor.is_some() && takes_messages;
        let takes_events = self.state.subscriber.is_some() && takes_messages;
        let close_mode = self.pipeline.close_mode();
        let Self { stream, in_flight, gate, client, close_signals, state, spools, .. } = self;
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
                self.gate = None;
                self.reserved = reserved;
                self.pipeline.observe(Event::GateOpened);
            }
            ready = stream.ready(wanted.unwrap_or(Interest::READABLE)), if wanted.is_some() => {
                self.transfer(ready);
            }
            transfer = transferred(spools), if spools.is_some() => self.finish_transfer(transfer),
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

    /// Cancels the pops of a client that has closed its side, once it has given up. Returns when to check again.
    fn cancel_if_given_up(&self) -> Option<Instant> {
        if self.pipeline.is_idle()
            || !self.is_written()
            || self.cancellation.is_cancelled()
            || mutants::is_on(Mutant::PopForGoneClient)
        {
            return None;
        }
        let now = Instant::now();
        if slow_client::has_given_up(now - self.last_active, || self.node.cluster.lacks_leader()) {
            self.cancellation.cancel_at(now);
            return None;
        }
        Some(now + slow_client::LEADER_WAIT / 4)
    }

    fn idle_deadline(&self) -> Option<Instant> {
        let max = Duration::from_secs(self.node.config.timeout.get());
        let is_waiting =
            !self.in_flight.is_empty() || self.state.subscriber.is_some() || self.state.is_delayed();
        (!max.is_zero() && !is_waiting).then(|| self.last_active + max)
    }

    /// Whether the client has exceeded `client-output-buffer-limit`. The soft limit counts only the time in which it reads nothing.
    fn is_too_slow(&mut self) -> bool {
        let waiting = self.unsent_bytes() as u64;
        if waiting == 0 {
            self.above_soft_since = None;
            return false;
        }
        let limit = self.node.config.client_output_buffer_limit.get().normal();
        self.above_soft_since =
            limit.is_above_soft(waiting).then(|| self.above_soft_since.unwrap_or_else(Instant::now));
        let stopped_for = self.above_soft_since.map(|since| since.elapsed().min(self.stall.full_for()));
        let is_too_slow = limit.is_exceeded(waiting, stopped_for);
        if is_too_slow {
            self.node
                .telemetry
                .refusals
                .record(&Refusal::new(Cause::OutputLimit, self.client.account().name()), "");
            tracing::warn!(client = %self.client.peer(), waiting, "closing client: output buffer limit exceeded");
        }
        is_too_slow
    }
}

/// Takes requests from the input to the shards, and their answers to the output.
impl Connection {
    /// Decodes and dispatches the next request.
    fn decode(&mut self) {
        // A subscriber that sends a PING expects the earlier messages before its reply.
        self.write_messages(self.pipeline.output_max);
        let before = self.input.len();
        let decoded = self.decoder.decode(&mut self.input);
        self.pipeline.observe(Event::Decoded(before - self.input.len()));
        match decoded {
            Ok(Some(request)) => {
                let mut dispatched = dispatch(&self.node, &mut self.state, &self.client, request);
                self.order_messages(&dispatched);
                self.has_sent_script |= dispatched.has_script();
                merge::exec(&self.node, &mut dispatched);
                self.is_state_dirty = true;
                self.work += 1;
                if self.state.may_run_commands() {
                    self.decoder.set_authentication(Authentication::Done);
                }
                self.place(dispatched);
            }
            Ok(None) => {
                self.pipeline.observe(Event::NeedsInput);
                self.shrink();
            }
            Err(error) => {
                self.pipeline.observe(Event::End(CloseMode::Linger));
                self.input.clear();
                if let Some(reply) = error.reply() {
                    self.place(DispatchedRequest::frame(
                        self.state.protocol,
                        Frame::Error(reply),
                        self.node.cluster.topology(),
                    ));
                }
            }
        }
    }

    /// Offers the request that was held back once more.
    fn retry(&mut self) {
        let held = self.held.take().expect("the pipeline knows whether a request is held back");
        self.place(held);
    }

    /// Puts a request into the run, begins it if it is a task, or holds it back.
    fn place(&mut self, mut dispatched: DispatchedRequest) {
        let is_write = dispatched.is_write();
        // A read whose first attempt was sent has begun, so it is neither skipped nor paused.
        let has_begun = self.first_attempt.is_some();
        let skips_writes = !has_begun && (self.origin.has_failed() || self.pipeline.is_behind_failure());
        let is_behind_withdrawn = !has_begun && self.cancellation.has_withdrawn();
        if self.refused_adds.forbids_request(&dispatched.next)
            || is_write && skips_writes
            || is_behind_withdrawn
        {
            dispatched.next = Next::Reply(Frame::Error(ReplyError::Skipped));
        }
        let mut pause = self.node.clients.pauses.holds(is_write);
        // The client that asks for a pause must learn immediately that it has begun.
        if pause.is_some() && (has_begun || dispatched.begins_pause()) {
            pause = None;
        }
        if pause.is_none() {
            pause = self.delay();
        }
        if pause.is_none() && !skips_writes {
            self.share_commit(&mut dispatched);
        }
        let kind = kind(&dispatched);
        if !self.pipeline.admit(kind, pause.is_some()) {
            if self.pipeline.fits_only_if_relaxed(kind) {
                self.node.telemetry.note_avoidable_wait();
            }
            if self.pipeline.crosses_shards(kind) {
                self.node.telemetry.note_cross_shard_wait();
            }
            self.gate = pause.map(|pause| pause.map(|()| None).boxed());
            self.held = Some(dispatched);
            return;
        }
        let DispatchedRequest { context, next, topology } = dispatched;
        match next {
            Next::Reply(frame) => {
                self.pipeline.observe(Event::Promised(frame.memory_bytes()));
                self.run.replies.push(PendingReply { context, source: Source::Frame(frame) })
            }
            Next::RefusedAdd(key, error) => {
                self.refused_adds.insert(key);
                self.run.replies.push(PendingReply { context, source: Source::Frame(Frame::Error(error)) })
            }
            Next::Propose(shard, command) => {
                let Kind::Propose(scope) = kind else { unreachable!("it is a write") };
                self.expect_reply(shard, &command);
                if is_write {
                    self.reads_in_a_row = 0;
                    self.client.written.add(shard);
                } else {
                    self.reads_in_a_row += 1;
                }
                let source = self.run.propose(&self.origin, topology, shard, &command, scope);
                self.run.replies.push(PendingReply { context, source });
            }
            Next::Query(plan, whole) => {
                let source = self.run.query(topology, plan, whole);
                self.run.replies.push(PendingReply { context, source });
            }
            Next::Publish(message) => {
                let source = self.run.publish(message);
                self.run.replies.push(PendingReply { context, source });
            }
            Next::Exclusive(task) => self.begin(context, task, is_write),
        }
        if self.state.quit {
            self.pipeline.observe(Event::End(CloseMode::Drain));
        }
    }

    /// The wait for the request's turn, if its user is over a limit.
    #[inline]
    fn delay(&mut self) -> Option<BoxFuture<'static, ()>> {
        let (limit, wait) = self.state.share.as_mut()?.delay()?;
        let cause = if limit == Limit::ScriptShare { Cause::ScriptShare } else { Cause::WriteRate };
        self.node.telemetry.refusals.record(&Refusal::new(cause, self.state.account.name()), "");
        Some(wait)
    }

    fn expect_reply(&mut self, shard: ShardId, command: &Command) {
        if !command.returns_data() {
            return;
        }
        let cluster = &self.node.cluster;
        self.pipeline.observe(Event::DataWrite(cluster.reply_bytes_at(shard, command)));
        // A follower may not have applied the latest writes.
        if matches!(command, Command::Transaction(_))
            && (cluster.raft.leader_of(shard) != Some(cluster.id()) || self.pipeline.may_enlarge_replies())
        {
            self.pipeline.observe(Event::GuessedReply);
        }
    }

    /// Lets reads share a commit with the writes beside them, where [`merge`] allows it.
    fn share_commit(&mut self, request: &mut DispatchedRequest) {
        match &request.next {
            Next::Propose(shard, _) if self.pipeline.begins_with_reads() => {
                self.merge_earlier_reads(*shard, &request.topology)
            }
            Next::Query(..)
                if self.pipeline.has_writes() && self.reads_in_a_row < merge::READS_IN_A_ROW_MAX =>
            {
                merge::read(&self.node, &self.pipeline, request)
            }
            Next::Exclusive(task) if self.pipeline.has_writes() => self.merge_first_attempt(request, task),
            _ => {}
        }
    }

    /// Converts the collected reads into commands, because a write to their shard follows.
    fn merge_earlier_reads(&mut self, shard: ShardId, topology: &Topology) {
        let Some(reads) = self.run.reads_for(shard, topology) else { return };
        if reads.len() > pace::GUESSED_REPLIES_MAX {
            return;
        }
        let commands = reads.iter().map(|read| merge::as_command(&self.node, &self.pipeline, shard, read));
        let Some(commands) = commands.collect::<Option<Vec<_>>>() else { return };
        let scopes = commands.iter().map(|command| OrderScope::planned(shard, command, topology));
        let scope = scopes.reduce(OrderScope::and).expect("there are reads");
        self.run.convert_reads(&self.origin, shard, &commands, scope);
        self.pipeline.convert_reads(scope);
        for command in &commands {
            self.expect_reply(shard, command);
        }
    }

    /// Adds the first attempt of a read to the run. The read itself is held back until the run is answered.
    fn merge_first_attempt(&mut self, request: &DispatchedRequest, task: &Task) {
        let Some((shard, command)) = merge::first_attempt(&self.node, &self.pipeline, request) else {
            return;
        };
        let scope = OrderScope::planned(shard, &command, &request.topology);
        if !self.pipeline.follows_writes(scope) {
            return;
        }
        let is_admitted = self.pipeline.admit(Kind::Propose(scope), false);
        debug_assert!(is_admitted);
        self.pipeline.observe(Event::DataWrite(self.expected_bytes(task)));
        let source = self.run.propose(&self.origin, Arc::clone(&request.topology), shard, &command, scope);
        let context =
            ReplyContext { merged: Merged::FirstAttempt, ..ReplyContext::uncounted(self.state.protocol) };
        self.run.replies.push(PendingReply { context, source });
    }

    /// Starts a task that has exclusive use of the connection.
    fn begin(&mut self, context: ReplyContext, mut task: Task, is_write: bool) {
        // A transaction behind a WATCH that failed would run unguarded.
        let guards_writes = is_write || matches!(task, Task::Watch(_));
        if is_write {
            self.client.written.add_all();
        }
        self.has_node_command = matches!(task, Task::Node(_));
        let added = refused_adds::adds_of(&task);
        let mut unsubscribes = Vec::new();
        if let Task::Exec(prepared) = &mut task {
            unsubscribes = std::mem::take(&mut prepared.unsubscribes);
        }
        let mut first_attempt = self.first_attempt.take();
        if mutants::is_on(Mutant::ForgetFirstAttempt) {
            first_attempt = None;
        }
        let may_be_answered =
            first_attempt.as_deref().is_some_and(|result| !matches!(result, Ok(Outcome::Unfinished { .. })));
        let client = Arc::clone(&self.client);
        // The run has reserved for the reply to a first attempt.
        let bytes = if may_be_answered { 0 } else { self.expected_bytes(&task) };
        let started = Instant::now();
        let execution =
            perform(Arc::clone(&self.node), Arc::clone(&self.client), task, first_attempt, started);
        let origin = guards_writes.then(|| self.origin.clone());
        self.in_flight.push_back(Box::pin(async move {
            if let Some(reserved) = client.budget.reserve(bytes).await {
                *client.reserved.lock() = Some(reserved);
            }
            let answer = execution.await;
            if let (Some(origin), TaskResult::Answer(answer)) = (origin, &answer)
                && answer.is_unavailable()
            {
                origin.fail();
            }
            Finished::Exclusive(Box::new(FinishedTask { context, started, answer, unsubscribes }), added)
        }));
        // The reply then leaves together with those of the run.
        if may_be_answered && let Some(Some(answered)) = self.in_flight.next().now_or_never() {
            self.finish(answered);
        }
    }

    /// Writes the replies of a run that needs no shard.
    fn answer(&mut self) {
        self.pipeline.observe(Event::Started);
        let run = std::mem::take(&mut self.run).start(&self.node);
        let finished = run.now_or_never().expect("a run without work for shards is answered at once");
        self.finish(Finished::Run(finished, None));
    }

    /// Sends the run to its shards if all of them have capacity.
    fn start(&mut self) {
        if self.waits_for_room() || self.waits_for_budget() {
            self.pipeline.observe(Event::Backpressure);
            return;
        }
        self.pipeline.observe(Event::Started);
        // A leader under a lease answers reads immediately.
        let may_be_answered = self.in_flight.is_empty() && matches!(self.run.work, Work::Query(_));
        let finished = std::mem::take(&mut self.run).start(&self.node);
        let reserved = self.reserved.take();
        self.in_flight.push_back(Box::pin(async move { Finished::Run(finished.await, reserved) }));
        if may_be_answered && let Some(Some(answered)) = self.in_flight.next().now_or_never() {
            self.finish(answered);
        }
    }

    /// Closes the gate if a shard of the run has no capacity. It reopens when all of them have capacity.
    fn waits_for_room(&mut self) -> bool {
        let Work::Propose(writes) = &self.run.work else { return false };
        let clients = &self.node.shards.clients;
        if writes.shards().all(|shard| clients.has_room(shard)) {
            return false;
        }
        let shards: Vec<_> = writes.shards().collect();
        let clients = Arc::clone(clients);
        self.gate = Some(Box::pin(async move {
            for shard in shards {
                clients.room(shard).await;
            }
            None
        }));
        true
    }

    fn finish(&mut self, mut answered: Finished) {
        self.answers += 1;
        self.has_node_command = false;
        if self.has_sent_script {
            report::take(&self.node, &self.client, answered.outcomes_mut());
        }
        let telemetry = &self.node.telemetry;
        let before = self.output.len();
        match answered {
            Finished::Run(run, _) if run.is_refused() => return self.replan(run),
            Finished::Run(mut run, reserved) => {
                run.write(telemetry, &self.client, &mut self.output);
                self.refused_adds.append(&mut run.refused_adds);
                self.first_attempt = run.first_attempt.take();
                self.count_replies(reserved);
                match run.missing_bytes() {
                    Some(bytes) => self.resume_later(run, bytes),
                    None => {
                        self.pipeline.observe(Event::Answered { requests: run.written, bytes: run.bytes })
                    }
                }
            }
            Finished::Exclusive(mut done, added) => {
                if matches!(&done.answer, TaskResult::Answer(answer) if answer.is_refused_for_load()) {
                    self.refused_adds.extend(added);
                }
                if matches!(done.answer, TaskResult::Abandoned) {
                    self.pipeline.observe(Event::End(CloseMode::Drain));
                }
                done.unsubscribe(&self.node, &mut self.state, &self.client, &mut self.output);
                done.write(telemetry, &mut self.state, &self.client, &mut self.output);
                let reserved = self.client.reserved.lock().take();
                self.count_replies(reserved);
                self.is_state_dirty = true;
                self.last_task_bytes = self.output.len() - before;
                self.pipeline.observe(Event::Answered { requests: 1, bytes: self.last_task_bytes });
            }
        }
        self.write_messages(self.pipeline.output_max);
        if self.client.is_gone() {
            // An answer is progress, even if the client has asked for no reply.
            self.touch();
            if self.cancellation.has_withdrawn() {
                self.pipeline.observe(Event::End(CloseMode::Drain));
            }
        }
        if self.origin.has_failed() {
            self.pipeline.observe(Event::WriteFailed { unread: self.unread_bytes() });
            if !self.pipeline.has_writes() {
                self.origin = Origin::default();
            }
        }
    }

    /// Plans a refused run again. Later runs stay behind it, so runs are planned again one at a time, in order.
    fn replan(&mut self, mut run: FinishedRun) {
        let node = Arc::clone(&self.node);
        let client = Arc::clone(&self.client);
        let origin = self.origin.clone();
        self.in_flight.push_front(Box::pin(async move {
            Replanner { node, client, origin }.complete(&mut run).await;
            Finished::Run(run, None)
        }));
    }

    /// Lets a run fetch its next read batch once the client has read the replies so far and the reply budget has
    /// capacity.
    fn resume_later(&mut self, mut run: FinishedRun, bytes: usize) {
        let (until_drained, drained) = oneshot::channel();
        self.until_drained = (self.unsent_bytes() > 0).then_some(until_drained);
        self.pipeline.observe(Event::Postponed);
        let shards = Arc::clone(&self.node.shards);
        let budget = Arc::clone(&self.node.clients.reply_budget);
        self.in_flight.push_front(Box::pin(async move {
            let _ = drained.await;
            let reserved = budget.reserve(bytes.max(LIGHT_ANSWERS_BYTES_MAX)).await;
            run.refill(&shards).await;
            Finished::Run(run, reserved)
        }));
    }
}

/// Moves bytes between a connection's buffers and its socket, and publishes the buffer usage for CLIENT LIST.
impl Connection {
    /// The size of the replies that have not reached the socket.
    fn unsent_bytes(&self) -> usize {
        self.output.len() + self.spools.as_ref().map_or(0, |spools| spools.reply_bytes())
    }

    /// The size of the input that has not been decoded. Behind a spool there may be any amount more in the socket.
    fn unread_bytes(&self) -> usize {
        if self.has_spooled_requests() {
            self.input.len() + CONNECTION_INPUT_BYTES_MAX
        } else {
            self.input.len()
        }
    }

    fn has_spooled_requests(&self) -> bool {
        self.spools.as_ref().is_some_and(|spools| spools.request_bytes() > 0)
    }

    /// Whether every reply has reached the socket.
    fn is_written(&self) -> bool {
        self.output.is_empty()
            && self.spools.as_ref().is_none_or(|spools| spools.reply_bytes() == 0)
            && !self.stream.holds_output()
    }

    /// Whether there are replies that the socket could be given now.
    fn waits_for_socket(&self) -> bool {
        match &self.spools {
            Some(spools) if spools.awaits_replies() => self.stream.holds_output(),
            _ => !self.is_written(),
        }
    }

    /// Returns the socket events to wait for.
    fn interest(&self) -> Option<Interest> {
        let wants_input = self.pipeline.wants_input(self.input.len(), self.unsent_bytes())
            && !self.has_spooled_requests()
            || self.spools.as_ref().is_some_and(|spools| spools.takes_requests());
        match (wants_input, self.waits_for_socket()) {
            (true, true) => Some(Interest::READABLE | Interest::WRITABLE),
            (true, false) => Some(Interest::READABLE),
            (false, true) => Some(Interest::WRITABLE),
            (false, false) => None,
        }
    }

    /// Performs the I/O that the socket is ready for.
    fn transfer(&mut self, ready: io::Result<Ready>) {
        let Ok(ready) = ready else { return self.pipeline.observe(self.socket_failed()) };
        if ready.is_writable() {
            self.pipeline.observe(Event::SocketWritable);
        }
        if ready.is_readable() && self.spools.as_ref().is_some_and(|spools| spools.takes_requests()) {
            if self.read_into_spool().is_err() {
                self.pipeline.observe(self.socket_failed());
            }
        } else if ready.is_readable() {
            let event = self.read().unwrap_or_else(|_| self.socket_failed());
            self.pipeline.observe(event);
        }
    }

    /// Reads the available bytes.
    fn read(&mut self) -> io::Result<Event> {
        let mut wanted = (2 * self.last_read_bytes).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        loop {
            self.input.reserve(wanted);
            let room = self.input.capacity() - self.input.len();
            match self.stream.try_read_buf(&mut self.input) {
                Ok(0) => return Ok(self.input_closed()),
                Ok(read) => {
                    self.count_input(read);
                    self.state.delivered_job = None;
                    self.last_read_bytes = read;
                    wanted = READ_BYTES_MAX;
                    // If there is more after all, the socket is still readable.
                    if read < room || self.input.len() >= CONNECTION_INPUT_BYTES_MAX {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        self.touch();
        Ok(Event::Input)
    }

    fn count_input(&self, bytes: usize) {
        let stats = &self.node.telemetry.stats;
        stats.input_bytes.add(bytes as u64);
        stats.reads.increase();
        self.client.io_stats.add_input(bytes as u64);
    }

    /// Handles the end of input. Earlier requests are still answered, but nothing blocks on the client's behalf.
    fn input_closed(&self) -> Event {
        self.client.set_gone();
        // A read that has made no attempt yet finds out by itself whether it would have had to wait.
        let waits = self.client.is_blocked() && !self.client.deferral.is_pending();
        if waits { Event::End(CloseMode::Now) } else { Event::InputClosed }
    }

    /// Marks the client as gone. One that dies with unread replies resets its connection instead of closing it.
    fn socket_failed(&self) -> Event {
        self.client.set_gone();
        Event::End(CloseMode::Now)
    }

    /// Writes as much as the socket accepts.
    fn write(&mut self) {
        let written = self.push();
        self.shrink();
        match written {
            Err(_) => self.pipeline.observe(self.socket_failed()),
            Ok(()) if self.work >= YIELD_BUDGET => {}
            Ok(()) if self.waits_for_socket() => {
                let now = Instant::now();
                self.stall.note_refused(now, self.stream.socket().undelivered_bytes());
                self.output_waits_since.get_or_insert(now);
                self.pipeline.observe(Event::SocketFull);
            }
            // Writing goes on when the spool has delivered.
            Ok(()) if !self.is_written() => {
                self.stall.note_accepted();
                self.pipeline.observe(Event::SocketFull);
            }
            Ok(()) => self.stall.note_accepted(),
        }
        self.client.io_stats.set_stalled_for(self.stall.duration());
        self.count_output();
    }

    fn push(&mut self) -> io::Result<()> {
        while self.work < YIELD_BUDGET {
            let spooled = self
                .spools
                .as_mut()
                .filter(|spools| spools.reply_bytes() > 0)
                .map(|spools| &mut spools.next_replies);
            let front = match &spooled {
                Some(spooled) => spooled,
                None => self.output.front(),
            };
            if front.is_empty() {
                break;
            }
            match self.stream.try_write(front) {
                Ok(written) => {
                    let stats = &self.node.telemetry.stats;
                    stats.output_bytes.add(written as u64);
                    stats.writes.increase();
                    self.client.io_stats.add_output(written as u64);
                    match spooled {
                        Some(spooled) => spooled.advance(written),
                        None => self.output.advance(written),
                    }
                    self.stall.note_accepted();
                    self.work += written / BYTES_PER_WORK_UNIT;
                    self.touch();
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        self.stream.try_flush()
    }

    /// Frees an empty input buffer. In-flight requests keep the parts that they need alive.
    fn shrink(&mut self) {
        if self.input.is_empty() && self.input.capacity() > 0 {
            self.input = BytesMut::new();
        }
    }

    /// Records socket activity, which resets the idle time.
    fn touch(&mut self) {
        self.last_active = Instant::now();
        self.client.touch(self.last_active);
    }

    /// Publishes the buffer usage for CLIENT LIST, and what the client waits for.
    fn publish_io_stats(&self) {
        let interest = self.interest();
        let waits_to = |what: fn(Interest) -> bool| interest.is_some_and(what);
        let io_stats = &self.client.io_stats;
        io_stats.set_interest(waits_to(Interest::is_readable), waits_to(Interest::is_writable));
        let is_waiting = !self.in_flight.is_empty() || (self.gate.is_some() && !self.state.is_delayed());
        let is_nodes_turn = is_waiting && !self.has_node_command && self.is_written();
        io_stats.set_awaited_answer(is_nodes_turn.then_some(self.answers + 1));
        let bytes = self.output.len();
        let capacity = self.share.bytes() + self.output.shared_len();
        io_stats.set_buffers(BufferUsage::of(&self.input), BufferUsage { bytes, capacity });
    }

    /// Publishes the connection state for CLIENT LIST, if it may have changed.
    fn publish_state(&mut self) {
        if !std::mem::take(&mut self.is_state_dirty) {
            return;
        }
        self.state.publish_usage();
        let queue = self.state.transaction.as_ref();
        self.client.update_info(|info| {
            info.queued = queue.map_or(-1, |queue| queue.commands.len() as i64);
            info.queued_bytes = queue.map_or(0, |queue| queue.memory_bytes);
            info.watched = self.state.watches.len();
            info.monitors = self.state.monitor.is_some();
        });
    }
}

/// Writes what a connection gets besides replies: published messages, Sentinel's events and MONITOR's lines.
impl Connection {
    /// Holds messages back if they must follow the reply to this request. As in Redis, so must a monitor's own line.
    fn order_messages(&mut self, request: &DispatchedRequest) {
        let may_block =
            matches!(request.next, Next::Exclusive(Task::Read(..) | Task::ReadGroup(..) | Task::Pop(..)));
        if self.state.subscriber.is_some() && request.precedes_messages()
            || self.state.monitor.is_some() && !may_block
        {
            self.pipeline.observe(Event::PrecedesMessages);
        }
    }

    fn write_events(&mut self) {
        let Some(subscriber) = &mut self.state.subscriber else { return };
        let view = self.node.config.address_view_at(self.client.local().port());
        let Subscriber { subscriptions, events } = &mut **subscriber;
        for message in self.node.sentinel.take_messages(events, subscriptions, &self.client, view) {
            self.output.writer(self.state.protocol).frame(&message);
        }
    }

    /// Writes until the output has about this size.
    #[inline]
    fn write_messages(&mut self, output_max: usize) {
        let has_any = self.state.subscriber.is_some() || self.state.monitor.is_some();
        if has_any && self.pipeline.takes_messages() && self.unsent_bytes() < output_max {
            self.take_messages(output_max - self.unsent_bytes());
        }
    }

    fn take_messages(&mut self, bytes_max: usize) {
        if let Some(monitor) = &self.state.monitor {
            self.output.push_encoded(&monitor.take());
        }
        if let Some(Subscriber { subscriptions, .. }) = self.state.subscriber.as_deref_mut() {
            for message in
                subscriptions.take_messages(bytes_max).into_iter().chain(subscriptions.remove_moved())
            {
                self.output.writer(self.state.protocol).frame(&message);
                self.work += 1;
            }
        }
        self.state.subscriber.take_if(|subscriber| subscriber.subscriptions.is_empty());
        self.state.publish_usage();
        self.count_output();
    }
}

/// A connection's part in `maxmemory-clients`: it counts its output, and reserves for large replies.
impl Connection {
    /// Keeps the connection's share of the budget in step with its output. A long reply is freed only when all of it is sent or
    /// spooled.
    fn count_output(&mut self) {
        let bytes = self.output.len() - self.output.shared_len();
        if self.output.is_empty() {
            if !self.spools.as_ref().is_some_and(|spools| spools.is_writing_replies()) {
                self.share.resize(0);
            }
            self.output_waits_since = None;
            if self.unsent_bytes() == 0 {
                self.until_drained = None;
            }
        } else if bytes > self.share.bytes()
            && (bytes > COUNTED_BYTES_MIN || self.stall.next_probe().is_some())
        {
            self.share.resize(bytes);
        }
    }

    /// Counts the replies that were just written in place of their reservation.
    fn count_replies(&mut self, reserved: Option<Share>) {
        if let Some(reserved) = reserved {
            self.share
                .replace(reserved, self.share.bytes().max(self.output.len() - self.output.shared_len()));
        }
        self.count_output();
    }

    /// Closes the gate if the replies of the run are expected to be large, and have no reservation yet.
    fn waits_for_budget(&mut self) -> bool {
        let bytes = self.pipeline.expected_bytes();
        if bytes < RESERVED_BYTES_MIN || self.reserved.is_some() {
            return false;
        }
        let budget = Arc::clone(&self.client.budget);
        self.gate = Some(Box::pin(async move { budget.reserve(bytes).await }));
        true
    }

    /// Estimates how large the reply is, unless the task blocks first.
    fn expected_bytes(&self, task: &Task) -> usize {
        let cluster = &self.node.cluster;
        let estimate = match task {
            Task::Read(read, _) => cluster.query_reply_bytes(&Query::XRead(read.read.clone())),
            Task::ReadGroup(read, _) => cluster.command_reply_bytes(&Command::XReadGroup(read.read.clone())),
            Task::Pop(write, ..) => cluster.command_reply_bytes(&Command::MultiKey(write.clone())),
            Task::Write(command) | Task::RouteScript(command) | Task::SetStrings(command) => {
                cluster.command_reply_bytes(command)
            }
            Task::Exec(prepared) => {
                prepared.transaction.steps.iter().map(|step| cluster.step_reply_bytes(step)).sum()
            }
            _ => return 0,
        };
        estimate.max(self.last_task_bytes)
    }
}

fn kind(DispatchedRequest { next, topology, .. }: &DispatchedRequest) -> Kind {
    let order = topology.settings().pipeline_order();
    let slot_map = topology.slot_map_epoch();
    match next {
        Next::Reply(_) | Next::RefusedAdd(..) => Kind::Known,
        Next::Propose(shard, command) => Kind::Propose(OrderScope::planned(*shard, command, topology)),
        Next::Query(plan, _) => Kind::Query(
            OrderScope::of_read(plan.parts.iter().map(|(shard, _)| *shard), order).under(slot_map),
        ),
        Next::Publish(_) => Kind::Publish,
        Next::Exclusive(_) => Kind::Exclusive,
    }
}

async fn transferred(spools: &mut Option<Box<Spools>>) -> Transfer {
    match spools {
        Some(spools) => spools.transferred().await,
        None => std::future::pending().await,
    }
}

/// Resolves when there are MONITOR lines.
async fn monitored(monitor: Option<&MonitorHandle>) {
    match monitor {
        Some(watching) => watching.ready().await,
        None => std::future::pending().await,
    }
}

/// Resolves when there are published messages or events of Sentinel.
async fn has_messages(subscriber: &mut Option<Box<Subscriber>>) {
    let Some(Subscriber { subscriptions, events }) = subscriber.as_deref_mut() else {
        return std::future::pending().await;
    };
    tokio::select! {
        biased;
        () = events.changed() => {}
        () = subscriptions.ready() => {}
    }
}

/// Resolves when requests may start, with what was reserved for their replies.
type Gate = BoxFuture<'static, Option<Share>>;
