//! XRANGE and XREVRANGE.

use rivermark_commands::BlobResult;
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::query::{Direction, XRange};
use rivermark_types::limits::RANGE_BYTES_MAX;

use crate::stream::entries::Span;
use crate::view::View;

pub(super) fn answer(view: &View<'_>, query: &XRange) -> BlobResult<Outcome> {
    let Some(stream) = view.get(&query.key) else { return Ok(Outcome::Entries(Entries::default())) };
    if query.count == Some(0) {
        return Ok(Outcome::NilArray);
    }
    let read = stream.entries.read(Span::from(query), RANGE_BYTES_MAX, view.blobs)?;
    Ok(read.map_or(Outcome::Rejected(Rejection::RangeTooLarge), Outcome::Entries))
}

/// With DELAYED.
pub(super) fn delayed(view: &View<'_>, query: &XRange) -> Outcome {
    let Some(stream) = view.get(&query.key) else { return Outcome::Entries(Entries::default()) };
    if query.count == Some(0) {
        return Outcome::NilArray;
    }
    let mut range = stream.policy.iter().flat_map(|state| state.delayed().range(&query.start, &query.end));
    let next = || if query.direction == Direction::Forward { range.next() } else { range.next_back() };
    let mut out = EntriesBuilder::default();
    for (_, (id, fields)) in (0..query.count.unwrap_or(u64::MAX)).zip(std::iter::from_fn(next)) {
        out.begin(*id, fields.pairs());
        out.packed_pairs(fields.packed());
        if out.bytes() > RANGE_BYTES_MAX {
            return Outcome::Rejected(Rejection::RangeTooLarge);
        }
    }
    Outcome::Entries(out.finish())
}
