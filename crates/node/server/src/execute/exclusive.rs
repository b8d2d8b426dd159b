//! Tasks with exclusive use of their connection: they start when every earlier request is answered, and nothing runs
//! concurrently with them.

use std::sync::Arc;

use rivermark_commands::command::Restore;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::{Frame, Output, ReplyError};
use rivermark_router::plan_move;
use rivermark_shards::Cancellation;
use rivermark_stream::is_dump_of_value;
use rivermark_types::StreamKey;
use tokio::time::Instant;

use super::scripts;
use crate::clients::Client;
use crate::clients::access::Permit;
use crate::clients::connection_state::ConnectionState;
use crate::cluster::reply::Answer;
use crate::execute::blocking::{self, FirstAttempt, Reader};
use crate::execute::pubsub;
use crate::execute::task::{QueuedUnsubscribe, ReplyContext, Task};
use crate::execute::{encode, moves, node_command, scan, transaction};
use crate::node::Node;
use crate::process::pop_drain::DeliveredJob;
use crate::telemetry::Telemetry;

#[derive(Debug)]
pub enum TaskResult {
    Answer(Answer),
    /// A blocking pop has taken an element.
    Job(Answer, DeliveredJob),
    /// WATCH: the reply is `+OK`, and the connection state stores these versions.
    Watched(Vec<(StreamKey, u64)>),
    /// The client of a blocking read is gone, or the node is stopping. There is no reply, and nothing behind the read may run.
    Abandoned,
}

impl<T: Into<Answer>> From<T> for TaskResult {
    fn from(answer: T) -> Self {
        Self::Answer(answer.into())
    }
}

/// A finished task, and the context needed to write its reply.
#[derive(Debug)]
pub struct FinishedTask {
    pub context: ReplyContext,
    pub started: Instant,
    pub answer: TaskResult,
    pub unsubscribes: Vec<QueuedUnsubscribe>,
}

impl FinishedTask {
    /// Completes a transaction that was applied. The messages that have been waiting go before its reply.
    pub fn unsubscribe(
        &mut self,
        node: &Node,
        state: &mut ConnectionState,
        client: &Arc<Client>,
        out: &mut Output,
    ) {
        let TaskResult::Answer(Answer::Transaction(steps)) = &mut self.answer else { return };
        for QueuedUnsubscribe { reply, topic, names } in self.unsubscribes.drain(..) {
            let [messages, confirmations] = pubsub::unsubscribe(node, state, client, topic, names);
            out.writer(state.protocol).frame(&Frame::Several(messages));
            steps[reply].answer = Frame::Several(confirmations).into();
        }
    }

    /// Writes the reply, and updates the connection state.
    pub fn write(
        self,
        telemetry: &Telemetry,
        state: &mut ConnectionState,
        client: &Client,
        out: &mut Output,
    ) {
        let answer = match self.answer {
            TaskResult::Answer(answer) => answer,
            TaskResult::Job(answer, job) => {
                state.delivered_job = Some(job);
                answer
            }
            TaskResult::Abandoned => return,
            TaskResult::Watched(watches) => {
                add_watches(&mut state.watches, watches);
                Answer::Frame(Frame::OK)
            }
        };
        let mut discarded = Output::default();
        let ReplyContext { protocol, muted, spec, shape, slow_log_args, audit, .. } = self.context;
        let out = if muted { &mut discarded } else { out };
        let elapsed = self.started.elapsed().saturating_sub(client.take_waited());
        let code = encode::write_answer(out, protocol, client, shape, answer, telemetry, elapsed);
        if let Some(code) = &code {
            telemetry.stats.error(code);
        }
        if let Some(event) = audit {
            event.finish(code);
        }
        let Some(spec) = spec else { return };
        telemetry.stats.command(spec, 1, u64::from(code.is_some()), elapsed);
        telemetry.record_commands(elapsed, [spec]);
        if telemetry.is_slow(elapsed) {
            telemetry.record_slow(slow_log_args.into_iter().collect(), elapsed, client);
        }
    }
}

/// A key that is watched twice keeps the older version, because a change between the two must count.
fn add_watches(watches: &mut Vec<(StreamKey, u64)>, new: Vec<(StreamKey, u64)>) {
    for (key, version) in new {
        if !watches.iter().any(|(known, _)| *known == key) {
            watches.push((key.detached(), version));
        }
    }
}

