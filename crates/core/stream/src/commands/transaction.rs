//! EXEC: all steps are applied at once, or none.

pub(crate) mod admission;
pub(crate) mod evaluated;

use rivermark_commands::command::{Step, Transaction};
use rivermark_commands::{BlobResult, Outcome, Query, Rejection};
use rivermark_types::limits::RANGE_BYTES_MAX;
use rivermark_types::versions;

use super::Change;
use crate::needs::access::Accesses;
use crate::queries::{self, View};
use crate::sizes::steps_of_bytes;

/// Runs the steps, unless a watched key has changed or a stream is too full for them.
pub(super) fn apply(change: &mut Change<'_>, transaction: &Transaction) -> BlobResult<Outcome> {
    if !transaction.watches.iter().all(|(key, version)| change.keyspace.is_unchanged(key, *version)) {
        return Ok(Outcome::WatchFailed);
    }
    if change.version() >= versions::WHOLE_REFUSALS
        && let Some(refusal) = admission::refusal(change, &transaction.steps)?
    {
        return Ok(refusal);
    }
    apply_admitted(change, transaction)
}

/// Runs the steps in order. As in Redis, one that is refused for a mistake does not stop the ones after it.
pub(super) fn apply_admitted(change: &mut Change<'_>, transaction: &Transaction) -> BlobResult<Outcome> {
    let import = transaction.steps.first().and_then(Step::import);
    // The first shard of a transaction may have accepted it just before a promotion.
    if import.is_some_and(|id| !change.queues.assigned.role.admits(id)) {
        return Ok(Outcome::Transaction(vec![
            Outcome::Rejected(Rejection::NotFollower);
            transaction.steps.len()
        ]));
    }
    change.is_import = import.is_some();
    change.is_admitted = change.version() >= versions::WHOLE_REFUSALS;
    let first_effect = change.effects.position();
    let context = change.context;
    let mut returned = 0;
    let run = |step: &Step| match step {
        Step::Command(command) => super::apply(change, command),
        Step::Query(query) => {
            let mut tally = std::mem::take(change.tally);
            change.view().count_lookups(query, &mut tally);
            *change.tally = tally;
            let view = change.view();
            // Otherwise a few short requests could ask for any multiple of a large value.
            if matches!(query, Query::Value(_) | Query::Strings(_) | Query::Combine(..)) {
                if returned >= RANGE_BYTES_MAX {
                    return Ok(Outcome::Rejected(Rejection::ReplyTooLarge));
                }
                returned += queries::estimate(&view, query);
            }
            queries::answer(&view, query)
        }
    };
    let outcomes = transaction.steps.iter().map(run).enumerate();
    let outcomes =
        outcomes.map(|(step, outcome)| outcome.inspect_err(|_| context.note_failed_step(Some(step))));
    let outcomes: Vec<_> = outcomes.collect::<BlobResult<_>>()?;
    debug_assert!(
        !change.is_admitted || !outcomes.iter().any(Outcome::is_refused_for_load),
        "the admission must foresee this: {outcomes:?}"
    );
    change.is_admitted = false;
    change.is_import = false;
    change.effects.end_transaction(first_effect, change.keyspace);
    Ok(Outcome::Transaction(outcomes))
}

pub(super) fn steps(view: &View<'_>, transaction: &Transaction) -> u64 {
    let of_step = |step: &Step| match step {
        Step::Command(command) => super::steps(view, command).max(1),
        Step::Query(query) => 1 + steps_of_bytes(queries::estimate(view, query)),
    };
    transaction.steps.iter().map(of_step).fold(0, u64::saturating_add)
}

pub(crate) fn access<'a>(view: &View<'_>, accesses: &mut Accesses<'a>, steps: &'a [Step]) {
    for step in steps {
        match step {
            Step::Command(command) => super::access(view, accesses, command),
            Step::Query(query) => queries::access(accesses, query),
        }
    }
}
