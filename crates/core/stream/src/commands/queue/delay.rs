//! Decides whether an XADD is delayed, and under which id.

use bytes::Bytes;
use rivermark_commands::command::{NewEntryId, XAdd};
use rivermark_commands::{Fields, Rejection};
use rivermark_types::limits::{DUE_MS_MAX, DUE_MS_MIN};
use rivermark_types::{EntryId, Score, UnixMillis};

use crate::stream::Stream;

/// Stores the entry as a delayed one and returns its id, unless it is to be appended now.
pub(crate) fn try_delay(
    stream: &mut Stream,
    command: &XAdd,
    now: UnixMillis,
) -> Result<Option<EntryId>, Rejection> {
    let Some(field) = stream.options().and_then(|options| options.delay_field.as_ref()) else {
        return Ok(None);
    };
    let due_ms = match command.id {
        NewEntryId::Exact(EntryId { ms, .. }) | NewEntryId::AutoSequence(ms) => {
            // The id wins, but it must not silently cancel the delay.
            let is_for_later = |due_ms: u64| ms <= now.get() && now.get() < due_ms;
            if due_ms(&command.fields, field).is_ok_and(|due_ms| due_ms.is_some_and(is_for_later)) {
                return Err(Rejection::DelayWithPastId);
            }
            ms
        }
        NewEntryId::Auto | NewEntryId::Idempotent(_) => due_ms(&command.fields, field)?.unwrap_or(0),
    };
    if due_ms <= now.get() {
        return Ok(None);
    }
    let id = match command.id {
        NewEntryId::Exact(_) => stream.next_id(&command.id, now)?,
        _ => stream.next_delayed_id(due_ms).ok_or(Rejection::DelayedIdTaken)?,
    };
    stream
        .change_policy(|state| state.delay(id, &command.fields))
        .then_some(Some(id))
        .ok_or(Rejection::DelayedIdTaken)
}

/// `None` if the entry lacks the field. Fractions of a millisecond are rounded up, so that it is never early.
fn due_ms(fields: &Fields, field: &Bytes) -> Result<Option<u64>, Rejection> {
    let Some((_, value)) = fields.iter().find(|(name, _)| name == field) else { return Ok(None) };
    // A time that is written as one cannot be in the wrong unit, however long ago it is.
    let least = if Score::parse_number(value).is_some() { DUE_MS_MIN as f64 } else { f64::MIN };
    let ms = Score::parse(value)
        .map(|score| score.get().ceil())
        .filter(|ms| (least..=DUE_MS_MAX as f64).contains(ms));
    ms.map(|ms| Some(ms.max(0.0) as u64)).ok_or_else(|| Rejection::InvalidDueTime(field.clone()))
}
