//! XTRIM.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{Slice, Trim, XTrim};
use rivermark_commands::outcome::Outcome;
use rivermark_types::EntryId;

use super::{Change, integer, unfinished};
use crate::stream::Stream;
use crate::stream::trim::Trimmer;

/// Trims a stream and returns how many entries were removed.
pub(super) fn apply(change: &mut Change<'_>, command: &XTrim) -> BlobResult<Outcome> {
    trim_with(change, command, |trimmer, stream| Ok((trimmer.trim(stream)?, None)))
}

pub(super) fn apply_slice(change: &mut Change<'_>, command: &XTrim, from: EntryId) -> BlobResult<Outcome> {
    trim_with(change, command, |trimmer, stream| trimmer.trim_slice(stream, from))
}

/// `trim` returns how many entries it removed, and the rest of the work if there is any.
fn trim_with(
    change: &mut Change<'_>,
    command: &XTrim,
    trim: impl FnOnce(&Trimmer<'_>, &mut Stream) -> BlobResult<(u64, Option<(Trim, EntryId)>)>,
) -> BlobResult<Outcome> {
    let (version, settings, context) = (change.version(), &*change.settings, change.context);
    let copy_limits = change.copy_limits();
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let (removed, next) =
        trim(&Trimmer { trim: &command.trim, version, copy_limits, settings, context }, &mut stream)?;
    if removed > 0 {
        stream.touch();
    }
    let Some((trim, from)) = next else { return Ok(integer(removed)) };
    Ok(unfinished(removed, Slice::Trim { trim: XTrim { key: command.key.detached(), trim }, from }))
}
