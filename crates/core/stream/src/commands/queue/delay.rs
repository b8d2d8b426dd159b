//! Decides whether an XADD is delayed, and under which id.

use bytes::Bytes;
use rivermark_commands::command::{NewEntryId, XAdd};
use rivermark_commands::{Fields, Rejection};
use rivermark_types::limits::{DUE_MS_MAX, DUE_MS_MIN, PLAUSIBLE_TIMES_MS};
use rivermark_types::{EntryId, Score, UnixMillis, duration, versions};

use crate::stream::Stream;

/// The free id under which the entry waits, unless it is to be appended now.
pub(crate) fn delayed_id(
    stream: &Stream,
    command: &XAdd,
    now: UnixMillis,
    version: u32,
) -> Result<Option<EntryId>, Rejection> {
    let Some(field) = stream.options().and_then(|options| options.delay_field.as_ref()) else {
        return Ok(None);
    };
    let of_field = || due_ms(&command.fields, field, now, version);
    let due_ms = match command.id {
        NewEntryId::Exact(EntryId { ms, .. }) | NewEntryId::AutoSequence(ms) => {
            let ms = match ms {
                _ if version < versions::ACCOUNTS || ms < PLAUSIBLE_TIMES_MS.end => ms,
                // The number may have been written as a date.
                ..=DUE_MS_MAX => return Err(Rejection::AmbiguousDueId),
                _ => 0,
            };
            // The id wins, but it must not silently cancel the delay.
            let is_for_later = |due_ms: u64| ms <= now.get() && now.get() < due_ms;
            if of_field().is_ok_and(|due_ms| due_ms.is_some_and(is_for_later)) {
                return Err(Rejection::DelayWithPastId);
            }
            ms
        }
        NewEntryId::Auto | NewEntryId::Idempotent(_) | NewEntryId::Loaded(_) => of_field()?.unwrap_or(0),
    };
    if due_ms <= now.get() {
        return Ok(None);
    }
    let id_ms = due_ms.saturating_add(stream.next_delay_offset_ms(now));
    let id = match command.id {
        NewEntryId::Exact(id) => stream.next_id(&NewEntryId::Exact(EntryId::new(id_ms, id.seq)), now)?,
        _ => stream.next_delayed_id(id_ms).ok_or(Rejection::DelayedIdTaken)?,
    };
    let is_taken = stream.policy.as_ref().is_some_and(|state| state.delayed().contains_key(&id));
    if is_taken { Err(Rejection::DelayedIdTaken) } else { Ok(Some(id)) }
}

/// `None` if the entry lacks the field. Fractions of a millisecond are rounded up, so that it is never early.
fn due_ms(fields: &Fields, field: &Bytes, now: UnixMillis, version: u32) -> Result<Option<u64>, Rejection> {
    let Some((_, value)) = fields.iter().find(|(name, _)| name == field) else { return Ok(None) };
    // A time that is written as one cannot be in the wrong unit, however long ago it is.
    let allowed = match Score::parse_number(value) {
        None => f64::MIN..=DUE_MS_MAX as f64,
        Some(_) if version < versions::ACCOUNTS => DUE_MS_MIN as f64..=DUE_MS_MAX as f64,
        Some(_) => PLAUSIBLE_TIMES_MS.start as f64..=(PLAUSIBLE_TIMES_MS.end - 1) as f64,
    };
    let relative = || {
        let delay =
            str::from_utf8(value).ok()?.trim().strip_prefix('+').filter(|_| version >= versions::ACCOUNTS)?;
        let delay =
            duration::parse_unambiguous(delay).ok().filter(|_| delay.ends_with(char::is_alphabetic))?;
        Some((u128::from(now.get()) + delay.as_nanos().div_ceil(1_000_000)) as f64)
    };
    let ms = Score::parse(value)
        .map(|score| score.get().ceil())
        .or_else(relative)
        .filter(|ms| allowed.contains(ms));
    ms.map(|ms| Some(ms.max(0.0) as u64)).ok_or_else(|| Rejection::InvalidDueTime(field.clone()))
}
