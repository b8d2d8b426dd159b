//! MULTI and EXEC.
//!
//! The commands that touch keys become one [`Transaction`]. Within one shard that is one command and one log entry, which is
//! applied as a whole, or not at all if a watched key has changed. For several shards see [`super::outbox`]. Commands that need no
//! shard (PING, SELECT, CLIENT …) run in order when EXEC is dispatched, and their replies take their places among the others.
//! Messages are steps of a transaction on one shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::command::{Step, Transaction};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::commands::parsed::{Block, ConnectionCommand, NodeCommand, ScriptCommand};
use rivermark_protocol::commands::{CommandFlags, CommandSpec};
use rivermark_protocol::{Frame, Parsed, ReplyError, Request};
use rivermark_request::{Caller, Prepared};
use rivermark_router::{colocated_keys, plan_transaction};
use rivermark_types::ShardId;

use super::scripts;
use crate::clients::Client;
use crate::clients::access::{Context, Permit, audit, denied_by_exec};
use crate::clients::connection_state::ConnectionState;
use crate::cluster::reply::{Answer, AnsweredStep, Shape, transaction_error, unroutable};
use crate::execute::queue::close_wait::Marker;
use crate::execute::task::{
    Next, PreparedTransaction, QueuedReply, QueuedUnsubscribe, Source, add_connection,
};
use crate::execute::{connection, moves, node_command, outbox};
use crate::node::Node;

pub fn queues(state: &ConnectionState, spec: &CommandSpec) -> bool {
    let runs_anyway = ["multi", "exec", "discard", "watch", "quit", "reset"];
    state.transaction.is_some() && !runs_anyway.contains(&spec.name)
}

/// Adds a command to the transaction.
///
/// # Errors
/// The command is not allowed in a transaction, or the queue is full. The transaction can then not be executed.
pub fn queue(
    state: &mut ConnectionState,
    spec: &'static CommandSpec,
    request: Request,
) -> Result<(Shape, Next), ReplyError> {
    let queue = state.transaction.as_mut().expect("commands are queued between MULTI and EXEC");
    // Only a transaction can make the default policies and limits that a standby's follower sets depend on the follower's id.
    let is_imported_default = || {
        (spec.name.starts_with("xdefault|") || spec.name == "xlimit|set")
            && queue.commands.first().is_some_and(|(first, _)| first.name == "ximport|write")
    };
    if spec.flags.contains(CommandFlags::NO_MULTI) && !is_imported_default() {
        queue.poisoned = true;
        return Err(ReplyError::NotAllowedInMulti);
    }

    queue.add(spec, request)?;
    Ok((Shape::Plain, Next::Reply(Frame::Simple("QUEUED".into()))))
}

/// Updates the transaction after a command was rejected: it can no longer be executed, and a rejected EXEC discards it.
pub fn refused(
    state: &mut ConnectionState,
    client: &Client,
    spec: Option<&CommandSpec>,
    error: ReplyError,
) -> ReplyError {
    let is_exec = match &error {
        ReplyError::CommandForbidden(..) => spec.is_some_and(|spec| spec.name == "exec"),
        ReplyError::WrongArity(name) => name[..] == *b"exec",
        _ => false,
    };
    if is_exec {
        state.transaction = None;
        state.watches.clear();
        client.update_info(|info| info.queued = -1);
        let reason = error.to_string();
        return ReplyError::ExecForbidden(reason.strip_prefix("ERR ").unwrap_or(&reason).to_owned().into());
    }
    if let Some(queue) = &mut state.transaction {
        queue.poisoned = true;
    }
    error
}

