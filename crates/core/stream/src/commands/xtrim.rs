//! XTRIM.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{References, Slice, Trim, TrimKeep, XTrim};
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
    trim_with(change, command, |trimmer, stream| {
        let (removed, next) = trimmer.trim_slice(stream, from)?;
        Ok((
            removed,
            next.map(|(trim, from)| Slice::Trim { trim: XTrim { key: command.key.detached(), trim }, from }),
        ))
    })
}

pub(super) fn apply_bounded_slice(
    change: &mut Change<'_>,
    command: &XTrim,
    from: EntryId,
    last: EntryId,
) -> BlobResult<Outcome> {
    trim_with(change, command, |trimmer, stream| {
        if is_replaced(stream, &command.trim, from, last) {
            return Ok((0, None));
        }
        let last = last.min(stream.last_id);
        let keep = match command.trim.keep {
            TrimKeep::MaxLength(max) => TrimKeep::MaxLength(
                max.saturating_add(stream.entries.count_after_exactly(last, trimmer.context.blobs)?),
            ),
            TrimKeep::MinId(min) => {
                TrimKeep::MinId(last.successor().map_or(min, |first_new| min.min(first_new)))
            }
        };
        let (removed, next) =
            Trimmer { trim: &Trim { keep, ..command.trim }, ..*trimmer }.trim_slice(stream, from)?;
        let rest =
            |trim| XTrim { key: command.key.detached(), trim: Trim { keep: command.trim.keep, ..trim } };
        Ok((removed, next.map(|(trim, from)| Slice::BoundedTrim { trim: rest(trim), from, last })))
    })
}

/// Whether the ids show that the key has another stream than the one with which the command began.
fn is_replaced(stream: &Stream, trim: &Trim, from: EntryId, last: EntryId) -> bool {
    let is_delayed = stream.policy.as_ref().is_some_and(|state| state.delayed().contains_key(&last));
    (last > stream.last_id && last != EntryId::MAX && !is_delayed)
        || (trim.references != References::Acknowledged && stream.first_id() < from)
}

/// `trim` returns how many entries it removed, and the rest of the work if there is any.
fn trim_with(
    change: &mut Change<'_>,
    command: &XTrim,
    trim: impl FnOnce(&Trimmer<'_>, &mut Stream) -> BlobResult<(u64, Option<Slice>)>,
) -> BlobResult<Outcome> {
    let (version, settings, context) = (change.version(), &*change.settings, change.context);
    let copy_limits = change.copy_limits();
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let (removed, next) =
        trim(&Trimmer { trim: &command.trim, version, copy_limits, settings, context }, &mut stream)?;
    if removed > 0 {
        stream.touch();
    }
    Ok(next.map_or_else(|| integer(removed), |next| unfinished(removed, next)))
}
