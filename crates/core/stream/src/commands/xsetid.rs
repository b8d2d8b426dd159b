//! XSETID.

use rivermark_commands::BlobResult;
use rivermark_commands::command::XSetId;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::{EntryId, versions};

use super::Change;
use crate::stream::Stream;
use crate::stream::progress::Progress;

/// Sets a stream's last id, and its counters if given.
pub(super) fn apply(change: &mut Change<'_>, command: &XSetId) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let supports_force = change.version() >= versions::FORCED_SET_ID;
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else {
        return Ok(Outcome::Rejected(Rejection::NoSuchKey));
    };
    // MAXDELETEDID 0-0 keeps the current value.
    let max_deleted_id = command.max_deleted_id.filter(|id| *id != EntryId::MIN);
    if let Some(rejection) = refusal(&stream, command, max_deleted_id, supports_force) {
        return Ok(Outcome::Rejected(rejection));
    }
    if supports_force {
        stream.entries.drop_tombstones_after(command.last_id, change.context)?;
    }
    let before = Progress::of(&stream);
    let goes_back = command.last_id < stream.last_id;
    stream.last_id = command.last_id;
    if change.is_import {
        stream.drop_passed_delayed(change.stamp);
    }
    stream.entries_added = command.entries_added.unwrap_or(stream.entries_added);
    stream.max_deleted_id = max_deleted_id.unwrap_or(stream.max_deleted_id);
    stream.rebase_counts(&before);
    stream.count_change(watchers);
    drop(stream);
    if goes_back {
        change.keyspace.begin_generation(&command.key);
    }
    Ok(Outcome::Done)
}

fn refusal(
    stream: &Stream,
    command: &XSetId,
    max_deleted_id: Option<EntryId>,
    supports_force: bool,
) -> Option<Rejection> {
    // Only a request with FORCE gets past the parser with such ids.
    let is_forced = max_deleted_id.is_some_and(|id| command.last_id < id);
    if is_forced && !supports_force {
        return Some(Rejection::SetIdBelowGivenMaxDeleted);
    }
    if !is_forced && command.last_id < stream.max_deleted_id {
        return Some(Rejection::SetIdBelowMaxDeleted);
    }
    let top = stream.entries.last_live()?;
    if command.last_id < top {
        return Some(Rejection::SetIdBelowLastEntry);
    }
    let added = command.entries_added?;
    (added < stream.length()).then_some(Rejection::EntriesAddedBelowLength)
}
