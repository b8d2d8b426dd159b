//! `XRANGE key start end [COUNT n] [DELAYED]` and `XREVRANGE key end start [COUNT n] [DELAYED]`

use rivermark_commands::Query;
use rivermark_commands::query::{Direction, XRange};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::ids;
use crate::reply_error::ReplyError;

pub(super) fn parse(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    range(arguments, Direction::Forward)
}

pub(super) fn parse_reverse(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    range(arguments, Direction::Backward)
}

fn range(mut arguments: Arguments<'_>, direction: Direction) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let first = arguments.text()?;
    let second = arguments.text()?;
    let (start, end) = match direction {
        Direction::Forward => (first, second),
        Direction::Backward => (second, first),
    };
    let start = ids::range_start(start)?;
    let end = ids::range_end(end)?;
    let mut count = None;
    let mut query: fn(XRange) -> Query = Query::XRange;
    while arguments.left() > 0 {
        if arguments.option("COUNT", 1) {
            count = Some(u64::try_from(arguments.integer()?).unwrap_or(0));
        } else if arguments.option("DELAYED", 0) {
            query = Query::XRangeDelayed;
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok(Parsed::Query(query(XRange { key, start, end, count, direction })))
}
