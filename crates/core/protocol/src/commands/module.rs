//! `MODULE LIST|HELP`. There are no modules, but dashboards ask for them when they connect.

use super::args::Arguments;
use super::parsed::Parsed;
use crate::reply_error::ReplyError;
use crate::resp::Frame;

pub(super) fn list(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Reply(Frame::Array(Vec::new())))
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    super::help::reply(&arguments, &["LIST", "    Return the loaded modules: none."])
}
