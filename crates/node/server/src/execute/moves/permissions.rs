//! A copy keeps the DEADLETTER of each group, so whoever makes it must be able to write those streams. Otherwise a user who may
//! only read a queue could add to its dead letters. RENAME needs no such check: its user can already write the queue itself.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use rivermark_commands::command::{QueueCommand, Step};
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_stream::dead_letters_in_dump;
use rivermark_types::StreamKey;

use crate::clients::Client;
use crate::clients::access::{Context, Permit};
use crate::execute::task::{PreparedTransaction, Source};
use crate::node::Node;

const GROUPS_AT_ONCE: usize = 64;

/// Where the DEADLETTERs of a key may come from, whichever of a transaction's earlier steps succeed.
#[derive(Clone, Default)]
struct Carried {
    streams: BTreeSet<StreamKey>,
    names: BTreeSet<Bytes>,
}

/// # Errors
/// The user may not write a dead-letter stream, or the source's shard does not answer.
pub async fn check_copy(
    node: &Node,
    client: &Client,
    command: &Command,
    permit: &Permit,
) -> Result<(), ReplyError> {
    let names = dead_letters(node, carried_by(command, &BTreeMap::new())).await?;
    names.iter().try_for_each(|name| permit.check_destination(name, &node.access, client, Context::TopLevel))
}

/// Replaces each forbidden COPY with its error.
///
/// # Errors
/// A source's shard does not answer.
pub async fn check_copies(
    node: &Node,
    client: &Client,
    prepared: &mut PreparedTransaction,
) -> Result<(), ReplyError> {
    if prepared.copies.is_empty() {
        return Ok(());
    }
    let mut earlier: BTreeMap<StreamKey, Carried> = BTreeMap::new();
    let mut sources = Vec::new();
    for (.., source) in &mut prepared.replies {
        if matches!(source, Source::NextStep) {
            sources.push(source);
        }
    }
    for (index, step) in std::mem::take(&mut prepared.transaction.steps).into_iter().enumerate() {
        if let Step::Command(command) = &step {
            let carried = carried_by(command, &earlier);
            if let Some(permit) = prepared.copies.get(&index) {
                let names = dead_letters(node, carried.clone()).await?;
                let check =
                    |name: &Bytes| permit.check_destination(name, &node.access, client, Context::Multi);
                if let Err(error) = names.iter().try_for_each(check) {
                    *sources[index] = Source::Known(error.into());
                    continue;
                }
            }
            if let Some(written) = command.keys().last() {
                let known = earlier.entry(written.clone()).or_default();
                known.streams.extend(carried.streams);
                known.names.extend(carried.names);
            }
        }
        prepared.transaction.steps.push(step);
    }
    Ok(())
}

/// What a command brings to its last key.
fn carried_by(command: &Command, earlier: &BTreeMap<StreamKey, Carried>) -> Carried {
    let mut carried = Carried::default();
    match command {
        Command::Copy(_) | Command::Rename(_) if let Some(from) = command.keys().next() => {
            carried = earlier.get(from).cloned().unwrap_or_default();
            carried.streams.insert(from.clone());
        }
        Command::Restore(restore) => carried.names.extend(dead_letters_in_dump(&restore.payload)),
        Command::Queue(command) if let QueueCommand::SetGroupPolicy { change, .. } = &**command => {
            carried.names.extend(change.dead_letter.clone().filter(|name| !name.is_empty()));
        }
        _ => {}
    }
    carried
}

async fn dead_letters(
    node: &Node,
    Carried { streams, mut names }: Carried,
) -> Result<BTreeSet<Bytes>, ReplyError> {
    for key in streams {
        let Outcome::Groups(groups) = query(node, Query::XInfoGroups(key.clone())).await? else { continue };
        let queries: Vec<_> = groups
            .into_iter()
            .map(|group| query(node, Query::XInfoPolicy(key.clone(), Some(group.name))))
            .collect();
        for outcome in stream::iter(queries).buffered(GROUPS_AT_ONCE).try_collect::<Vec<_>>().await? {
            if let Outcome::GroupPolicy(info) = outcome {
                names.extend(info.policy.dead_letter);
            }
        }
    }
    Ok(names)
}

/// A refusal must not pass for a stream without policies.
async fn query(node: &Node, query: Query) -> Result<Outcome, ReplyError> {
    match node.shards.query(query).await? {
        Outcome::Rejected(Rejection::NoSuchKey | Rejection::NoGroup(..)) => Ok(Outcome::Nil),
        Outcome::Rejected(rejection) => Err(ReplyError::from(&rejection)),
        outcome => Ok(outcome),
    }
}
