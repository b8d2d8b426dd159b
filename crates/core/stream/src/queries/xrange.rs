//! XRANGE and XREVRANGE.

use rivermark_commands::BlobResult;
use rivermark_commands::fields::Entries;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::query::XRange;
use rivermark_types::limits::RANGE_BYTES_MAX;

use super::View;
use crate::stream::entries::Span;

pub(super) fn answer(view: &View<'_>, query: &XRange) -> BlobResult<Outcome> {
    let Some(stream) = view.get(&query.key) else { return Ok(Outcome::Entries(Entries::default())) };
    if query.count == Some(0) {
        return Ok(Outcome::NilArray);
    }
    let read = stream.entries.read(Span::from(query), RANGE_BYTES_MAX, view.blobs)?;
    Ok(read.map_or(Outcome::Rejected(Rejection::RangeTooLarge), Outcome::Entries))
}
