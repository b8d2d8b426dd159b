//! `XSTANDBY CHANGES|POINT|READ|FOLLOW|STAGE|COMMIT|RENAME|REPORT|ARCHIVED|INFO|PROMOTE|HELP ...`

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::command::{IfExists, Rename};
use rivermark_types::{ShardId, Stamp, UnixMillis};

use crate::ReplyError;
use crate::commands::args::Arguments;
use crate::commands::parsed::{NodeCommand, Parsed, StandbyRequest};

/// Every node keeps the texts of a standby. The longest ones have a few words for each shard of the source.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// `XSTANDBY CHANGES [shard index[@stamp] ...]`
pub(super) fn changes(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let mut after = BTreeMap::new();
    while arguments.left() >= 2 {
        let shard = number(&mut arguments)?.try_into().map_err(|_| ReplyError::Syntax)?;
        after.insert(ShardId::new(shard), position(arguments.text()?).ok_or(ReplyError::Syntax)?);
    }
    arguments.end().map(|()| request(StandbyRequest::Changes(after)))
}

/// A stamp is written as `epoch-ms`.
fn position(word: &[u8]) -> Option<(u64, Option<Stamp>)> {
    let word = str::from_utf8(word).ok()?;
    let Some((index, stamp)) = word.split_once('@') else { return Some((word.parse().ok()?, None)) };
    let (epoch, ms) = stamp.split_once('-')?;
    Some((
        index.parse().ok()?,
        Some(Stamp { epoch: epoch.parse().ok()?, at: UnixMillis::new(ms.parse().ok()?) }),
    ))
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

/// `XSTANDBY RENAME key new-key follower`
pub(super) fn rename(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let rename = Rename { from: arguments.key()?, to: arguments.key()?, if_exists: IfExists::Replace };
    let follower = arguments.at_least(1, ReplyError::Syntax)?;
    Ok(Parsed::Node(NodeCommand::FollowerRename { rename: Box::new(rename), follower }))
}

/// `XSTANDBY REPORT follower complete-at|KEEP lag problem [cursor [warning]]`
pub(super) fn report(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let report = StandbyRequest::Report {
        follower: arguments.at_least(1, ReplyError::Syntax)?,
        complete_at: if arguments.option("KEEP", 0) {
            None
        } else {
            Some(Some(number(&mut arguments)?).filter(|ms| *ms > 0).map(UnixMillis::new))
        },
        lag_ms: number(&mut arguments)?,
        problem: text(&mut arguments)?,
        cursor: if arguments.left() > 0 { text(&mut arguments)? } else { String::new() },
        warning: if arguments.left() > 0 { text(&mut arguments)? } else { String::new() },
    };
    arguments.end().map(|()| request(report))
}

/// `XSTANDBY POINT request [pattern ...]`
pub(super) fn point(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(request(StandbyRequest::Point(bytes(&mut arguments)?, patterns(arguments)?)))
}

/// `XSTANDBY READ request [pattern ...]`
pub(super) fn read(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(request(StandbyRequest::Read(bytes(&mut arguments)?, patterns(arguments)?)))
}

/// `XSTANDBY STAGE request`
pub(super) fn stage(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(request(StandbyRequest::Stage(bytes(&mut arguments)?)))
}

/// `XSTANDBY COMMIT request [RESTORING]`
pub(super) fn commit(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let commit = StandbyRequest::Commit {
        request: bytes(&mut arguments)?,
        has_unfinished_restore: arguments.option("RESTORING", 0),
    };
    arguments.end().map(|()| request(commit))
}

fn bytes(arguments: &mut Arguments<'_>) -> Result<Bytes, ReplyError> {
    arguments.text().map(Bytes::copy_from_slice)
}

fn patterns(mut arguments: Arguments<'_>) -> Result<Vec<Bytes>, ReplyError> {
    (0..arguments.left()).map(|_| bytes(&mut arguments)).collect()
}

/// `XSTANDBY ARCHIVED YES|NO`
pub(super) fn archived(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let is_archived = arguments.option("YES", 0);
    if !is_archived && !arguments.option("NO", 0) {
        return Err(ReplyError::Syntax);
    }
    Ok(request(StandbyRequest::Archived(is_archived)))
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
            "ARCHIVED <YES|NO>",
            "    Record whether the source has an archive, so that a promoted standby asks for one.",
            "CHANGES [<shard> <index>[@<stamp>] ...]",
            "    List the keys that have changed since an earlier reply.",
            "COMMIT <request> [RESTORING]",
            "    Make the staged point the standby's copy. RESTORING says that a restore into the source was unfinished.",
            "FOLLOW <follower> <epoch> <address> <cluster-id> <selection> <losses>",
            "    Make this cluster a standby, to which only this follower may write.",
            "INFO",
            "    Show the role of this cluster, its source, and the age of its copy.",
            "POINT <request> [<pattern> ...]",
            "    Keep the state of all shards at this instant for a follower.",
            "PROMOTE [FORCE]",
            "    Stop the follower, resume all queues, and accept writes. FORCE accepts an incomplete copy.",
            "READ <request> [<pattern> ...]",
            "    Return the changes up to a point, or the fingerprints of keys.",
            "RENAME <key> <newkey> <follower>",
            "    Rename a key for the follower, also between shards.",
            "REPORT <follower> <complete-at>|KEEP <lag> <problem> [<cursor> [<warning>]]",
            "    Record the progress of the follower.",
            "STAGE <request>",
            "    Apply changes that nobody sees until their point is committed.",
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
        return Err(ReplyError::StandbyTextTooLong);
    }
    Ok(String::from_utf8_lossy(text).replace(char::is_control, " "))
}

fn request(request: StandbyRequest) -> Parsed {
    Parsed::Node(NodeCommand::Standby(Box::new(request)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_an_index_with_or_without_a_stamp() {
        assert_eq!(position(b"7"), Some((7, None)));
        assert_eq!(position(b"7@1-20"), Some((7, Some(Stamp { epoch: 1, at: UnixMillis::new(20) }))));
        for invalid in ["", "-1", "7@", "7@20", "7@1-", "7@4294967296-1"] {
            assert_eq!(position(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
