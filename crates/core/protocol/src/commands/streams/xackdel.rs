//! `XACKDEL key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]`

use rivermark_commands::Command;
use rivermark_commands::command::{GroupRef, XAckDel};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::references::ids_and_references;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let target = GroupRef { key: arguments.key()?, group: arguments.group()? };
    let (ids, references) = ids_and_references(&mut arguments)?;
    Ok(Parsed::Command(Command::XAckDel(XAckDel { target, references, ids })))
}
