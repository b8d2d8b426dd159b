//! `XSETID key last-id [ENTRIESADDED n] [FORCE] [MAXDELETEDID id]`

use rivermark_commands::Command;
use rivermark_commands::command::XSetId;
use rivermark_types::EntryId;

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::ids;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let last_id = ids::strict(arguments.text()?)?;
    let mut entries_added = None;
    let mut max_deleted_id = None;
    let mut is_forced = false;
    while arguments.left() > 0 {
        if arguments.option("ENTRIESADDED", 1) {
            let added = u64::try_from(arguments.integer()?);
            entries_added = Some(added.map_err(|_| ReplyError::EntriesAddedNegative)?);
        } else if arguments.option("FORCE", 0) {
            is_forced = true;
        } else if arguments.option("MAXDELETEDID", 1) {
            let id = ids::strict(arguments.text()?)?;
            if last_id < id && !is_forced {
                return Err(ReplyError::SetIdBelowGivenMaxDeleted);
            }
            // 0-0 keeps the current value.
            max_deleted_id = (id != EntryId::MIN).then_some(id);
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok(Parsed::Command(Command::XSetId(XSetId { key, last_id, entries_added, max_deleted_id })))
}
