//! Applies the writes of a script. Its leader has applied them to the same state, and has checked all that could refuse them.

use rivermark_commands::command::Evaluated;
use rivermark_commands::{BlobResult, Outcome};

use crate::commands::{self, Change};
use crate::needs::access::Accesses;
use crate::view::View;

pub(crate) fn apply(change: &mut Change<'_>, evaluated: &Evaluated) -> BlobResult<Outcome> {
    let first_effect = change.effects.position();
    for write in &evaluated.writes {
        commands::apply(change, write)?;
    }
    change.effects.end_transaction(first_effect, change.keyspace);
    Ok(evaluated.outcome.clone())
}

pub(crate) fn steps(view: &View<'_>, evaluated: &Evaluated) -> u64 {
    evaluated.writes.iter().map(|write| commands::steps(view, write).max(1)).fold(0, u64::saturating_add)
}

pub(crate) fn access<'a>(view: &View<'_>, accesses: &mut Accesses<'a>, evaluated: &'a Evaluated) {
    for write in &evaluated.writes {
        commands::access(view, accesses, write);
    }
}
