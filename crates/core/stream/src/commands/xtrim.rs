//! XTRIM.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{Slice, XTrim};
use rivermark_commands::outcome::Outcome;
use rivermark_types::EntryId;

use super::{Change, integer, unfinished};
use crate::stream::trim::Trimmer;

/// Trims a stream and returns how many entries were removed.
pub(super) fn apply(change: &mut Change<'_>, command: &XTrim) -> BlobResult<Outcome> {
    let trimmer = Trimmer {
        trim: &command.trim,
        version: change.version(),
        settings: change.settings,
        context: change.context,
    };
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let removed = trimmer.trim(&mut stream)?;
    if removed > 0 {
        stream.touch();
    }
    Ok(integer(removed))
}

pub(super) fn apply_slice(change: &mut Change<'_>, command: &XTrim, from: EntryId) -> BlobResult<Outcome> {
    let trimmer = Trimmer {
        trim: &command.trim,
        version: change.version(),
        settings: change.settings,
        context: change.context,
    };
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let (removed, next) = trimmer.trim_slice(&mut stream, from)?;
    if removed > 0 {
        stream.touch();
    }
    let Some((trim, from)) = next else { return Ok(integer(removed)) };
    Ok(unfinished(removed, Slice::Trim { trim: XTrim { key: command.key.detached(), trim }, from }))
}
