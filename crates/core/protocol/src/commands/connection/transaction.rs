//! MULTI, EXEC, DISCARD, WATCH, UNWATCH. The server checks whether the connection's state allows them.

use crate::commands::args::Arguments;
use crate::commands::parsed::{ConnectionCommand, Parsed};
use crate::reply_error::ReplyError;

pub(crate) fn multi(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Multi))
}

pub(crate) fn exec(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Exec))
}

pub(crate) fn discard(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Discard))
}

/// `WATCH key [key ...]`
pub(crate) fn watch(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Watch(arguments.keys()?)))
}

pub(crate) fn unwatch(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Unwatch))
}
