//! XTRIM.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{References, Slice, Trim, TrimKeep, XTrim};
use rivermark_commands::outcome::{Outcome, PartialTrim};
use rivermark_types::limits::{LIGHT_STEPS_MAX, SLICE_ENTRIES};
use rivermark_types::{EntryId, StreamKey};

use super::{Change, unfinished};
use crate::queries::integer;
use crate::stream::Stream;
use crate::stream::trim::{Trimmed, Trimmer};

/// The steps that the trims of a batch may take together. A producer repeats its trim with every XADD, so a limit for each would not
/// bound the batch.
pub(crate) struct TrimBudget {
    steps_left: u64,
    /// Whether the current command may leave a part of its trim to its router.
    pub applies: bool,
}

impl TrimBudget {
    pub const FULL: Self = Self { steps_left: LIGHT_STEPS_MAX, applies: false };

    /// With DELREF or ACKED, an entry may take a step in each group.
    fn steps_for(&self, trim: &Trim, stream: &Stream) -> u64 {
        let each = if trim.references == References::Keep { 1 } else { stream.groups.len().max(1) as u64 };
        (self.steps_left / each).max(SLICE_ENTRIES).min(self.steps_left)
    }

    /// The trim of an XTRIM, or of the XADD that has `added` an entry. Returns how many entries it removed, and the command's outcome.
    #[inline]
    pub(super) fn trim(
        &mut self,
        trimmer: &Trimmer<'_>,
        (key, stream): (&StreamKey, &mut Stream),
        added: Option<EntryId>,
    ) -> BlobResult<(u64, Outcome)> {
        // FULL-ERROR has found no job that the XADD would remove. So there is no reference to drop, and whole blocks can go.
        // They must go now, because a later slice could meet jobs that are unfinished again.
        let is_checked = added.is_some()
            && stream.enforces_full_error(trimmer.guards_imports)
            && trimmer.trim.references != References::Acknowledged;
        let references = if is_checked { References::Keep } else { trimmer.trim.references };
        let trimmer = Trimmer { trim: &Trim { references, ..*trimmer.trim }, ..*trimmer };
        let may_stop = self.applies && !is_checked;
        let Trimmed { removed, steps, rest } = trimmer.trim_slice(
            stream,
            EntryId::MIN,
            may_stop.then(|| self.steps_for(trimmer.trim, stream)),
        )?;
        self.steps_left = self.steps_left.saturating_sub(steps);
        let Some((trim, from)) = rest else {
            return Ok((removed, added.map_or(integer(removed), Outcome::EntryId)));
        };
        let rest =
            Slice::BoundedTrim { trim: XTrim { key: key.detached(), trim }, from, last: stream.last_id };
        Ok((
            removed,
            Outcome::PartialTrim(Box::new(PartialTrim { added, removed: removed.cast_signed(), rest })),
        ))
    }
}

/// Trims a stream and returns how many entries were removed.
pub(super) fn apply(change: &mut Change<'_>, command: &XTrim) -> BlobResult<Outcome> {
    trim_with(change, command, |trimmer, stream, budget| budget.trim(trimmer, (&command.key, stream), None))
}

pub(super) fn apply_slice(change: &mut Change<'_>, command: &XTrim, from: EntryId) -> BlobResult<Outcome> {
    trim_with(change, command, |trimmer, stream, _| {
        let trimmed = trimmer.trim_slice(stream, from, Some(SLICE_ENTRIES))?;
        Ok(slice_outcome(&trimmed, |trim, from| Slice::Trim {
            trim: XTrim { key: command.key.detached(), trim },
            from,
        }))
    })
}

pub(super) fn apply_bounded_slice(
    change: &mut Change<'_>,
    command: &XTrim,
    from: EntryId,
    last: EntryId,
) -> BlobResult<Outcome> {
    trim_with(change, command, |trimmer, stream, _| {
        if is_replaced(stream, &command.trim, from, last) {
            return Ok((0, integer(0)));
        }
        let keep = match command.trim.keep {
            TrimKeep::MaxLength(max) => TrimKeep::MaxLength(
                max.saturating_add(stream.entries.count_after_exactly(last, trimmer.context.blobs)?),
            ),
            TrimKeep::MinId(min) => {
                TrimKeep::MinId(last.successor().map_or(min, |first_new| min.min(first_new)))
            }
        };
        let trimmer = Trimmer { trim: &Trim { keep, ..command.trim }, ..*trimmer };
        let trimmed = trimmer.trim_slice(stream, from, Some(SLICE_ENTRIES))?;
        let rest =
            |trim| XTrim { key: command.key.detached(), trim: Trim { keep: command.trim.keep, ..trim } };
        Ok(slice_outcome(&trimmed, |trim, from| Slice::BoundedTrim { trim: rest(trim), from, last }))
    })
}

/// Whether the ids show that the key has another stream than the one with which the command began.
fn is_replaced(stream: &Stream, trim: &Trim, from: EntryId, last: EntryId) -> bool {
    last > stream.last_id || (trim.references != References::Acknowledged && stream.first_id() < from)
}

fn slice_outcome(
    &Trimmed { removed, rest, .. }: &Trimmed,
    next: impl FnOnce(Trim, EntryId) -> Slice,
) -> (u64, Outcome) {
    (removed, rest.map_or(integer(removed), |(trim, from)| unfinished(removed, next(trim, from))))
}

/// `trim` returns how many entries it removed, and the outcome.
fn trim_with(
    change: &mut Change<'_>,
    command: &XTrim,
    trim: impl FnOnce(&Trimmer<'_>, &mut Stream, &mut TrimBudget) -> BlobResult<(u64, Outcome)>,
) -> BlobResult<Outcome> {
    let version = change.version();
    let settings = &*change.settings;
    let context = change.context;
    let trimmer = Trimmer {
        trim: &command.trim,
        version,
        copy_limits: change.copy_limits(command.key.database()),
        guards_imports: change.guards_imports(),
        settings,
        context,
    };
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Ok(Outcome::Integer(0)) };
    let (removed, outcome) = trim(&trimmer, &mut stream, &mut change.trim_budget)?;
    if removed > 0 {
        stream.touch();
    }
    Ok(outcome)
}
