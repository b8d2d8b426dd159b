//! XDELEX and XACKDEL: deletion that takes groups' references into account.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{References, XAckDel, XDelEx};
use rivermark_commands::outcome::Outcome;
use rivermark_types::EntryId;

use super::Change;
use crate::keyspace::{StreamMut, Watchers};

/// There is no such entry, or it is not pending.
const ABSENT: i64 = -1;
const DELETED: i64 = 1;
/// A group still refers to the entry, so it stays.
const REFERENCED: i64 = 2;

/// XDELEX. The outcome has one result per entry.
pub(super) fn delete(change: &mut Change<'_>, command: &XDelEx) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let context = change.context;
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else {
        return Ok(Outcome::Integers(vec![ABSENT; command.ids.len()]));
    };
    let mut touched = false;
    let mut deleted = Vec::new();
    let mut delete = |id: &EntryId| {
        if stream.cancel_delayed(*id) {
            stream.touch();
            return Ok(DELETED);
        }
        if command.references == References::Acknowledged && stream.is_referenced(*id) {
            return Ok(REFERENCED);
        }
        let was_kept = stream.delete_kept(*id);
        touched |= was_kept;
        touched |= command.references == References::Drop && stream.drop_references(*id);
        let existed = stream.delete(*id, context)?;
        if existed {
            deleted.push(*id);
        }
        Ok(if existed || was_kept { DELETED } else { ABSENT })
    };
    let outcomes = command.ids.iter().map(&mut delete).collect::<BlobResult<_>>()?;
    count_change(stream, &mut deleted, touched, watchers);
    Ok(Outcome::Integers(outcomes))
}

/// XACKDEL. The outcome has one result per entry. An entry that was pending but no longer existed counts as
/// deleted.
pub(super) fn acknowledge(change: &mut Change<'_>, command: &XAckDel) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let context = change.context;
    let absent = || Ok(Outcome::Integers(vec![ABSENT; command.ids.len()]));
    let Some(mut stream) = change.look_up(&command.target.key) else { return absent() };
    if stream.group(&command.target.group).is_none() {
        return absent();
    }
    let mut touched = false;
    let mut deleted = Vec::new();
    let mut acknowledge = |id: &EntryId| {
        if stream.group_mut(&command.target.group).expect("the group was found above").acknowledge(&[*id])
            == 0
        {
            return Ok(ABSENT);
        }
        touched = true;
        match command.references {
            References::Acknowledged if stream.is_referenced(*id) => return Ok(REFERENCED),
            References::Drop => {
                stream.drop_references(*id);
            }
            References::Keep | References::Acknowledged => {}
        }
        if stream.delete(*id, context)? {
            deleted.push(*id);
        }
        Ok(DELETED)
    };
    let outcomes = command.ids.iter().map(&mut acknowledge).collect::<BlobResult<_>>()?;
    count_change(stream, &mut deleted, touched, watchers);
    Ok(Outcome::Integers(outcomes))
}

fn count_change(
    mut stream: StreamMut<'_>,
    deleted: &mut [EntryId],
    touched: bool,
    metadata_watchers: Watchers,
) {
    if !deleted.is_empty() {
        stream.count_deleted(deleted);
        stream.touch();
    } else if touched {
        stream.count_change(metadata_watchers);
    }
}
