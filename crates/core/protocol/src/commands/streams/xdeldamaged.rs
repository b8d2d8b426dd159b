//! `XDELDAMAGED key start end`, which does not exist in Redis. See `docs/operating/recovery.md`.

use rivermark_commands::Command;
use rivermark_commands::command::XDelDamaged;

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::ids;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let start = ids::range_start(arguments.text()?)?;
    let end = ids::range_end(arguments.text()?)?;
    arguments.end().map(|()| Parsed::Command(Command::XDelDamaged(XDelDamaged { key, start, end })))
}
