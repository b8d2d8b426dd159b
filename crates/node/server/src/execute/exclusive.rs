//! Tasks with exclusive use of their connection: they start when every earlier request is answered, and nothing runs
//! concurrently with them.

use rivermark_commands::command::Settings;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::{NoBlobs, Rejection};
use rivermark_stream::Machine;
use rivermark_types::UnixMillis;
use std::sync::Arc;

use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::{Frame, Output, ReplyError};
use rivermark_raft::Need;
use rivermark_router::plan_move;
use rivermark_types::{StreamKey, versions};
use tokio::time::Instant;

use crate::clients::Client;
use crate::clients::access::Permit;
use crate::clients::connection_state::ConnectionState;
use crate::cluster::reply::Answer;
use crate::execute::blocking::{self, Reader};
use crate::execute::pubsub;
use crate::execute::task::{QueuedUnsubscribe, ReplyContext, Task};
use crate::execute::{encode, moves, node_command, queue, scan, transaction};
use crate::node::{Node, upgrade};
use crate::telemetry::Telemetry;

#[derive(Debug)]
pub enum TaskResult {
    Answer(Answer),
    /// WATCH: the reply is `+OK`, and the connection state stores these versions.
    Watched(Vec<(StreamKey, u64)>),
    /// The client of a blocking read is gone. There is no reply, and nothing behind the read may run.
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
            TaskResult::Abandoned => return,
            TaskResult::Watched(watches) => {
                add_watches(&mut state.watches, watches);
                Answer::Frame(Frame::OK)
            }
        };
        let mut discarded = Output::default();
        let ReplyContext { protocol, muted, spec, shape, slow_log_args, audit } = self.context;
        let out = if muted { &mut discarded } else { out };
        let elapsed = self.started.elapsed().saturating_sub(client.take_waited());
        // The commands of a transaction are applied together, so each is counted with its share of the time.
        let steps = match &answer {
            Answer::Transaction(steps) => u32::try_from(steps.len()).unwrap_or(u32::MAX).max(1),
            _ => 1,
        };
        let mut each = |step: &'static CommandSpec, code: Option<&'static str>| {
            telemetry.stats.command(step, 1, u64::from(code.is_some()), elapsed / steps);
            code.inspect(|code| telemetry.stats.error(code));
        };
        let code = encode::write_answer(out, protocol, client.redis_version, shape, answer, &mut each);
        code.inspect(|code| telemetry.stats.error(code));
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
pub async fn perform(node: Arc<Node>, client: Arc<Client>, task: Task) -> TaskResult {
    let (node, client, shards) = (&*node, &*client, &node.shards);
    let reader = |permit| Reader { client, permit, access: &node.access, stopping: &node.lifetime.stopping };
    let answer = |result: Result<_, ReplyError>| result.map_or_else(Answer::from, Answer::Outcome);
    let unless_gone = |answer: Option<Answer>| answer.map_or(TaskResult::Abandoned, TaskResult::Answer);
    TaskResult::Answer(match task {
        Task::Read(read, permit) => return unless_gone(blocking::read(shards, reader(permit), read).await),
        Task::ReadGroup(read, permit) => {
            return unless_gone(Box::pin(blocking::read_group(shards, reader(permit), read)).await);
        }
        Task::KeyspaceScan(command) => Box::pin(scan::execute(shards, command)).await,
        Task::Node(command) => Box::pin(node_command::execute(node, client, command)).await,
        Task::Watch(keys) => return Box::pin(watch(node, keys)).await,
        Task::Exec(prepared) => Box::pin(transaction::execute(node, client, *prepared)).await,
        Task::Write(command) => answer(Box::pin(write(node, command)).await),
        Task::Trim(trim) => answer(Box::pin(shards.trim(trim)).await),
        Task::ReadBeforeUpgrade(query) => answer(Box::pin(read_before_upgrade(node, query)).await),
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

/// Proposes a command once the cluster has the version that it needs.
pub async fn write(node: &Node, command: Command) -> Result<Outcome, ReplyError> {
    if let Some(refusal) = queue::refusal_before_upgrade(node, &command).await? {
        return Ok(Outcome::Rejected(refusal));
    } else if let Some(need) = upgrade::need_of(&command) {
        upgrade::prepare(node, need, command.keys().cloned().collect()).await?;
    } else if let Command::Copy(copy) = &command {
        let need = Need::Preferred(versions::COPY_IDEMPOTENT_IDS);
        let _ = upgrade::prepare(node, need, vec![copy.from.clone()]).await;
    }
    node.shards.propose(command).await
}

/// Earlier releases do not know the query, and a read must not end the option to downgrade. This node may not have heard of the
/// upgrade yet, but a shard that has a value tells so.
async fn read_before_upgrade(node: &Node, query: Query) -> Result<Outcome, ReplyError> {
    for key in query.keys().cloned().collect::<Vec<_>>() {
        match node.shards.query(Query::KeyType(key.clone())).await? {
            Outcome::KeyType(KeyType::Value(_)) => return node.shards.query(query).await,
            Outcome::KeyType(KeyType::Stream) if matches!(query, Query::Value(_)) => {
                return Ok(Outcome::Rejected(Rejection::WrongType(key)));
            }
            Outcome::KeyType(_) => {}
            refusal => return Ok(refusal),
        }
    }
    let empty = Machine::new(Settings::default());
    Ok(empty.try_query(UnixMillis::default(), &query, &NoBlobs).expect("an empty shard has no blobs"))
}

async fn watch(node: &Node, keys: Vec<StreamKey>) -> TaskResult {
    let _ = upgrade::prepare(node, Need::Preferred(versions::WATCH_IGNORES_METADATA), keys.clone()).await;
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
