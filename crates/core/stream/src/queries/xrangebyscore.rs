//! XRANGEBYSCORE, which Redis does not have: see `docs/time.md`.

use rivermark_commands::fields::Entries;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::query::XRangeByScore;
use rivermark_types::limits::RANGE_BYTES_MAX;
use rivermark_types::{Score, versions};

use super::{QuerySource, View};

/// Entries whose field has a score within the range.
pub(super) fn answer(view: &View<'_>, query: &XRangeByScore) -> Outcome {
    let Some(stream) = view.get(&query.key) else { return Outcome::Entries(Entries::default()) };
    match query.count {
        Some(0) => Outcome::NilArray,
        count => {
            let count = count.unwrap_or(u64::MAX);
            // Sessions store the outcome of a transaction, so it must be the same on replicas of earlier releases.
            let is_strict = matches!(view.source, QuerySource::Transaction { version } if version < versions::PRINTED_TIMES);
            let only = is_strict.then_some(Score::is_strict as fn(&[u8]) -> bool);
            let read = stream.entries.read_by_score(
                &query.field,
                query.start..=query.end,
                only,
                count,
                RANGE_BYTES_MAX,
            );
            read.map_or(Outcome::Rejected(Rejection::RangeTooLarge), Outcome::Entries)
        }
    }
}
