//! `XLEN key`

use rivermark_commands::Query;

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::XLen(arguments.key()?)))
}
