//! Finds the cold blobs that a batch may need, so that the host can fetch them before the machine is changed.
//!
//! The commands of a batch affect each other: a deletion moves the end of a later read. So `demand.rs` adds up what the batch
//! does to each stream, whatever the order, and each range is widened by what the other commands may remove. A batch for which
//! that does not work is applied to a fork, which reads as it goes. Like a cost, the result decides no outcome.

pub(crate) mod demand;
mod dry_run;
mod in_flight;
mod policies;
mod search;

use rivermark_commands::{Command, Needs};

use self::demand::Demands;
use self::search::Search;
use crate::commands::{self, transaction};
use crate::queries::View;
use crate::queues::Due;
use crate::stream::Stream;

/// The view must have [`rivermark_commands::CachedOnly`] blobs.
pub(crate) fn of_batch(view: &View<'_>, commands: &[Command], due: Option<&Due>) -> Needs {
    of_batch_behind(view, commands, due, |_| ())
}

/// `adjust` may add what other batches do first. It is not called if nothing is cold, or if the batch cannot be foreseen.
fn of_batch_behind(
    view: &View<'_>,
    commands: &[Command],
    due: Option<&Due>,
    adjust: impl FnOnce(&mut Demands<'_>),
) -> Needs {
    // A refused stream returns from the outbox.
    let has_cold = view.keyspace.usage().cold_bytes > 0
        || view.migration.offered.as_ref().is_some_and(|image| image.keyspace.usage().cold_bytes > 0)
        || commands.iter().any(|command| matches!(command, Command::Outbox(_)))
            && view.cross_shard.streams().any(|(_, stream)| is_cold(stream));
    if !has_cold {
        return Needs::Blobs(Vec::new());
    }
    let Some(parts) = demand::delivered_parts(view, commands) else { return Needs::Unknown };
    let mut demands = Demands::default();
    commands.iter().for_each(|command| commands::demand(view, &mut demands, command));
    parts.iter().for_each(|part| transaction::demand(view, &mut demands, &part.steps));
    let Some(mut demands) = demands.with_policies(view, due) else {
        return Needs::Unknown;
    };
    adjust(&mut demands);
    if demands.is_unknown {
        return Needs::Unknown;
    }
    let mut search = Search::new(view);
    for (key, demand) in demands.by_key {
        // The keyspace, not the view: a key that has expired may still be there.
        if let Some(stream) = view.keyspace.get(&key).filter(|stream| is_cold(stream))
            && search.stream(stream, &demand).is_none()
        {
            return Needs::Unknown;
        }
    }
    Needs::Blobs(search.missing.into_iter().collect())
}

fn is_cold(stream: &Stream) -> bool {
    stream.entries.blocks.totals().cold_bytes > 0
}