/// Ends the queueing: parses every command, and runs those that need no shard.
///
/// # Errors
/// There was no MULTI, or a command could not be queued.
pub fn prepare(
    node: &Node,
    state: &mut ConnectionState,
    client: &Client,
) -> Result<PreparedTransaction, ReplyError> {
    let queue = state.transaction.take().ok_or(ReplyError::ExecWithoutMulti)?;
    let watches = std::mem::take(&mut state.watches);
    if queue.poisoned {
        return Err(ReplyError::ExecAborted);
    }
    let mut steps = Vec::new();
    let mut copies = BTreeMap::new();
    let cluster_version = node.shards.version();
    let mut replies = Vec::with_capacity(queue.commands.len());
    let mut audits = Vec::new();
    let mut unsubscribes = Vec::new();
    for (spec, request) in queue.commands {
        if spec.is_audited(&request) {
            audits.push((
                replies.len(),
                audit::of_command(&state.account, client.peer(), state.database, spec, &request),
            ));
        }
        // If one of the commands is a login, the new user's permissions apply to the commands after it.
        let caller = Caller {
            permissions: Some(state.account.permissions()),
            database: state.database,
            cluster_version,
        };
        let prepared = match caller.authorise(spec, &request) {
            Ok(authorised) => authorised.prepare(|| node.shards.next_seed()),
            Err(denial) => {
                node.access.record_denial(client, &state.account, spec, &request, denial, Context::Multi);
                Err(denied_by_exec(denial))
            }
        };
        let parsed = prepared.map(|Prepared { mut parsed, is_restricted_copy }| {
            add_connection(&mut parsed, Marker { node, state, client });
            if is_restricted_copy {
                copies.insert(steps.len(), Permit::new(&state.account, spec, &request, state.database));
            }
            super::client::apply_scope(parsed, node.config.client_list_scope)
        });
        let (shape, source) = match parsed {
            // The command is not mistaken, so the others must not run without it.
            Err(error @ ReplyError::UpgradeIncomplete(_)) => return Err(error),
            Err(error) => (Shape::Plain, Source::Known(error.into())),
            Ok(Parsed::Connection(ConnectionCommand::Unsubscribe(topic, names))) => {
                unsubscribes.push(QueuedUnsubscribe { reply: replies.len(), topic, names });
                (Shape::Plain, Source::Known(Frame::Null.into()))
            }
            Ok(Parsed::Connection(command)) => {
                let frame =
                    connection::execute_immediately(&node.access, &node.clients, state, client, command);
                (Shape::Plain, Source::Known(frame.unwrap_or_else(Frame::Error).into()))
            }
            Ok(Parsed::Script(request)) => {
                (Shape::Plain, Source::Script(scripts::pending(node, state, client, *request)))
            }
            Ok(parsed) => add(&mut steps, parsed)?,
        };
        replies.push((spec, state.protocol, shape, source));
    }
    Ok(PreparedTransaction {
        transaction: Transaction { watches, steps },
        replies,
        copies,
        audits,
        unsubscribes,
    })
}

/// Adds the step that a shard must take for a command, if there is one, and returns where the reply will come
/// from. Nothing blocks in a transaction.
fn add(steps: &mut Vec<Step>, parsed: Parsed) -> Result<(Shape, Source), ReplyError> {
    let mut shape = Shape::Plain;
    steps.push(match parsed {
        Parsed::Reply(frame) => return Ok((shape, Source::Known(frame.into()))),
        Parsed::Node(mut command) => {
            if let NodeCommand::Wait(wait) | NodeCommand::WaitDurable(wait) = &mut command {
                wait.block = Block::Ms(0);
            }
            return Ok((shape, Source::Node(command)));
        }
        Parsed::Encoding(key) => {
            shape = Shape::Encoding;
            Step::Query(Query::KeyType(key))
        }
        other => other.into_step().map_err(|_| ReplyError::NotAllowedInMulti)?,
    });
    Ok((shape, Source::NextStep))
}

