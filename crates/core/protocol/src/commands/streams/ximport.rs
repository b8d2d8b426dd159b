//! `XIMPORT BEGIN|END|IDENTITY|SET|WRITE|HELP ...`, and `XINFO EXPORT`, which returns what XIMPORT SET takes.

use rivermark_commands::Query;
use rivermark_commands::command::{QueueCommand, QueueTable};
use rivermark_types::StreamIdentity;

use super::options::ids;
use super::xadd;
use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::reply_error::ReplyError;

/// `XIMPORT BEGIN key`
pub(super) fn begin(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Command(QueueCommand::SetImporting { key: arguments.key()?, is_importing: true }.into()))
}

/// `XIMPORT END key`
pub(super) fn end(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Command(QueueCommand::SetImporting { key: arguments.key()?, is_importing: false }.into()))
}

/// `XIMPORT IDENTITY key identity`
pub(super) fn identity(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let identity = StreamIdentity::parse(arguments.text()?).ok_or(ReplyError::Syntax)?;
    Ok(Parsed::Command(QueueCommand::SetIdentity { key, identity }.into()))
}

/// `XIMPORT SET key table id [field value ...]`
pub(super) fn set(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let table = table(&mut arguments)?;
    let id = ids::strict(arguments.text()?)?;
    let fields = (arguments.left() > 0).then(|| xadd::fields(&mut arguments)).transpose()?;
    Ok(Parsed::Command(QueueCommand::ImportRow { key, table, id, fields }.into()))
}

/// `XIMPORT WRITE key follower`
pub(super) fn write(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let follower = arguments.at_least(0, ReplyError::Syntax)?;
    Ok(Parsed::Command(QueueCommand::ImportWrite { key, follower }.into()))
}

/// `XINFO EXPORT key table start`
pub(super) fn export(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let table = table(&mut arguments)?;
    let start = ids::range_start(arguments.text()?)?;
    arguments.end().map(|()| Parsed::Query(Query::XInfoExport(key, table, start)))
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "BEGIN <key>",
            "    Suspend the policies of a stream and its groups. A missing stream is created.",
            "END <key>",
            "    Resume them.",
            "IDENTITY <key> <identity>",
            "    Give a stream of a standby the identity that XINFO IDENTITY returned for its original.",
            "SET <key> <DELAYED|FORGED|JOBS <groupname>|ORIGINS <groupname>> <id> [<field> <value> ...]",
            "    Store a row that XINFO EXPORT returned; without fields, remove it.",
            "WRITE <key> <follower>",
            "    Right after MULTI: mark the transaction as that of an import (0), or of a standby's follower.",
        ],
    )
}

fn table(arguments: &mut Arguments<'_>) -> Result<QueueTable, ReplyError> {
    if arguments.option("DELAYED", 1) {
        Ok(QueueTable::Delayed)
    } else if arguments.option("FORGED", 1) {
        Ok(QueueTable::Forged)
    } else if arguments.option("JOBS", 2) {
        arguments.group().map(QueueTable::Jobs)
    } else if arguments.option("ORIGINS", 2) {
        arguments.group().map(QueueTable::Origins)
    } else {
        Err(ReplyError::Syntax)
    }
}
