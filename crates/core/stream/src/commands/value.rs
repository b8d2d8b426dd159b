//! The commands that change a value. Each type of collection has its own in `value/`.

mod bounded_increment;
pub(super) mod lock;
pub(super) mod multi_key;
mod string;

use std::cell::Cell;

use rivermark_commands::command::{
    ListWrite, SetCondition, SortedSetWrite, StringWrite, ValueCommand, ValueWrite,
};
use rivermark_commands::value::End;
use rivermark_commands::{BlobResult, Outcome, Rejection, dead_letter};
use rivermark_types::StreamKey;

use super::Change;
use super::expire::fields;
use crate::keyspace::flows::LengthChange;
use crate::needs::access::Accesses;
use crate::sizes::steps_of_bytes;
use crate::stream::entries::Span;
use crate::value::{Value, hyperloglog};
use crate::view::View;

pub(super) fn apply(change: &mut Change<'_>, command: &ValueCommand) -> BlobResult<Outcome> {
    let result = match &command.write {
        ValueWrite::String(_) if replaces_streams(command) && has_dead_letters(change, &command.key)? => {
            Err(Rejection::HoldsDeadLetters)
        }
        ValueWrite::String(write) => string::apply(change, &command.key, write),
        write @ ValueWrite::Hash(of_hash) => {
            fields::remove_before(change, &command.key, of_hash);
            change_collection(change, &command.key, write)
        }
        write => change_collection(change, &command.key, write),
    };
    Ok(result.unwrap_or_else(Outcome::Rejected))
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

pub(super) fn access<'a>(accesses: &mut Accesses<'a>, command: &'a ValueCommand) {
    if replaces_streams(command) {
        accesses.on(&command.key).spans.push(Span::LAST);
    }
}

/// A missing key counts as an empty collection, and one that is emptied is removed.
fn change_collection(
    Change { keyspace, effects, stamp, .. }: &mut Change<'_>,
    key: &StreamKey,
    write: &ValueWrite,
) -> Result<Outcome, Rejection> {
    let wrong_type = || Rejection::WrongType(key.detached());
    let lengths = Cell::new((0, 0));
    let apply = |value: &mut Value| {
        let before = value.length();
        let written = value
            .change_collection(|it| it.write(write, *stamp))
            .flatten()
            .unwrap_or_else(|| Err(wrong_type()));
        lengths.set((before, value.length()));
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
            let mut value = Value::empty(write.value_type());
            let ((written, is_empty), _) = apply(&mut value);
            if !is_empty {
                keyspace.put(key, value.into());
            }
            written
        }
    };
    if write.value_type().has_blocking_pops() && written.is_ok() && !keyspace.is_scratch {
        let (before, after) = lengths.get();
        let change = LengthChange { kind: write.value_type(), before, after, popped_end: popped_end(write) };
        keyspace.flows.record(key, change, *stamp);
        match (write, before) {
            (ValueWrite::List(ListWrite::Pop(end, _)), _) => keyspace.list_ends.record_pop(key, *end),
            (ValueWrite::List(ListWrite::PushFront(_)), 0) => {
                keyspace.list_ends.record_first_push(key, End::Front)
            }
            (ValueWrite::List(ListWrite::PushBack(_)), 0) => {
                keyspace.list_ends.record_first_push(key, End::Back)
            }
            _ => {}
        }
    }
    let may_add_elements = write.properties().needs_memory;
    if write.value_type().has_blocking_pops() && may_add_elements && matches!(written, Ok((_, true))) {
        // This wakes blocked pops.
        effects.entry_added(key);
    }
    written.map(|(outcome, _)| outcome)
}

fn popped_end(write: &ValueWrite) -> Option<End> {
    match write {
        ValueWrite::List(ListWrite::Pop(end, _)) => Some(*end),
        ValueWrite::SortedSet(SortedSetWrite::PopMin(_)) => Some(End::Front),
        ValueWrite::SortedSet(SortedSetWrite::PopMax(_)) => Some(End::Back),
        _ => None,
    }
}

pub(super) fn steps(view: &View<'_>, ValueCommand { key, write }: &ValueCommand) -> u64 {
    /// Searching and copying a packed collection.
    const FIXED_STEPS: usize = 4;
    let missing = Value::empty(write.value_type());
    let visited = view.value(key).unwrap_or(&missing).visited(write.properties().extent);
    match write {
        ValueWrite::String(StringWrite::BitFields(fields)) => fields.len() as u64 + steps_of_bytes(visited),
        ValueWrite::String(StringWrite::AddDistinct(elements)) => elements.len() as u64 + hyperloglog::STEPS,
        ValueWrite::String(_) => 1 + steps_of_bytes(visited),
        _ => (FIXED_STEPS + visited) as u64,
    }
}
