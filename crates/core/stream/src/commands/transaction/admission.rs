//! Finds out whether FULL-ERROR refuses a transaction, before any of its steps is applied.
//!
//! Earlier steps may fill a stream or make room in it, so those that concern it are tried on a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivermark_commands::command::Step;
use rivermark_commands::{BlobResult, Command, Outcome};
use rivermark_types::{StreamKey, versions};

use crate::commands::{self, Change};
use crate::keyspace::Keyspace;
use crate::queues::QueueState;

/// Whether the stream has FULL-ERROR, or would be created with it.
pub(crate) fn has_limit(keyspace: &Keyspace, queues: &QueueState, key: &StreamKey) -> bool {
    match keyspace.get(key) {
        Some(stream) => stream.has_full_error(),
        None => {
            queues.default_for(key, versions::WHOLE_REFUSALS).is_some_and(|default| default.stream.full_error)
        }
    }
}

/// The outcome of the first step that would be refused for load.
pub(crate) fn refusal(change: &Change<'_>, steps: &[Step]) -> BlobResult<Option<Outcome>> {
    // An import copies what its source has admitted.
    if steps.first().and_then(Step::import).is_some() {
        return Ok(None);
    }
    let deciding = deciding_commands(change, steps);
    if deciding.is_empty() {
        return Ok(None);
    }
    change.on_copy(copy_for(change.keyspace, &deciding), |trial| {
        for (step, command) in deciding {
            let outcome = commands::apply(trial, command)
                .inspect_err(|_| change.context.note_failed_step(Some(step)))?;
            if outcome.is_refused_for_load() {
                return Ok(Some(outcome));
            }
        }
        Ok(None)
    })
}

/// A change copies all idempotent ids of a stream, so the copy has only those that the commands name.
fn copy_for(keyspace: &Keyspace, commands: &[(usize, &Command)]) -> Keyspace {
    let mut copy = keyspace.excerpt(commands.iter().flat_map(|(_, command)| command.keys()));
    let mut named = BTreeMap::<_, Vec<_>>::new();
    for (_, command) in commands {
        if let Command::XAdd(add) = command
            && let Some(pair) = add.id.idempotent_id()
        {
            named.entry(&add.key).or_default().push(pair);
        }
    }
    for (key, pairs) in named {
        if let Some(mut stream) = copy.get_mut(key)
            && let Some(all) = &mut stream.idempotence
        {
            *all = Arc::new(all.excerpt(pairs.into_iter()));
        }
    }
    copy
}

/// Each XADD to a stream with a limit, and the commands before it that may change that stream, with the numbers of their steps.
fn deciding_commands<'a>(change: &Change<'_>, steps: &'a [Step]) -> Vec<(usize, &'a Command)> {
    let may_set_limit = steps.iter().any(|step| {
        matches!(
            step,
            Step::Command(Command::Rename(_) | Command::Copy(_) | Command::Restore(_) | Command::Queue(_))
        )
    });
    let mut keys = BTreeSet::new();
    let mut deciding = Vec::new();
    for (number, step) in steps.iter().enumerate().rev() {
        let Step::Command(command) = step else { continue };
        let is_limited = matches!(command, Command::XAdd(add) if may_set_limit || has_limit(change.keyspace, change.queues, &add.key));
        let is_flush = matches!(command, Command::FlushAll | Command::FlushDatabase(_));
        if is_limited || !keys.is_empty() && (is_flush || command.keys().any(|key| keys.contains(key))) {
            keys.extend(command.keys());
            deciding.push((number, command));
        }
    }
    deciding.reverse();
    deciding
}
