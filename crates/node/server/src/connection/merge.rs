//! Converts requests that are no plain writes into commands, so that they share a commit with the writes around them.
//!
//! A shard applies a connection's commands in order, so nothing has to wait to keep its place:
//!
//! - An EXEC on one shard is its transaction.
//! - A small read beside writes to its shard is a transaction of one step, which every replica answers.
//! - A read that may block sends its first attempt behind the writes. The requests after it wait until it is answered.

use rivermark_commands::command::{Step, Transaction};
use rivermark_commands::query::ReplySize;
use rivermark_commands::{Command, Query};
use rivermark_router::slices::begin_read;
use rivermark_router::{owner_of, sole_owner};
use rivermark_types::ShardId;
use rivermark_types::limits::{CONNECTION_BYTES_IN_FLIGHT_MAX, LIGHT_TRANSACTION_COMMANDS_MAX};

use super::order::OrderScope;
use super::pipeline::Pipeline;
use crate::execute::blocking::pop_wait;
use crate::execute::dispatch::needs_own_commit;
use crate::execute::task::{DispatchedRequest, Merged, Next, Source, Task};
use crate::execute::transaction::note_colocation;
use crate::node::Node;

/// After so many reads in a row, waiting for the writes costs less than having every replica answer the rest.
pub const READS_IN_A_ROW_MAX: usize = 64;

/// Converts an EXEC into a command, if one shard can answer all of it.
pub fn exec(node: &Node, request: &mut DispatchedRequest) {
    let Some(shard) = shard_of_exec(request) else { return };
    let Next::Exclusive(Task::Exec(prepared)) = &mut request.next else { return };
    let transaction = std::mem::take(&mut prepared.transaction);
    note_colocation(node, &transaction);
    let replies = std::mem::take(&mut prepared.replies);
    request.context.merged = Merged::Exec(replies);
    request.next = Next::Propose(shard, Command::Transaction(transaction));
}

fn shard_of_exec(request: &DispatchedRequest) -> Option<ShardId> {
    let Next::Exclusive(Task::Exec(prepared)) = &request.next else { return None };
    let transaction = &prepared.transaction;
    let needs_task = prepared.replies.len() > LIGHT_TRANSACTION_COMMANDS_MAX
        || !prepared.copies.is_empty()
        || !prepared.audits.is_empty()
        || request.begins_pause()
        || request.precedes_messages()
        || prepared.replies.iter().any(|(.., source)| matches!(source, Source::Node(_) | Source::Script(_)))
        || transaction.steps.iter().any(|step| step.keys().next().is_none())
        || transaction.commands().any(needs_own_commit);
    if needs_task { None } else { owner_of(transaction.keys(), &request.topology) }
}

/// Converts a small read into a command, if it follows writes to its shard.
pub fn read(node: &Node, pipeline: &Pipeline, request: &mut DispatchedRequest) {
    let Next::Query(plan, _) = &request.next else { return };
    let [(shard, query)] = &plan.parts[..] else { return };
    let Some(command) = as_command(node, pipeline, *shard, query) else { return };
    if pipeline.follows_writes(OrderScope::planned(*shard, &command, &request.topology)) {
        request.context.merged = Merged::Read;
        request.next = Next::Propose(*shard, command);
    }
}

/// The first attempt of a read that needs a task, if it can be a command.
pub fn first_attempt(
    node: &Node,
    pipeline: &Pipeline,
    request: &DispatchedRequest,
) -> Option<(ShardId, Command)> {
    match &request.next {
        // Readers that already wait get their turn first, which only the task can arrange.
        Next::Exclusive(Task::ReadGroup(blocking, _))
            if !node.shards.local_waiters.has_waiter_for(&blocking.read) =>
        {
            let command = begin_read(blocking.read.clone());
            Some((sole_owner(&command, &request.topology)?, command))
        }
        Next::Exclusive(Task::Pop(write, ..))
            if !node.lifetime.pops.draining.is_cancelled()
                && !node.shards.local_waiters.has_waiter_for(&pop_wait(write)) =>
        {
            Some((owner_of(write.keys(), &request.topology)?, Command::MultiKey(write.clone())))
        }
        Next::Exclusive(Task::Read(blocking, _)) => {
            let query = Query::XRead(blocking.read.clone());
            let shard = owner_of(query.keys(), &request.topology)?;
            Some((shard, as_command(node, pipeline, shard, &query)?))
        }
        _ => None,
    }
}

/// A command that answers the query, if the read is small or a script.
pub fn as_command(node: &Node, pipeline: &Pipeline, shard: ShardId, query: &Query) -> Option<Command> {
    // A huge request would not fit into a log entry.
    let is_huge = pipeline.unanswered_bytes() > 2 * CONNECTION_BYTES_IN_FLIGHT_MAX as u64;
    let may_grow = query.reply_size() != ReplySize::Fixed && pipeline.may_enlarge_replies();
    if let Query::Script(call) = query {
        return (!is_huge).then(|| Command::Script(call.clone()));
    }
    if is_huge || may_grow || !node.cluster.is_small_read(shard, query) {
        return None;
    }
    let step = Step::Query(query.clone());
    Some(Command::Transaction(Transaction { watches: Vec::new(), steps: vec![step] }))
}