/// Returns the outcomes of the steps, or the reply to an EXEC that has none.
async fn plan_and_apply(
    node: &Node,
    client: &Client,
    transaction: &Transaction,
) -> Result<Vec<Outcome>, Answer> {
    if transaction.has_script() {
        node.telemetry.refusals.check_keys(
            client.account().name(),
            "exec",
            transaction.keys(),
            &node.cluster.topology(),
        );
        return match Box::pin(scripts::propose(&node.shards, Command::Transaction(transaction.clone())))
            .await?
        {
            Outcome::Transaction(outcomes) => {
                note_colocation(node, transaction);
                Ok(outcomes)
            }
            refusal => Err(Answer::Outcome(refusal)),
        };
    }
    let attempt = move |topology: Arc<Topology>| async move {
        let plan = plan_transaction(transaction.clone(), &topology).map_err(|error| {
            node.telemetry.refusals.check_keys(
                client.account().name(),
                "exec",
                transaction.keys(),
                &topology,
            );
            unroutable(error)
        })?;
        note_colocation(node, transaction);
        Ok::<_, Answer>((plan.join, apply(node, &topology, plan.parts).await?))
    };
    let (join, parts) =
        node.shards.with_replanning(attempt, |result| result.as_ref().err()?.outcome()).await?;
    Ok(join.join(parts).collect())
}

/// Applies a transaction that had joined a run, and whose keys a migration has separated since.
pub async fn propose(node: &Node, client: &Client, transaction: Transaction) -> Answer {
    match plan_and_apply(node, client, &transaction).await {
        Ok(outcomes) => Answer::Outcome(Outcome::Transaction(outcomes)),
        Err(answer) => answer,
    }
}

/// Applies a command on all its shards or on none.
pub async fn propose_alone(node: &Node, client: &Client, command: Command) -> Answer {
    match plan_and_apply(
        node,
        client,
        &Transaction { watches: Vec::new(), steps: vec![Step::Command(command)] },
    )
    .await
    {
        Ok(mut outcomes) => Answer::Outcome(outcomes.remove(0)),
        Err(answer) => answer,
    }
}

pub fn note_colocation(node: &Node, transaction: &Transaction) {
    if let Some((one, other)) = colocated_keys(transaction) {
        node.telemetry.colocation.record(one, other);
    }
}

/// Makes steps of the scripts. As in Redis, one that is unknown or invalid fails alone. Any other failure is the reply to EXEC.
async fn add_scripts(
    node: &Node,
    transaction: &mut Transaction,
    replies: &mut [QueuedReply],
) -> Result<(), Answer> {
    let Some(last) = replies.iter().rposition(|(.., source)| matches!(source, Source::Script(_))) else {
        return Ok(());
    };
    let mut others = std::mem::take(&mut transaction.steps).into_iter();
    for (.., source) in &mut replies[..=last] {
        match std::mem::replace(source, Source::NextStep) {
            Source::NextStep => transaction.steps.extend(others.next()),
            // A later EVALSHA may need the script.
            Source::Node(NodeCommand::Script(load @ ScriptCommand::Load(_))) => {
                *source = Source::Known(
                    scripts::manage::execute(node, load).await.unwrap_or_else(Frame::Error).into(),
                );
            }
            Source::Script(pending) => match scripts::resolve(node, *pending).await {
                Ok(command) => transaction.steps.push(Step::Command(command)),
                Err(
                    error @ (ReplyError::NoScript
                    | ReplyError::NoFunction
                    | ReplyError::ScriptInvalid(_)
                    | ReplyError::ScriptNotReadOnly),
                ) => *source = Source::Known(error.into()),
                Err(error) => return Err(error.into()),
            },
            other => *source = other,
        }
    }
    transaction.steps.extend(others);
    Ok(())
}

