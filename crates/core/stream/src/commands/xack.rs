//! XACK.

use rivermark_commands::command::XAck;
use rivermark_commands::outcome::Outcome;

use super::{Change, integer};

/// Removes pending entries and returns how many there were. A missing key or group has none.
pub(super) fn apply(change: &mut Change<'_>, command: &XAck) -> Outcome {
    let watchers = change.metadata_watchers();
    let Some(mut stream) = change.look_up(&command.target.key) else { return Outcome::Integer(0) };
    let Some(mut group) = stream.group_mut(&command.target.group) else { return Outcome::Integer(0) };
    let acknowledged = command.ids.iter().filter(|id| group.acknowledge(**id)).count() as u64;
    drop(group);
    if acknowledged > 0 {
        stream.count_change(watchers);
    }
    integer(acknowledged)
}
