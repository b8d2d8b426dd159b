//! Loads a stream from a backup, piece by piece.
//!
//! The machine keeps no state about a restore. Its progress follows from the stream itself.

use rivermark_commands::command::Load;
use rivermark_commands::{BlobResult, Outcome, Rejection};

use super::rename::put;
use super::{Change, integer};
use crate::backup::{counters, empty_stream, extend, record_count, totals};
use crate::snapshot::{records_version, split_records};
use crate::stream::Stream;

pub(super) fn apply(change: &mut Change<'_>, load: &Load) -> BlobResult<Outcome> {
    let Ok(records) = split_records(&load.records).collect::<Result<Vec<_>, _>>() else {
        return Ok(Outcome::Rejected(Rejection::PayloadInvalid));
    };
    let end = load.position.saturating_add(records.len() as u64);
    let existing = change.keyspace.get(&load.key);
    let held = existing.map_or(0, record_count);
    if existing.is_some_and(|stream| counters(stream) != load.counters) {
        return Ok(Outcome::Rejected(Rejection::KeyExists));
    }
    let adds_up = |stream: &Stream| load.totals.is_none_or(|expected| totals(stream) == expected);
    if held != load.position {
        return if held >= end && existing.is_some_and(adds_up) {
            Ok(integer(held))
        } else {
            Ok(Outcome::Rejected(Rejection::KeyExists))
        };
    }
    // Replicas of earlier releases cannot read such records.
    if change.version() < records_version(&load.records) {
        return Ok(Outcome::Rejected(Rejection::PayloadInvalid));
    }
    // The records go into a copy, which shares its contents, so that a bad one changes nothing.
    let copy = match existing {
        Some(stream) => {
            // Indexes of fields would miss the new entries. The next read builds them again.
            drop(stream.entries.take_indexes());
            stream.clone()
        }
        None => empty_stream(load.counters),
    };
    let mut stream = match extend(&load.key, copy, &records, change.context) {
        Ok(stream) => stream,
        Err(error) => return error.into_rejection(),
    };
    if !adds_up(&stream) {
        return Ok(Outcome::Rejected(Rejection::KeyExists));
    }
    stream.deadline = stream.deadline.or(load.deadline);
    // Policies would change the stream between its pieces, or create a dead-letter stream that is yet to be restored.
    if stream.has_policies() {
        stream.change_policy(|state| state.suspended_since = Some(change.stamp));
    }
    put(change, &load.key, stream);
    Ok(integer(end))
}
