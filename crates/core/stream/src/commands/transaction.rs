//! EXEC: all steps are applied at once, or none.
//!
//! [`run_steps`] is the only loop over the steps. A replica enters it from [`apply`]. If a step is a script, the leader enters it
//! from [`crate::scripts`] instead, and replicas get only the writes.

pub(crate) mod admission;
pub(crate) mod evaluated;

use rivermark_commands::command::{Step, Transaction};
use rivermark_commands::{BlobResult, Outcome, Query, Rejection};
use rivermark_types::limits::RANGE_BYTES_MAX;
use rivermark_types::versions;

use super::Change;
use crate::needs::access::Accesses;
use crate::queries;
use crate::sizes::steps_of_bytes;
use crate::view::View;

/// Runs the steps, unless a watched key has changed or a stream is too full for them.
pub(super) fn apply(change: &mut Change<'_>, transaction: &Transaction) -> BlobResult<Outcome> {
    if has_changed_watch(change, transaction) {
        return Ok(Outcome::WatchFailed);
    }
    if change.version() >= versions::WHOLE_REFUSALS
        && let Some(refusal) = admission::refusal(change, &transaction.steps)?
    {
        return Ok(refusal);
    }
    apply_admitted(change, transaction)
}

/// Whether a watched key has changed or expired, or has lost a field to expiry.
pub(crate) fn has_changed_watch(change: &Change<'_>, transaction: &Transaction) -> bool {
    transaction.watches.iter().any(|(key, version)| {
        let has_expired = change.keyspace.object(key).is_some_and(|object| {
            !object.is_alive_at(change.stamp)
                || object.value().is_some_and(|value| value.count_expired_fields(change.stamp) > 0)
        });
        has_expired || !change.keyspace.is_unchanged(key, *version)
    })
}

/// Runs the steps in order. As in Redis, one that is refused for a mistake does not stop the ones after it.
pub(crate) fn run_steps<E>(
    change: &mut Change<'_>,
    steps: &[Step],
    mut run_step: impl FnMut(&mut Change<'_>, &Step) -> Result<Outcome, E>,
) -> Result<Vec<Outcome>, E> {
    let first_effect = change.effects.position();
    let mut outcomes = Vec::with_capacity(steps.len());
    for (number, step) in steps.iter().enumerate() {
        outcomes.push(run_step(change, step).inspect_err(|_| change.context.note_failed_step(Some(number)))?);
    }
    change.effects.end_transaction(first_effect, change.keyspace);
    Ok(outcomes)
}

/// Runs the steps of a transaction that can no longer be refused.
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
    let mut returned = 0;
    let outcomes = run_steps(change, &transaction.steps, |change, step| match step {
        Step::Command(command) => super::apply(change, command),
        Step::Query(query) => answer(change, query, &mut returned),
    })?;
    debug_assert!(
        !change.is_admitted || !outcomes.iter().any(Outcome::is_refused_for_load),
        "the admission must foresee this: {outcomes:?}"
    );
    change.is_admitted = false;
    change.is_import = false;
    Ok(Outcome::Transaction(outcomes))
}

/// Answers a step that only reads. `returned` adds up the bytes that the transaction has read from values.
fn answer(change: &mut Change<'_>, query: &Query, returned: &mut usize) -> BlobResult<Outcome> {
    let mut tally = std::mem::take(change.tally);
    change.view().count_lookups(query, &mut tally);
    *change.tally = tally;
    let view = change.view();
    // Otherwise a few short requests could ask for any multiple of a large value.
    if matches!(query, Query::Value(_) | Query::Strings(_) | Query::Combine(..) | Query::CountDistinct(_)) {
        if *returned >= RANGE_BYTES_MAX {
            return Ok(Outcome::Rejected(Rejection::ReplyTooLarge));
        }
        *returned += queries::estimate(&view, query);
    }
    queries::answer(&view, query)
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
