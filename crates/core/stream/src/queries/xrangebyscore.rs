//! XRANGEBYSCORE, which Redis does not have: see `docs/reference/commands.md`.

use rivermark_commands::BlobResult;
use rivermark_commands::fields::Entries;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::query::XRangeByScore;
use rivermark_types::limits::RANGE_BYTES_MAX;
use rivermark_types::{Score, versions};

use crate::stream::entries::ScoreRead;
use crate::view::{QuerySource, View};

/// Entries whose field has a score within the range.
pub(super) fn answer(view: &View<'_>, query: &XRangeByScore) -> BlobResult<Outcome> {
    let Some(stream) = view.get(&query.key) else { return Ok(Outcome::Entries(Entries::default())) };
    if query.count == Some(0) {
        return Ok(Outcome::NilArray);
    }
    // Sessions store the outcome of a transaction, so it must be the same on replicas of earlier releases.
    let is_strict = view.source == QuerySource::Transaction && view.version < versions::PRINTED_TIMES;
    let read = ScoreRead {
        field: &query.field,
        scores: query.start..=query.end,
        only: is_strict.then_some(Score::is_strict as fn(&[u8]) -> bool),
        count: query.count.unwrap_or(u64::MAX),
        bytes_max: RANGE_BYTES_MAX,
    };
    let read = stream.entries.read_by_score(&read, view.blobs)?;
    Ok(read.map_or(Outcome::Rejected(Rejection::RangeTooLarge), Outcome::Entries))
}
