//! `XACK key group id [id ...]`
//!
//! The ids are parsed before the key is looked up, so an invalid one is an error even if the key does not exist.

use rivermark_commands::Command;
use rivermark_commands::command::{GroupRef, XAck};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::ids;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let target = GroupRef { key: arguments.key()?, group: arguments.group()? };
    let ids = ids::entry_list(&mut arguments)?;
    Ok(Parsed::Command(Command::XAck(XAck { target, ids })))
}
