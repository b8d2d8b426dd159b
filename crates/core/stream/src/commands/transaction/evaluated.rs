//! Applies the writes of a script. Its leader has applied them to the same state, and has checked all that could refuse them.

use rivermark_commands::command::{Evaluated, PackedWrites};
use rivermark_commands::{BlobResult, Outcome};

use crate::commands::{self, Change};
use crate::needs::access::Accesses;
use crate::view::View;

const WRITES_PER_PROGRESS_REPORT: usize = 1024;

pub(crate) fn apply(change: &mut Change<'_>, evaluated: &Evaluated) -> BlobResult<Outcome> {
    let first_effect = change.effects.position();
    for write in &evaluated.writes {
        commands::apply(change, write)?;
    }
    change.effects.end_transaction(first_effect, change.keyspace);
    Ok(evaluated.outcome.clone())
}

/// # Panics
/// If a write cannot be decoded. A replica that cannot follow must stop rather than diverge.
pub(crate) fn apply_packed(change: &mut Change<'_>, writes: &PackedWrites) -> BlobResult<Outcome> {
    for (applied, write) in (1_usize..).zip(writes.iter()) {
        commands::apply(change, &write.expect("the leader has encoded it"))?;
        if applied.is_multiple_of(WRITES_PER_PROGRESS_REPORT) {
            change.context.blobs.note_progress();
        }
    }
    Ok(Outcome::Done)
}

pub(crate) fn steps(view: &View<'_>, evaluated: &Evaluated) -> u64 {
    evaluated.writes.iter().map(|write| commands::steps(view, write).max(1)).fold(0, u64::saturating_add)
}

pub(crate) fn access<'a>(view: &View<'_>, accesses: &mut Accesses<'a>, evaluated: &'a Evaluated) {
    for write in &evaluated.writes {
        commands::access(view, accesses, write);
    }
}
