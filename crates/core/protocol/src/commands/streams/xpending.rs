//! `XPENDING key group [[IDLE ms] start end count [consumer]]`

use rivermark_commands::Query;
use rivermark_commands::query::{PendingRange, PendingSummary};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::ids;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let group = arguments.group()?;
    match arguments.left() {
        0 => return Ok(Parsed::Query(Query::XPendingSummary(PendingSummary { key, group }))),
        3..=6 => {}
        _ => return Err(ReplyError::Syntax),
    }
    let mut min_idle_ms = 0;
    if arguments.option("IDLE", 0) {
        min_idle_ms = u64::try_from(arguments.integer()?).unwrap_or(0);
        if arguments.left() < 3 {
            return Err(ReplyError::Syntax);
        }
    }
    let start = arguments.text()?;
    let end = arguments.text()?;
    let count = u64::try_from(arguments.integer()?).unwrap_or(0);
    let start = ids::range_start(start)?;
    let end = ids::range_end(end)?;
    let consumer = if arguments.left() > 0 { Some(arguments.consumer()?) } else { None };
    let range = PendingRange { key, group, min_idle_ms, start, end, count, consumer };
    Ok(Parsed::Query(Query::XPendingRange(range)))
}
