//! XNACK, which releases pending entries to the group, so that any consumer can claim them.

use rivermark_commands::BlobResult;
use rivermark_commands::Effect;
use rivermark_commands::command::{Force, NackMode, XNack};
use rivermark_commands::outcome::{Outcome, Rejection};

use super::{Change, integer};
use crate::stream::pending::DELIVERY_COUNT_MAX;

/// Takes pending entries away from their consumers, whichever those are, and returns how many there were.
pub(super) fn apply(change: &mut Change<'_>, command: &XNack) -> BlobResult<Outcome> {
    let (watchers, blobs) = (change.metadata_watchers(), change.context.blobs);
    let target = &command.target;
    let Some(mut stream) = change.look_up(&target.key).filter(|stream| stream.group(&target.group).is_some())
    else {
        return Ok(Outcome::Rejected(Rejection::NoKeyOrGroup(
            target.key.detached(),
            target.group.detached(),
        )));
    };
    let mut handled = 0;
    for id in &command.ids {
        let exists = command.force == Force::Yes && stream.entries.contains(*id, blobs)?;
        let mut group = stream.group_mut(&target.group).expect("the group was found above");
        let before = match group.pending.get(*id) {
            Some(record) => record.delivery_count,
            None if exists => 0,
            None => continue,
        };
        group.release(*id, command.retry_count.unwrap_or(counted(command.mode, before)));
        handled += 1;
    }
    if handled > 0 {
        stream.count_change(watchers);
        drop(stream);
        change.effects.push(Effect::GroupMoved(target.key.clone(), target.group.clone()));
    }
    Ok(integer(handled))
}

fn counted(mode: NackMode, before: u64) -> u64 {
    match mode {
        NackMode::Silent => before.saturating_sub(1),
        NackMode::Fail => before,
        NackMode::Fatal => DELIVERY_COUNT_MAX,
    }
}
