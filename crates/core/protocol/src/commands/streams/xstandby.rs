//! `XSTANDBY CHANGES|FOLLOW|REPORT|INFO|PROMOTE|HELP ...`

use std::collections::BTreeMap;

use rivermark_types::{ShardId, UnixMillis};

use crate::ReplyError;
use crate::commands::args::Arguments;
use crate::commands::parsed::{NodeCommand, Parsed, StandbyRequest};

/// Every node keeps the texts of a standby. The longest one lists the losses of all shards of the source.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// `XSTANDBY CHANGES [shard index ...]`
pub(super) fn changes(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let mut after = BTreeMap::new();
    while arguments.left() >= 2 {
        let shard = number(&mut arguments)?.try_into().map_err(|_| ReplyError::Syntax)?;
        after.insert(ShardId::new(shard), number(&mut arguments)?);
    }
    arguments.end().map(|()| request(StandbyRequest::Changes(after)))
}

/// `XSTANDBY FOLLOW follower epoch address cluster-id selection losses`
pub(super) fn follow(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(request(StandbyRequest::Follow {
        follower: arguments.at_least(1, ReplyError::Syntax)?,
        seen_epoch: number(&mut arguments)?,
        address: text(&mut arguments)?,
        cluster_id: text(&mut arguments)?,
        selection: text(&mut arguments)?,
        losses: text(&mut arguments)?,
    }))
}

/// `XSTANDBY REPORT follower complete-at lag problem`
pub(super) fn report(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(request(StandbyRequest::Report {
        follower: arguments.at_least(1, ReplyError::Syntax)?,
        complete_at: Some(number(&mut arguments)?).filter(|ms| *ms > 0).map(UnixMillis::new),
        lag_ms: number(&mut arguments)?,
        problem: text(&mut arguments)?,
    }))
}

/// `XSTANDBY INFO`
pub(super) fn info(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    arguments.end().map(|()| request(StandbyRequest::Info))
}

/// `XSTANDBY PROMOTE [FORCE]`
pub(super) fn promote(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let is_forced = arguments.option("FORCE", 0);
    arguments.end().map(|()| request(StandbyRequest::Promote { is_forced }))
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "CHANGES [<shard> <index> ...]",
            "    List the keys that have changed since an earlier reply.",
            "FOLLOW <follower> <epoch> <address> <cluster-id> <selection> <losses>",
            "    Make this cluster a standby, to which only this follower may write.",
            "INFO",
            "    Show the role of this cluster, its source, and the age of its copy.",
            "PROMOTE [FORCE]",
            "    Stop the follower, resume all queues, and accept writes. FORCE accepts an incomplete copy.",
            "REPORT <follower> <complete-at> <lag> <problem>",
            "    Record the progress of the follower.",
        ],
    )
}

fn number(arguments: &mut Arguments<'_>) -> Result<u64, ReplyError> {
    arguments.at_least(0, ReplyError::Syntax)
}

/// Statuses print these texts, so they have no control characters.
fn text(arguments: &mut Arguments<'_>) -> Result<String, ReplyError> {
    let text = arguments.text()?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(ReplyError::Syntax);
    }
    Ok(String::from_utf8_lossy(text).replace(char::is_control, " "))
}

fn request(request: StandbyRequest) -> Parsed {
    Parsed::Node(NodeCommand::Standby(Box::new(request)))
}
