//! XDEL.

use rivermark_commands::BlobResult;
use rivermark_commands::command::XDel;
use rivermark_commands::outcome::Outcome;

use super::Change;
use crate::queries::integer;

/// Deletes entries or cancels delayed ones, and returns how many there were. Their pending records stay and dangle.
pub(super) fn apply(change: &mut Change<'_>, command: &XDel) -> BlobResult<Outcome> {
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let mut count = 0;
    let mut deleted = Vec::new();
    for id in &command.ids {
        let existed = stream.delete(*id, change.context)?;
        if existed && !stream.groups.is_empty() {
            deleted.push(*id);
        }
        count += u64::from(existed || stream.cancel_delayed(*id) || stream.delete_kept(*id));
    }
    if count > 0 {
        if change.queues.is_primary() {
            stream.count_deleted(&mut deleted);
        } else {
            // The source may have removed the entry first, and redriven its job later.
            stream.count_deleted_sparing(&mut deleted, |group, id| group.jobs.fields(id).is_some());
        }
        stream.touch();
    }
    Ok(integer(count))
}
