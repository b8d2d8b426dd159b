//! `XINFO STREAM|GROUPS|CONSUMERS|COUNT|IDENTITY|POLICY|HELP ...`

use rivermark_commands::Query;
use rivermark_commands::query::{XInfoConsumers, XInfoStreamFull};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::ids;
use crate::reply_error::ReplyError;

/// How many items of each list FULL shows if COUNT is not given.
const FULL_COUNT_DEFAULT: u64 = 10;

/// `XINFO STREAM key [FULL [COUNT n]]`
pub(super) fn stream(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let mut count = FULL_COUNT_DEFAULT;
    match arguments.left() {
        0 => return Ok(Parsed::Query(Query::XInfoStream(key))),
        1 | 3 if arguments.option("FULL", 0) => {}
        _ => return Err(arguments.subcommand_syntax()),
    }
    if arguments.left() > 0 {
        if !arguments.option("COUNT", 1) {
            return Err(arguments.subcommand_syntax());
        }
        count = u64::try_from(arguments.integer()?).unwrap_or(FULL_COUNT_DEFAULT);
    }
    Ok(Parsed::Query(Query::XInfoStreamFull(XInfoStreamFull { key, count })))
}

/// `XINFO GROUPS key`
pub(super) fn groups(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::XInfoGroups(arguments.key()?)))
}

/// `XINFO CONSUMERS key group`
pub(super) fn consumers(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let group = arguments.group()?;
    Ok(Parsed::Query(Query::XInfoConsumers(XInfoConsumers { key, group })))
}

/// `XINFO COUNT key start end`
pub(super) fn count(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let start = ids::range_start(arguments.text()?)?;
    let end = ids::range_end(arguments.text()?)?;
    Ok(Parsed::Query(Query::XInfoCount(key, start, end)))
}

/// `XINFO IDENTITY key`
pub(super) fn identity(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::XInfoIdentity(arguments.key()?)))
}

/// `XINFO POLICY key [group]`
pub(super) fn policy(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    match arguments.left() {
        0 => Ok(Parsed::Query(Query::XInfoPolicy(key, None))),
        1 => Ok(Parsed::Query(Query::XInfoPolicy(key, Some(arguments.group()?)))),
        2 => match (arguments.group()?, arguments.option("ACCOUNT", 0)) {
            (group, true) => Ok(Parsed::Query(Query::XInfoAccount(key, group))),
            (_, false) => Err(arguments.subcommand_syntax()),
        },
        _ => Err(arguments.subcommand_syntax()),
    }
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "CONSUMERS <key> <groupname>",
            "    Show the consumers of a group.",
            "COUNT <key> <start> <end>",
            "    Show the number of entries in a range of ids.",
            "EXPORT <key> <DELAYED|FORGED|JOBS <groupname>|ORIGINS <groupname>> <start>",
            "    Show a page of the rows that XIMPORT SET takes.",
            "GROUPS <key>",
            "    Show the groups of a stream.",
            "IDENTITY <key>",
            "    Show the identity of a stream, which RENAME does not change.",
            "POLICY <key> [<groupname> [ACCOUNT]]",
            "    Show what a stream or a group does by itself, or what became of the group's entries.",
            "STREAM <key> [FULL [COUNT <count>]]",
            "    Show a stream; with FULL its entries, groups and pending entries too.",
        ],
    )
}
