//! `XRANGEBYSCORE key min max [BY field] [COUNT n]`, which does not exist in Redis. See `docs/reference/commands.md`.

use bytes::Bytes;
use rivermark_commands::Query;
use rivermark_commands::query::XRangeByScore;

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::scores;
use crate::reply_error::ReplyError;

/// The field that is used without BY.
const FIELD_DEFAULT: &[u8] = b"run_at";

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let min = arguments.text()?;
    let max = arguments.text()?;
    let (start, end) = scores::range(min, max)?;
    let mut field = Bytes::from_static(FIELD_DEFAULT);
    let mut count = None;
    while arguments.left() > 0 {
        if arguments.option("BY", 1) {
            field = arguments.bytes()?;
        } else if arguments.option("COUNT", 1) {
            count = Some(u64::try_from(arguments.integer()?).unwrap_or(0));
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok(Parsed::Query(Query::XRangeByScore(XRangeByScore { key, field, start, end, count })))
}
