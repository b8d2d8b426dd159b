//! XDEL.

use rivermark_commands::BlobResult;
use rivermark_commands::command::XDel;
use rivermark_commands::outcome::Outcome;

use super::{Change, integer};

/// Deletes entries and returns how many there were. Their pending records stay and dangle.
pub(super) fn apply(change: &mut Change<'_>, command: &XDel) -> BlobResult<Outcome> {
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let mut deleted = 0;
    for id in &command.ids {
        deleted += u64::from(stream.delete(*id, change.context)?);
    }
    if deleted > 0 {
        stream.touch();
    }
    Ok(integer(deleted))
}
