//! The commands that change a value. Each type of collection has its own in `value/`.

pub(super) mod lock;
mod string;

use rivermark_commands::command::{
    HashWrite, ListWrite, SetCondition, SetWrite, SortedSetWrite, StringWrite, ValueCommand, ValueWrite,
};
use rivermark_commands::value::ValueType;
use rivermark_commands::{BlobResult, Outcome, Rejection, dead_letter};
use rivermark_types::StreamKey;

use super::Change;
use crate::needs::demand::Demands;
use crate::queries::View;
use crate::stream::entries::Span;
use crate::value::Value;

pub(super) fn apply(change: &mut Change<'_>, command: &ValueCommand) -> BlobResult<Outcome> {
    let kind = match &command.write {
        ValueWrite::String(_) if replaces_streams(command) && has_dead_letters(change, &command.key)? => {
            return Ok(Outcome::Rejected(Rejection::HoldsDeadLetters));
        }
        ValueWrite::String(write) => {
            return Ok(string::apply(change, &command.key, write).unwrap_or_else(Outcome::Rejected));
        }
        ValueWrite::Hash(_) => ValueType::Hash,
        ValueWrite::Set(_) => ValueType::Set,
        ValueWrite::SortedSet(_) => ValueType::SortedSet,
        ValueWrite::List(_) => ValueType::List,
    };
    Ok(change_collection(change, command, kind).unwrap_or_else(Outcome::Rejected))
}

fn replaces_streams(command: &ValueCommand) -> bool {
    matches!(&command.write, ValueWrite::String(StringWrite::Set(set)) if set.condition != SetCondition::IfMissing)
}

/// Dead letters become a stream whenever a value at their key is deleted or expires, and its program does not expect that.
fn has_dead_letters(change: &Change<'_>, key: &StreamKey) -> BlobResult<bool> {
    let (Some(stream), mut found) = (change.keyspace.get(key), false) else { return Ok(false) };
    stream.entries.visit(Span::LAST, change.context.blobs, |entry| {
        found = dead_letter::own_count(entry.fields().collect::<Vec<_>>().into_iter()).is_some();
        false
    })?;
    Ok(found)
}

pub(super) fn demand<'a>(demands: &mut Demands<'a>, command: &'a ValueCommand) {
    if replaces_streams(command) {
        demands.on(&command.key).spans.push(Span::LAST);
    }
}

/// A missing key counts as an empty collection, and one that is emptied is removed.
fn change_collection(
    Change { keyspace, .. }: &mut Change<'_>,
    ValueCommand { key, write }: &ValueCommand,
    kind: ValueType,
) -> Result<Outcome, Rejection> {
    let wrong_type = || Rejection::WrongType(key.detached());
    let apply = |value: &mut Value| {
        let written =
            value.change_collection(|it| it.write(write)).flatten().unwrap_or_else(|| Err(wrong_type()));
        let is_changed = matches!(written, Ok((_, true)));
        ((written, value.length() == 0), is_changed)
    };
    let written = match keyspace.change_value(key, apply) {
        Some((written, is_empty)) => {
            if is_empty {
                keyspace.remove(key);
            }
            written
        }
        None if keyspace.get(key).is_some() => Err(wrong_type()),
        None => {
            let mut value = Value::empty(kind);
            let ((written, is_empty), _) = apply(&mut value);
            if !is_empty {
                keyspace.put(key, value.into());
            }
            written
        }
    };
    written.map(|(outcome, _)| outcome)
}

pub(super) fn steps(view: &View<'_>, ValueCommand { key, write }: &ValueCommand) -> u64 {
    /// Unpacking a small collection and packing it again.
    const FIXED_STEPS: usize = 4;
    let named = match write {
        ValueWrite::Hash(HashWrite::Set { pairs, .. }) => pairs.len(),
        ValueWrite::SortedSet(SortedSetWrite::Add(_, members)) => members.len(),
        ValueWrite::Hash(HashWrite::Delete(names))
        | ValueWrite::Set(SetWrite::Add(names) | SetWrite::Remove(names))
        | ValueWrite::SortedSet(SortedSetWrite::Remove(names))
        | ValueWrite::List(ListWrite::PushFront(names) | ListWrite::PushBack(names)) => names.len(),
        ValueWrite::String(_) => return 1,
        _ => 1,
    };
    let visited = view.value(key).and_then(Value::as_large).map_or(0, |it| it.visited_by(write));
    (FIXED_STEPS + named + visited) as u64
}