/// Runs a task to completion, with the services that it needs. Most kinds are boxed, or each blocking read would allocate and copy
/// the state of the largest.
pub async fn perform(
    node: Arc<Node>,
    client: Arc<Client>,
    task: Task,
    first_attempt: Option<FirstAttempt>,
    started: Instant,
) -> TaskResult {
    let task = match task {
        // A transaction over several shards publishes after its commit, which must go on if its client leaves.
        Task::Exec(prepared) if transaction::has_messages(&prepared.replies) => {
            let execution = async move { transaction::execute(&node, &client, *prepared).await };
            let execution = tokio::spawn(Cancellation::current().unwrap_or_default().scope(execution));
            return execution.await.map_or(TaskResult::Abandoned, TaskResult::Answer);
        }
        task => task,
    };
    let client = &*client;
    let shards = &node.shards;
    let node = &*node;
    let reader =
        |permit| Reader { client, permit, access: &node.access, stopping: &node.lifetime.stopping, started };
    let answer = |result: Result<_, ReplyError>| result.map_or_else(Answer::from, Answer::Outcome);
    let unless_gone = |answer: Option<Answer>| answer.map_or(TaskResult::Abandoned, TaskResult::Answer);
    TaskResult::Answer(match task {
        Task::Read(read, permit) => {
            return unless_gone(blocking::read(shards, reader(permit), read, first_attempt).await);
        }
        Task::ReadGroup(read, permit) => {
            return unless_gone(
                Box::pin(blocking::read_group(shards, reader(permit), read, first_attempt)).await,
            );
        }
        Task::Pop(write, block, permit, running) => {
            let pops = &node.lifetime.pops;
            // A first attempt may have taken a job, which must be delivered.
            if pops.draining.is_cancelled() && first_attempt.is_none() {
                return TaskResult::Abandoned;
            }
            let reader = Reader { stopping: &pops.draining, ..reader(permit) };
            let answer = Box::pin(blocking::pop(shards, reader, write, block, first_attempt)).await;
            return match answer {
                Some(answer) if blocking::has_job(&answer) => TaskResult::Job(answer, pops.deliver(running)),
                answer => unless_gone(answer),
            };
        }
        Task::FindScript(pending) => answer(
            Box::pin(async { scripts::propose(&node.shards, scripts::resolve(node, *pending).await?).await })
                .await,
        ),
        Task::RouteScript(command) => answer(Box::pin(scripts::propose(&node.shards, command)).await),
        Task::SetStrings(command) => Box::pin(transaction::propose_alone(node, client, command)).await,
        Task::KeyspaceScan(command) => Box::pin(scan::execute(shards, command)).await,
        Task::Node(command) => Box::pin(node_command::execute(node, client, command)).await,
        Task::Watch(keys) => return Box::pin(watch(node, keys)).await,
        Task::Exec(prepared) => Box::pin(transaction::execute(node, client, *prepared)).await,
        Task::SplitTransaction(whole) => Box::pin(transaction::propose(node, client, whole)).await,
        Task::GroupRead(read) => answer(Box::pin(blocking::attempt_read_group(shards, read)).await),
        Task::Write(command) => answer(Box::pin(write(node, command)).await),
        Task::Confirm(reply) => Box::pin(pubsub::confirm(&node.pubsub, client, reply)).await.into(),
        Task::RestrictedCopy(task) => Box::pin(copy(node, client, *task)).await.unwrap_or_else(Answer::from),
        Task::Move(command) => Box::pin(moves::execute(node, command)).await,
    })
}

async fn copy(
    node: &Node,
    client: &Client,
    (command, permit): (Command, Permit),
) -> Result<Answer, ReplyError> {
    moves::permissions::check_copy(node, client, &command, &permit).await?;
    match plan_move(&command, &node.shards.topology()) {
        Some(_) => Ok(moves::execute(node, command).await),
        None => write(node, command).await.map(Answer::Outcome),
    }
}

/// A smaller value is decoded within a few milliseconds.
const PREPARED_BYTES_MIN: usize = 64 * 1024;

pub fn is_large_value(restore: &Restore) -> bool {
    restore.payload.len() >= PREPARED_BYTES_MIN && is_dump_of_value(&restore.payload)
}

/// Proposes a command. Before a RESTORE of a large value, its leader decodes the value on another thread.
pub async fn write(node: &Node, command: Command) -> Result<Outcome, ReplyError> {
    if let Command::Restore(restore) = &command
        && is_large_value(restore)
    {
        node.shards.query(Query::PrepareRestore(restore.key.clone(), restore.payload.clone())).await?;
    }
    node.shards.propose(command).await
}

async fn watch(node: &Node, keys: Vec<StreamKey>) -> TaskResult {
    match node.shards.query(Query::KeyVersions(keys.clone())).await {
        Ok(Outcome::KeyVersions(versions)) => TaskResult::Watched(keys.into_iter().zip(versions).collect()),
        Ok(other) => TaskResult::Answer(Answer::Outcome(other)),
        Err(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_types::DatabaseIndex;

    use super::*;

    #[test]
    fn watching_again_keeps_the_older_version() {
        let key = StreamKey::new(DatabaseIndex::default(), Bytes::from_static(b"k"));
        let mut watches = Vec::new();
        add_watches(&mut watches, vec![(key.clone(), 3)]);
        add_watches(&mut watches, vec![(key.clone(), 4)]);
        assert_eq!(watches, [(key, 3)]);
    }
}
