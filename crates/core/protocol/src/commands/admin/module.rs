//! `MODULE LIST|HELP`. There are no modules, but dashboards ask for them when they connect.

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::reply_error::ReplyError;
use crate::resp::Frame;

pub(crate) fn list(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Reply(Frame::Array(Vec::new())))
}

pub(crate) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(&arguments, &["LIST", "    Return the loaded modules: none."])
}
