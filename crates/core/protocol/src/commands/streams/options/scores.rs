//! Bounds of scores in arguments: numbers as ZRANGEBYSCORE parses them, times, and the `-` and `+` of other stream
//! commands.

use rivermark_types::{IsoTime, Score};

use crate::reply_error::ReplyError;

/// The lowest and the highest score of a range, both inclusive. The range is empty if the first is above the second.
pub(crate) type ScoreRange = (Score, Score);

/// Parses both bounds. A time covers a range of moments: as the lower bound it stands for the first of them,
/// as the upper bound for the last, and `(` excludes them all.
pub(crate) fn range(min: &[u8], max: &[u8]) -> Result<ScoreRange, ReplyError> {
    let min = Bound::parse(min)?;
    let max = Bound::parse(max)?;
    let start = if min.is_excluded { min.last.successor() } else { Some(min.first) };
    let end = if max.is_excluded { max.first.predecessor() } else { Some(max.last) };
    // There is no score above infinity or below minus infinity, so the range is empty.
    Ok(start.zip(end).unwrap_or((Score::MAX, Score::MIN)))
}

/// The scores that one bound covers.
struct Bound {
    is_excluded: bool,
    first: Score,
    last: Score,
}

impl Bound {
    fn parse(text: &[u8]) -> Result<Self, ReplyError> {
        let (is_excluded, text) = match text.strip_prefix(b"(") {
            Some(text) => (true, text),
            None => (false, text),
        };
        let (first, last) = match (score(text), IsoTime::parse(text)) {
            (Some(score), _) => (score, score),
            (None, Some(time)) => (time.first_score(), time.last_score()),
            (None, None) => return Err(ReplyError::InvalidScore),
        };
        Ok(Self { is_excluded, first, last })
    }
}

/// Parses a number, or `-` and `+`, the lowest and the highest score.
fn score(text: &[u8]) -> Option<Score> {
    match text {
        b"-" => Some(Score::MIN),
        b"+" => Some(Score::MAX),
        _ => Score::parse_number(text),
    }
}
