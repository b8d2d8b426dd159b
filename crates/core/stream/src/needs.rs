//! Finds the cold blobs that a batch may need, so that the host can fetch them before the machine is changed.
//!
//! The commands of a batch affect each other: a deletion moves the end of a later read. So `access.rs` adds up what the batch
//! does to each stream, whatever the order, and each range is widened by what the other commands may remove. A batch for which
//! that does not work is applied to a fork, which reads as it goes. Like a cost, the result decides no outcome.

pub(crate) mod access;
pub(crate) mod dry_run;
pub(crate) mod in_flight;
mod search;

use rivermark_commands::{Command, PrefetchPlan};

use self::access::Accesses;
use self::search::Search;
use crate::commands::{self, transaction};
use crate::queues::Due;
use crate::view::View;

/// The view must have [`rivermark_commands::CachedOnly`] blobs.
pub(crate) fn of_batch(view: &View<'_>, commands: &[Command], due: Option<&Due>) -> PrefetchPlan {
    of_batch_behind(view, commands, due, |_| ())
}

/// `adjust` may add what other batches do first. It is not called if nothing is cold, or if the batch cannot be predicted.
pub(crate) fn of_batch_behind(
    view: &View<'_>,
    commands: &[Command],
    due: Option<&Due>,
    adjust: impl FnOnce(&mut Accesses<'_>),
) -> PrefetchPlan {
    if !may_meet_cold_stream(view, commands) {
        return PrefetchPlan::Blobs(Vec::new());
    }
    let Some(parts) = access::delivered_parts(view, commands) else { return PrefetchPlan::Unknown };
    let mut accesses = Accesses::default();
    for command in commands {
        commands::access(view, &mut accesses, command);
    }
    for part in &parts {
        transaction::access(view, &mut accesses, &part.steps);
    }
    let Some(mut accesses) = accesses.with_policies(view, due) else {
        return PrefetchPlan::Unknown;
    };
    adjust(&mut accesses);
    if accesses.is_unknown {
        return PrefetchPlan::Unknown;
    }
    let mut search = Search::new(view);
    for (key, access) in accesses.by_key {
        // The keyspace, not the view: a key that has expired may still be there.
        if let Some(stream) = view.keyspace.get(&key).filter(|stream| stream.is_cold())
            && search.stream(stream, &access).is_err()
        {
            return PrefetchPlan::Unknown;
        }
    }
    PrefetchPlan::Blobs(search.missing.into_iter().collect())
}

fn may_meet_cold_stream(view: &View<'_>, commands: &[Command]) -> bool {
    if view.keyspace.usage().cold_bytes > 0 {
        return true;
    }
    if view.migration.offered.as_ref().is_some_and(|image| image.keyspace.usage().cold_bytes > 0) {
        return true;
    }
    if view.cross_shard.staged.as_ref().is_some_and(|staged| staged.usage().cold_bytes > 0) {
        return true;
    }
    // A refused stream returns from the outbox.
    commands.iter().any(|command| matches!(command, Command::Outbox(_)))
        && view.cross_shard.streams().any(|(_, stream)| stream.is_cold())
}
