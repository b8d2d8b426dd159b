//! Entry ids in arguments: plain ids as Redis parses them, and times. `docs/reference/commands.md` lists which command accepts what.

use rivermark_types::{EntryId, IsoTime, TimeId};

use crate::commands::args::Arguments;
use crate::reply_error::ReplyError;

/// Which end of the range an incomplete id stands for, such as `ms` without a sequence number or a time such as a day.
#[derive(Clone, Copy)]
enum Edge {
    /// The first id in the range.
    First,
    /// The last id in the range.
    Last,
}

/// Parses an id that may be incomplete: `ms` means `ms-0`, and a time means its first millisecond.
pub(crate) fn strict(text: &[u8]) -> Result<EntryId, ReplyError> {
    at_edge(text, Edge::First)
}

/// Parses the id of a single entry. A time must be exact to the millisecond or have a sequence number,
/// because a day, for example, covers more than one entry.
pub(crate) fn single_entry(text: &[u8]) -> Result<EntryId, ReplyError> {
    let time = || TimeId::parse(text).and_then(TimeId::exact);
    EntryId::parse(text, 0).ok().or_else(time).ok_or(ReplyError::InvalidEntryId)
}

/// Takes all remaining arguments, each as the id of a single entry.
pub(crate) fn entry_list(arguments: &mut Arguments<'_>) -> Result<Vec<EntryId>, ReplyError> {
    (0..arguments.left()).map(|_| single_entry(arguments.text()?)).collect()
}

/// Same as [`strict`], but also accepts `-` and `+`, the lowest and the highest id.
pub(crate) fn loose(text: &[u8]) -> Result<EntryId, ReplyError> {
    bound(text, Edge::First)
}

/// Parses only a millisecond: `ms`, or a time without a sequence number.
pub(crate) fn millisecond(text: &[u8]) -> Result<u64, ReplyError> {
    match IsoTime::parse(text) {
        Some(time) => u64::try_from(time.first_ms()).map_err(|_| ReplyError::InvalidEntryId),
        None if text.contains(&b'-') => Err(ReplyError::InvalidEntryId),
        None => Ok(strict(text)?.ms),
    }
}

/// Parses the lower bound of a range and makes it inclusive.
pub(crate) fn range_start(text: &[u8]) -> Result<EntryId, ReplyError> {
    match excluded(text) {
        // An excluded id is completed like any other, as in Redis, but an excluded time is excluded as a whole.
        Some(id) => {
            let last = EntryId::parse(id, 0).or_else(|_| at_edge(id, Edge::Last))?;
            last.successor().ok_or(ReplyError::InvalidRangeStart)
        }
        None => bound(text, Edge::First),
    }
}

/// Parses the upper bound of a range and makes it inclusive.
pub(crate) fn range_end(text: &[u8]) -> Result<EntryId, ReplyError> {
    match excluded(text) {
        Some(id) => {
            let first = EntryId::parse(id, u64::MAX).or_else(|_| at_edge(id, Edge::First))?;
            first.predecessor().ok_or(ReplyError::InvalidRangeEnd)
        }
        None => bound(text, Edge::Last),
    }
}

/// Returns the text after the bracket of `(id`. A bracket alone is not an exclusive bound but an invalid id.
fn excluded(text: &[u8]) -> Option<&[u8]> {
    text.strip_prefix(b"(").filter(|id| !id.is_empty())
}

fn bound(text: &[u8], edge: Edge) -> Result<EntryId, ReplyError> {
    match text {
        b"-" => Ok(EntryId::MIN),
        b"+" => Ok(EntryId::MAX),
        _ => at_edge(text, edge),
    }
}

fn at_edge(text: &[u8], edge: Edge) -> Result<EntryId, ReplyError> {
    let (missing_seq, of_time): (u64, fn(TimeId) -> EntryId) = match edge {
        Edge::First => (0, TimeId::first),
        Edge::Last => (u64::MAX, TimeId::last),
    };
    let time = || TimeId::parse(text).map(of_time);
    EntryId::parse(text, missing_seq).ok().or_else(time).ok_or(ReplyError::InvalidEntryId)
}
