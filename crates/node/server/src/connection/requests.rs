//! Takes requests from the input to the shards, and their answers to the output.

use std::sync::Arc;

use futures_util::{FutureExt, StreamExt};
use rivermark_commands::Command;
use rivermark_protocol::{Authentication, Frame, ReplyError};
use rivermark_shards::Origin;
use rivermark_types::limits::LIGHT_ANSWERS_BYTES_MAX;
use rivermark_types::versions;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::refused_adds::unacknowledged_adds;
use super::{Completion, Connection};
use crate::cluster::reply::Answer;
use crate::cluster::shards::trims::likely_removes_nothing;
use crate::connection::order::Footprint;
use crate::connection::pipeline::{CloseMode, Event, Kind};
use crate::connection::replan::Replanner;
use crate::connection::run::{FinishedRun, PendingReply, Source, Work};
use crate::execute::dispatch::dispatch;
use crate::execute::exclusive::{FinishedTask, TaskResult, perform};
use crate::execute::task::{DispatchedRequest, Next, ReplyContext, Task};

impl Connection {
    /// Decodes and dispatches the next request.
    pub(super) fn decode(&mut self) {
        // A subscriber that sends a PING expects the earlier messages before its reply.
        self.write_messages(self.pipeline.output_max);
        let before = self.input.len();
        let decoded = self.decoder.decode(&mut self.input);
        self.pipeline.observe(Event::Decoded(before - self.input.len()));
        match decoded {
            Ok(Some(request)) => {
                let mut dispatched = dispatch(&self.node, &mut self.state, &self.client, request);
                self.plan_lone_trim(&mut dispatched);
                self.order_messages(&dispatched);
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

    /// A task has the connection to itself, so a trim within a pipeline stays a write, and shares its commit.
    fn plan_lone_trim(&self, DispatchedRequest { next, topology, .. }: &mut DispatchedRequest) {
        if let Next::Propose(shard, Command::XTrim(trim)) = next
            && self.pipeline.is_idle()
            && self.input.is_empty()
            && likely_removes_nothing(&self.node.cluster.raft, topology, *shard, trim)
        {
            *next = Next::Exclusive(Task::Trim(trim.clone()));
        }
    }

    /// Offers the request that was held back once more.
    pub(super) fn retry(&mut self) {
        let held = self.held.take().expect("the pipeline knows whether a request is held back");
        self.place(held);
    }

    /// Puts a request into the run, begins it if it is a task, or holds it back.
    fn place(&mut self, mut dispatched: DispatchedRequest) {
        let is_write = dispatched.is_write();
        let is_forbidden = self.refused_adds.forbids_request(&dispatched.next);
        if is_forbidden || is_write && (self.origin.has_failed() || self.pipeline.is_behind_failure()) {
            dispatched.next = Next::Reply(Frame::Error(ReplyError::Skipped));
        }
        let pause = self.node.clients.pauses.holds(is_write);
        // The client that asks for a pause must learn immediately that it has begun.
        let pause = pause.filter(|_| !dispatched.begins_pause());
        let kind = kind(&dispatched);
        if !self.pipeline.admit(kind, pause.is_some()) {
            if self.pipeline.fits_only_if_relaxed(kind) {
                self.node.telemetry.note_avoidable_wait();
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
                let Kind::Propose(footprint) = kind else { unreachable!("it is a write") };
                if command.returns_data() {
                    self.pipeline
                        .observe(Event::DataWrite(self.node.cluster.reply_bytes_at(shard, &command)));
                }
                self.client.written.add(shard);
                let source = self.run.propose(&self.origin, topology, shard, &command, footprint);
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

    /// Starts a task that has exclusive use of the connection.
    fn begin(&mut self, context: ReplyContext, mut task: Task, is_write: bool) {
        // A transaction behind a WATCH that failed would run unguarded.
        let guards_writes = is_write || matches!(task, Task::Watch(_));
        if is_write {
            self.client.written.add_all();
        }
        let added = unacknowledged_adds(&task);
        let unsubscribes = match &mut task {
            Task::Exec(prepared) => std::mem::take(&mut prepared.unsubscribes),
            _ => Vec::new(),
        };
        let (client, bytes) = (Arc::clone(&self.client), self.expected_bytes(&task));
        let execution = perform(Arc::clone(&self.node), Arc::clone(&self.client), task);
        let (started, origin) = (Instant::now(), guards_writes.then(|| self.origin.clone()));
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
            Completion::Exclusive(Box::new(FinishedTask { context, started, answer, unsubscribes }), added)
        }));
    }

    /// Writes the replies of a run that needs no shard.
    pub(super) fn answer(&mut self) {
        self.pipeline.observe(Event::Started);
        let run = std::mem::take(&mut self.run).start(&self.node);
        let finished = run.now_or_never().expect("a run without work for shards is answered at once");
        self.finish(Completion::Run(finished, None));
    }

    /// Sends the run to its shards if all of them have capacity.
    pub(super) fn start(&mut self) {
        if self.waits_for_room() || self.waits_for_budget() {
            self.pipeline.observe(Event::Backpressure);
            return;
        }
        self.pipeline.observe(Event::Started);
        // A leader under a lease answers reads immediately.
        let may_be_answered = self.in_flight.is_empty() && matches!(self.run.work, Work::Query(_));
        let finished = std::mem::take(&mut self.run).start(&self.node);
        let reserved = self.reserved.take();
        self.in_flight.push_back(Box::pin(async move { Completion::Run(finished.await, reserved) }));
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

    pub(super) fn finish(&mut self, answered: Completion) {
        let (telemetry, before) = (&self.node.telemetry, self.output.len());
        match answered {
            Completion::Run(run, _) if run.is_refused() => return self.replan(run),
            Completion::Run(mut run, reserved) => {
                self.refused_adds.append(&mut run.refused_adds);
                run.write(telemetry, &self.client, &mut self.output);
                self.count_replies(reserved);
                match run.missing_bytes() {
                    Some(bytes) => self.resume_later(run, bytes),
                    None => {
                        self.pipeline.observe(Event::Completion { requests: run.written, bytes: run.bytes })
                    }
                }
            }
            Completion::Exclusive(mut done, added) => {
                if matches!(&done.answer, TaskResult::Answer(Answer::Outcome(outcome)) if outcome.is_refused_for_load())
                {
                    added.into_iter().for_each(|key| self.refused_adds.insert(key));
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
                self.pipeline.observe(Event::Completion { requests: 1, bytes: self.last_task_bytes });
            }
        }
        self.write_messages(self.pipeline.output_max);
        if self.origin.has_failed() {
            self.pipeline.observe(Event::WriteFailed { unread: self.input.len() });
            if !self.pipeline.has_writes() {
                self.origin = Origin::default();
            }
        }
    }

    /// Later runs stay behind it, so runs are planned again one at a time, in order.
    fn replan(&mut self, mut run: FinishedRun) {
        let (node, client, origin) = (Arc::clone(&self.node), Arc::clone(&self.client), self.origin.clone());
        self.in_flight.push_front(Box::pin(async move {
            Replanner { node, client, origin }.complete(&mut run).await;
            Completion::Run(run, None)
        }));
    }

    /// Lets a run fetch its next read batch once the client has read the replies so far and the reply budget has
    /// capacity.
    fn resume_later(&mut self, mut run: FinishedRun, bytes: usize) {
        let (until_drained, drained) = oneshot::channel();
        self.until_drained = (!self.output.is_empty()).then_some(until_drained);
        self.pipeline.observe(Event::Postponed);
        let (shards, budget) = (Arc::clone(&self.node.shards), Arc::clone(&self.node.clients.reply_budget));
        self.in_flight.push_front(Box::pin(async move {
            let _ = drained.await;
            let reserved = budget.reserve(bytes.max(LIGHT_ANSWERS_BYTES_MAX)).await;
            run.refill(&shards).await;
            Completion::Run(run, reserved)
        }));
    }
}

fn kind(DispatchedRequest { next, topology, .. }: &DispatchedRequest) -> Kind {
    let (order, slot_map) = (topology.settings().pipeline_order(), topology.slot_map_epoch());
    match next {
        Next::Reply(_) | Next::RefusedAdd(..) => Kind::Known,
        Next::Propose(shard, command) => {
            let footprint = Footprint::of_write(*shard, command, order).under(slot_map);
            Kind::Propose(footprint.as_transaction_if(topology.version() >= versions::WHOLE_REFUSALS))
        }
        Next::Query(plan, _) => {
            Kind::Query(Footprint::of_read(plan.parts.iter().map(|(shard, _)| *shard), order).under(slot_map))
        }
        Next::Publish(_) => Kind::Publish,
        Next::Exclusive(_) => Kind::Exclusive,
    }
}
