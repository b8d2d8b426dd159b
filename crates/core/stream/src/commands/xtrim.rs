//! XTRIM.

use rivermark_commands::command::{Slice, XTrim};
use rivermark_commands::outcome::Outcome;
use rivermark_types::EntryId;

use super::{Change, integer, unfinished};
use crate::stream::trim::{trim, trim_slice};

/// Trims a stream and returns how many entries were removed.
pub(super) fn apply(change: &mut Change<'_>, command: &XTrim) -> Outcome {
    let version = change.version();
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Outcome::Integer(0) };
    let removed = trim(&mut stream, &command.trim, change.settings, version);
    if removed > 0 {
        stream.touch();
    }
    integer(removed)
}

pub(super) fn apply_slice(change: &mut Change<'_>, command: &XTrim, from: EntryId) -> Outcome {
    let version = change.version();
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else { return Outcome::Integer(0) };
    let (removed, next) = trim_slice(&mut stream, &command.trim, change.settings, version, from);
    if removed > 0 {
        stream.touch();
    }
    let Some((trim, from)) = next else { return integer(removed) };
    unfinished(removed, Slice::Trim { trim: XTrim { key: command.key.detached(), trim }, from })
}