/// Makes steps of the messages, if the transaction has one shard. They are then part of its commit. Otherwise they are published after it.
fn add_messages(node: &Node, transaction: &mut Transaction, replies: &mut [QueuedReply]) {
    let topology = node.shards.topology();
    if !has_messages(replies) {
        return;
    }
    if !transaction.has_script()
        && !plan_transaction(transaction.clone(), &topology).is_ok_and(|plan| plan.parts.len() == 1)
    {
        return;
    }
    let mut others = std::mem::take(&mut transaction.steps).into_iter();
    for (.., source) in replies {
        match std::mem::replace(source, Source::NextStep) {
            Source::NextStep => transaction.steps.extend(others.next()),
            Source::Node(NodeCommand::Publish(message)) => {
                transaction.steps.push(Step::Command(Command::Publish(message)))
            }
            other => *source = other,
        }
    }
}

pub(crate) fn has_messages(replies: &[QueuedReply]) -> bool {
    replies.iter().any(|(.., source)| matches!(source, Source::Node(NodeCommand::Publish(_))))
}

/// Returns the outcomes of each part.
async fn apply(
    node: &Node,
    topology: &Topology,
    mut parts: Vec<(ShardId, Transaction)>,
) -> Result<Vec<Vec<Outcome>>, Answer> {
    if parts.len() > 1 {
        node.telemetry.note_cross_shard_wait();
        return outbox::transact(&node.shards, topology, parts).await;
    }
    let Some((shard, only)) = parts.pop() else { return Ok(Vec::new()) };
    match node
        .shards
        .propose_to(topology, shard, &Command::Transaction(only))
        .await
        .map_err(transaction_error)?
    {
        Outcome::Transaction(outcomes) => Ok(vec![outcomes]),
        refusal => Err(Answer::Outcome(refusal)),
    }
}

pub async fn execute(node: &Node, client: &Client, mut prepared: PreparedTransaction) -> Answer {
    let audits = std::mem::take(&mut prepared.audits);
    let answer = run(node, client, prepared).await;
    for (index, event) in audits {
        event.finish(match &answer {
            Answer::Transaction(steps) => error_code(&steps[index].answer),
            refusal => error_code(refusal).or(Some("EXECABORT")),
        });
    }
    answer
}

fn error_code(answer: &Answer) -> Option<&'static str> {
    match answer {
        Answer::Frame(Frame::Error(error)) => Some(error.code()),
        Answer::Outcome(Outcome::Rejected(rejection)) => Some(ReplyError::from(rejection).code()),
        _ => None,
    }
}

async fn run(node: &Node, client: &Client, mut prepared: PreparedTransaction) -> Answer {
    if let Err(error) = moves::permissions::check_copies(node, client, &mut prepared).await {
        return error.into();
    }
    let PreparedTransaction { mut transaction, mut replies, .. } = prepared;
    if let Err(answer) = Box::pin(add_scripts(node, &mut transaction, &mut replies)).await {
        return answer;
    }
    add_messages(node, &mut transaction, &mut replies);
    let outcomes = match plan_and_apply(node, client, &transaction).await {
        Ok(outcomes) => outcomes,
        Err(answer) => return answer,
    };
    for (.., source) in &mut replies {
        *source = match std::mem::replace(source, Source::NextStep) {
            Source::Node(command) => Source::Known(node_command::execute(node, client, command).await),
            other => other,
        };
    }
    answer(replies, outcomes.into_iter())
}

/// Builds the reply to a transaction that was applied, and whose commands about the node have run.
pub(crate) fn answer(replies: Vec<QueuedReply>, mut outcomes: impl Iterator<Item = Outcome>) -> Answer {
    let mut answers = Vec::with_capacity(replies.len());
    for (spec, protocol, shape, source) in replies {
        let answer = match source {
            Source::Known(answer) => answer,
            Source::NextStep => {
                Answer::Outcome(outcomes.next().expect("a transaction answers each of its steps"))
            }
            Source::Node(_) | Source::Script(_) => unreachable!("these have run, or have become steps"),
        };
        answers.push(AnsweredStep { spec, protocol, shape, answer });
    }
    Answer::Transaction(answers)
}
