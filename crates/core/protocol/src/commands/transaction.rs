//! MULTI, EXEC, DISCARD, WATCH, UNWATCH. The server checks whether the connection's state allows them.

use super::args::Arguments;
use super::parsed::{ConnectionCommand, Parsed};
use crate::reply_error::ReplyError;

pub(super) fn multi(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Multi))
}

pub(super) fn exec(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Exec))
}

pub(super) fn discard(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Discard))
}

/// `WATCH key [key ...]`
pub(super) fn watch(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Watch(arguments.keys()?)))
}

pub(super) fn unwatch(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Unwatch))
}
