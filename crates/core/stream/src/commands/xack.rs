//! XACK.

use rivermark_commands::BlobResult;
use rivermark_commands::command::XAck;
use rivermark_commands::outcome::Outcome;

use super::Change;
use super::queue::retention::remove_if_acked;
use crate::queries::integer;

/// Removes pending entries and returns how many there were. A missing key or group has none.
pub(super) fn apply(change: &mut Change<'_>, command: &XAck) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let context = change.context;
    let Some(mut stream) = change.look_up(&command.target.key) else { return Ok(Outcome::Integer(0)) };
    let acknowledged =
        stream.group_mut(&command.target.group).map_or(0, |mut group| group.acknowledge(&command.ids));
    if acknowledged > 0 {
        stream.count_change(watchers);
        remove_if_acked(&mut stream, &command.ids, now, context)?;
    }
    Ok(integer(acknowledged))
}
