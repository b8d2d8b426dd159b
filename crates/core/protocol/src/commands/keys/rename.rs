//! `RENAME|RENAMENX key newkey`, `COPY source destination [DB n] [REPLACE]`, `DUMP key`,
//! `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ n]`

use rivermark_commands::command::{CopyKey, Deadline, IfExists, Rename, Restore};
use rivermark_commands::{Command, Query};
use rivermark_types::{DatabaseIndex, StreamKey};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::reply_error::ReplyError;

pub(crate) fn rename(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    renamed(arguments, IfExists::Replace)
}

pub(crate) fn rename_if_free(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    renamed(arguments, IfExists::Keep)
}

fn renamed(mut arguments: Arguments<'_>, if_exists: IfExists) -> Result<Parsed, ReplyError> {
    let from = arguments.key()?;
    let to = arguments.key()?;
    Ok(Parsed::Command(Command::Rename(Rename { from, to, if_exists })))
}

pub(crate) fn copy(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let from = arguments.key()?;
    let name = arguments.bytes()?;
    let mut database = arguments.database();
    let mut if_exists = IfExists::Keep;
    while arguments.left() > 0 {
        if arguments.option("REPLACE", 0) {
            if_exists = IfExists::Replace;
        } else if arguments.option("DB", 1) {
            let index = arguments.integer()?;
            let index = u8::try_from(index).ok().and_then(DatabaseIndex::new);
            database = index.ok_or(ReplyError::DatabaseOutOfRange)?;
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    let to = StreamKey::new(database, name);
    if from == to {
        return Err(ReplyError::SameKey);
    }
    Ok(Parsed::Command(Command::Copy(CopyKey { from, to, if_exists })))
}

pub(crate) fn dump(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::Dump(arguments.key()?)))
}

/// IDLETIME and FREQ are validated as in Redis, but have no effect, because neither is tracked.
pub(crate) fn restore(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let ttl = arguments.text()?;
    let payload = arguments.bytes()?;
    let mut if_exists = IfExists::Keep;
    let mut absolute = false;
    let mut idle = false;
    let mut frequency = false;
    while arguments.left() > 0 {
        if arguments.option("REPLACE", 0) {
            if_exists = IfExists::Replace;
        } else if arguments.option("ABSTTL", 0) {
            absolute = true;
        } else if !frequency && arguments.option("IDLETIME", 1) {
            idle = true;
            if arguments.integer()? < 0 {
                return Err(ReplyError::RestoreIdleTime);
            }
        } else if !idle && arguments.option("FREQ", 1) {
            frequency = true;
            if !(0..=255).contains(&arguments.integer()?) {
                return Err(ReplyError::RestoreFrequency);
            }
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    let ttl = rivermark_types::parse_integer(ttl).ok_or(ReplyError::NotAnInteger)?;
    let deadline = match ttl {
        ..0 => return Err(ReplyError::RestoreTimeToLive),
        0 => None,
        ms if absolute => Some(Deadline::AtUnixMs(ms)),
        ms => Some(Deadline::InMs(ms)),
    };
    Ok(Parsed::Command(Command::Restore(Restore { key, deadline, payload, if_exists })))
}
