//! Loads a stream or a value from a backup, piece by piece.
//!
//! The progress of a restore follows from the stream itself.

use bytes::Bytes;
use rivermark_commands::command::Load;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_commands::{BlobResult, Outcome, Rejection};
use rivermark_types::versions;

use super::Change;
use super::rename::put;
use crate::backup::{counters, empty_stream, extend, record_count, totals};
use crate::keyspace::object::ObjectRef;
use crate::queries::integer;
use crate::snapshot::value_records::{ValueRestore, contents_from, member_of, record_count_of};
use crate::snapshot::{records_version, split_records};
use crate::stream::Stream;
use crate::value::Value;
use crate::value::member::Member;

pub(super) fn apply(change: &mut Change<'_>, load: &Load) -> BlobResult<Outcome> {
    let Ok(records) = split_records(&load.records).collect::<Result<Vec<_>, _>>() else {
        return Ok(Outcome::Rejected(Rejection::PayloadInvalid));
    };
    match (change.keyspace.object(&load.key).map(ObjectRef::key_type), load.value_type) {
        (None | Some(KeyType::Stream), None) => {}
        (existing, Some(kind)) if existing.is_none_or(|existing| existing == KeyType::Value(kind)) => {
            return Ok(load_value(change, load, kind, &records).unwrap_or_else(Outcome::Rejected));
        }
        _ => return Ok(Outcome::Rejected(Rejection::KeyExists)),
    }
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
    // A follower cannot continue its copy of the earlier pieces, because that already has the final last id.
    stream.identity = None;
    // Policies would change the stream between its pieces, or create a dead-letter stream that is yet to be restored.
    if stream.has_policies() {
        stream.change_policy(|state| state.suspended_since = Some(change.stamp));
    }
    put(change, &load.key, stream);
    Ok(integer(end))
}

fn load_value(
    change: &mut Change<'_>,
    load: &Load,
    kind: ValueType,
    records: &[Bytes],
) -> Result<Outcome, Rejection> {
    let value = change.keyspace.value(&load.key).cloned().unwrap_or_else(|| Value::empty(kind));
    let adds_up = |value: &Value| load.totals.is_none_or(|totals| totals.entries == value.length() as u64);
    if change.version() < versions::FIELD_DEADLINES
        && records_version(&load.records) >= versions::FIELD_DEADLINES
    {
        return Err(Rejection::PayloadInvalid);
    }
    let held = record_count_of(&value);
    if held != load.position {
        // A value has no counters, so only its contents tell a repeated load from a client's write.
        let own =
            contents_from(&value, load.position as usize).take(records.len()).map(|record| record.encoded());
        let is_repeat = held > load.position && own.eq(records.iter().map(|it| &it[..])) && adds_up(&value);
        if is_repeat {
            return Ok(integer(held));
        }
        return repeated_after_expiry(change, load, &value, records).ok_or(Rejection::KeyExists);
    }
    let Ok(mut value) = ValueRestore::extend(value.clone(), records) else {
        return repeated_after_expiry(change, load, &value, records).ok_or(Rejection::PayloadInvalid);
    };
    if !adds_up(&value) {
        return Err(Rejection::KeyExists);
    }
    value.set_deadline(value.deadline().or(load.deadline));
    value.suspend_field_expiry(load.totals.is_none());
    let held = record_count_of(&value);
    if value.length() > 0 {
        change.keyspace.remove_with_dead_letters(&load.key);
        put(change, &load.key, value);
        // The loads of a merge have no totals.
        if load.totals.is_some() && kind != ValueType::String {
            change.keyspace.merged.record_load(&load.key);
        }
    }
    Ok(integer(held))
}

/// Once a hash is complete, its fields begin to expire, and the positions of the others change. Returns the outcome for a piece that
/// the hash has, apart from such fields.
fn repeated_after_expiry(
    change: &Change<'_>,
    load: &Load,
    value: &Value,
    records: &[Bytes],
) -> Option<Outcome> {
    let is_complete = value.field_deadlines().is_none_or(|deadlines| !deadlines.is_suspended);
    let is_hash = value.value_type() == ValueType::Hash && change.version() >= versions::FIELD_DEADLINES;
    let is_smaller = load.totals.is_none_or(|totals| (value.length() as u64) < totals.entries);
    let is_kept = |member: Member| member.view().has_expired(change.stamp) || value.has_field(member.view());
    let is_repeat = is_hash && is_complete && is_smaller && records.iter().filter_map(member_of).all(is_kept);
    is_repeat.then(|| integer(load.position + records.len() as u64))
}
