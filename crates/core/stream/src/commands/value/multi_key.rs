//! The commands that concern the values of several keys. Each checks all its keys before it changes any.

use bytes::Bytes;
use rivermark_commands::command::{
    Existing, ListWrite, MultiKeyWrite, Pop, SetWrite, SortedSetWrite, ValueWrite,
};
use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{ListRead, SetRead, ValueQuery, ValueRead};
use rivermark_commands::value::{End, ValueOutcome, ValueType};
use rivermark_commands::{BlobResult, Outcome, Rejection};
use rivermark_types::StreamKey;
use rivermark_types::limits::STRING_BYTES_MAX;

use super::{change_collection, has_dead_letters, string};
use crate::commands::{Change, keys, rename};
use crate::keyspace::flows::LengthChange;
use crate::needs::access::Accesses;
use crate::queries;
use crate::queries::integer;
use crate::sizes::steps_of_bytes;
use crate::stream::entries::Span;
use crate::value::collection::Collection;
use crate::value::{Value, hyperloglog, substring};
use crate::view::View;

pub(in crate::commands) fn apply(change: &mut Change<'_>, write: &MultiKeyWrite) -> BlobResult<Outcome> {
    for key in replaced_keys(write) {
        if has_dead_letters(change, key)? {
            return Ok(Outcome::Rejected(Rejection::HoldsDeadLetters));
        }
    }
    Ok(execute(change, write).unwrap_or_else(Outcome::Rejected))
}

pub(in crate::commands) fn steps(view: &View<'_>, write: &MultiKeyWrite) -> u64 {
    let visited_max = match write {
        MultiKeyWrite::MergeDistinct { from, .. } => return (from.len() as u64 + 2) * hyperloglog::STEPS,
        MultiKeyWrite::StoreBits { from, .. } => {
            let longest = from.iter().filter_map(|key| view.value(key)?.as_string()).map(<[u8]>::len).max();
            return from.len() as u64 * (1 + steps_of_bytes(longest.unwrap_or(0)));
        }
        MultiKeyWrite::StoreCombination { .. } | MultiKeyWrite::StoreRange { .. } => u64::MAX,
        MultiKeyWrite::Pop(pop) => pop.count.unwrap_or(1),
        _ => 1,
    };
    write
        .keys()
        .map(|key| 1 + view.value(key).map_or(0, |value| visited_max.min(value.length() as u64)))
        .sum()
}

pub(in crate::commands) fn access<'a>(accesses: &mut Accesses<'a>, write: &'a MultiKeyWrite) {
    for key in replaced_keys(write) {
        accesses.on(key).spans.push(Span::LAST);
    }
}

/// The keys that it overwrites whatever they hold.
fn replaced_keys(write: &MultiKeyWrite) -> Vec<&StreamKey> {
    match write {
        MultiKeyWrite::SetStrings(_) => write.keys().collect(),
        MultiKeyWrite::SetExpiringStrings { condition, .. } if *condition != Existing::None => {
            write.keys().collect()
        }
        MultiKeyWrite::StoreCombination { to, .. }
        | MultiKeyWrite::StoreRange { to, .. }
        | MultiKeyWrite::StoreBits { to, .. } => vec![to],
        _ => Vec::new(),
    }
}

fn execute(change: &mut Change<'_>, write: &MultiKeyWrite) -> Result<Outcome, Rejection> {
    match write {
        MultiKeyWrite::SetNewStrings(_) if write.keys().any(|key| change.keyspace.contains(key)) => {
            Ok(integer(0))
        }
        MultiKeyWrite::SetStrings(pairs) | MultiKeyWrite::SetNewStrings(pairs) => {
            for (key, text) in pairs {
                string::store(change, key, text, None);
            }
            Ok(if matches!(write, MultiKeyWrite::SetStrings(_)) { Outcome::Done } else { integer(1) })
        }
        MultiKeyWrite::SetExpiringStrings { pairs, condition, expiry } => {
            let is_set = condition.holds(write.keys().map(|key| change.keyspace.contains(key)));
            for (key, text) in pairs.iter().filter(|_| is_set) {
                string::store(change, key, text, string::new_deadline(change, key, *expiry));
            }
            Ok(integer(is_set.into()))
        }
        MultiKeyWrite::MergeDistinct { to, from } => {
            let sources: Vec<_> = strings(change, from)?.into_iter().flatten().collect();
            let merged = hyperloglog::merge(string::get(change, to)?, &sources)?;
            string::store(change, to, &merged, string::deadline(change, to));
            Ok(Outcome::Done)
        }
        MultiKeyWrite::StoreBits { operator, to, from } => {
            let sources: Vec<_> = strings(change, from)?.into_iter().map(Option::unwrap_or_default).collect();
            let text = substring::combine_bits(*operator, &sources);
            if text.is_empty() {
                keys::remove(change, to);
            } else if text.len() > STRING_BYTES_MAX.saturating_sub(to.name().len()) {
                return Err(Rejection::StringTooLong);
            } else {
                string::store(change, to, &text, None);
            }
            Ok(integer(text.len() as u64))
        }
        MultiKeyWrite::Pop(arguments) => pop(change, arguments),
        MultiKeyWrite::MoveItem { from, to, from_end, to_end } => {
            move_item(change, (from, *from_end), (to, *to_end))
        }
        MultiKeyWrite::MoveMember { from, to, member } => move_member(change, from, to, member),
        MultiKeyWrite::StoreCombination { to, combination } => {
            let combined = queries::value::combined(&change.view(), combination, usize::MAX)?;
            Ok(store(change, to, Value::of(combined)))
        }
        MultiKeyWrite::StoreRange { to, from, selection, direction } => {
            check_type(change, from, ValueType::SortedSet)?;
            let subset = match change.keyspace.value(from).and_then(Value::collection).as_deref() {
                Some(Collection::SortedSet(set)) => {
                    Value::of(Collection::SortedSet(set.subset(selection, *direction)))
                }
                _ => Value::empty(ValueType::SortedSet),
            };
            Ok(store(change, to, subset))
        }
    }
}

fn pop(change: &mut Change<'_>, Pop { keys, kind, end, count }: &Pop) -> Result<Outcome, Rejection> {
    let Some(key) = keys.iter().find(|key| change.keyspace.contains(key)) else {
        for key in keys {
            note_empty_pop(change, key, *kind, *end);
        }
        return Ok(Outcome::NilArray);
    };
    let write = match (kind, end) {
        (ValueType::SortedSet, End::Front) => ValueWrite::SortedSet(SortedSetWrite::PopMin(*count)),
        (ValueType::SortedSet, End::Back) => ValueWrite::SortedSet(SortedSetWrite::PopMax(*count)),
        _ => ValueWrite::List(ListWrite::Pop(*end, *count)),
    };
    let mut reply = vec![ValueOutcome::Text(Bytes::copy_from_slice(key.name()))];
    match change_collection(change, key, &write)? {
        Outcome::Bytes(item) => reply.push(ValueOutcome::Text(item)),
        Outcome::Value(ValueOutcome::Popped(Some((name, score)))) => {
            reply.extend([ValueOutcome::Text(name), ValueOutcome::Score(score)])
        }
        Outcome::Value(ValueOutcome::Scored(members)) => {
            reply
                .push(ValueOutcome::Mixed(members.into_iter().map(Some).map(ValueOutcome::Popped).collect()));
        }
        Outcome::Value(items) => reply.push(items),
        _ => unreachable!("a collection in the keyspace is not empty"),
    }
    Ok(ValueOutcome::Mixed(reply).into())
}

fn note_empty_pop(change: &mut Change<'_>, key: &StreamKey, kind: ValueType, end: End) {
    if change.keyspace.is_scratch {
        return;
    }
    if kind == ValueType::List {
        change.keyspace.list_ends.record_pop(key, end);
    }
    let empty_pop = LengthChange { kind, before: 0, after: 0, popped_end: Some(end) };
    change.keyspace.flows.record(key, empty_pop, change.stamp);
}

/// The push comes first: it may be rejected, and a list that is rotated must not lose its deadline by being empty.
fn move_item(
    change: &mut Change<'_>,
    (from, from_end): (&StreamKey, End),
    (to, to_end): (&StreamKey, End),
) -> Result<Outcome, Rejection> {
    let index = if from_end == End::Front { 0 } else { -1 };
    let Outcome::Bytes(item) = read(change, from, ValueRead::List(ListRead::Index(index)))? else {
        note_empty_pop(change, from, ValueType::List, from_end);
        return Ok(Outcome::Nil);
    };
    let push = if to_end == End::Front { ListWrite::PushFront } else { ListWrite::PushBack };
    change_collection(change, to, &ValueWrite::List(push(vec![item])))?;
    change_collection(change, from, &ValueWrite::List(ListWrite::Pop(from_end, None)))
}

fn move_member(
    change: &mut Change<'_>,
    from: &StreamKey,
    to: &StreamKey,
    member: &Bytes,
) -> Result<Outcome, Rejection> {
    if change.keyspace.contains(from) {
        check_type(change, to, ValueType::Set)?;
    }
    let found = read(change, from, ValueRead::Set(SetRead::IsMember(member.clone())))?;
    if found == integer(1) && from != to {
        change_collection(change, from, &ValueWrite::Set(SetWrite::Remove(vec![member.clone()])))?;
        change_collection(change, to, &ValueWrite::Set(SetWrite::Add(vec![member.clone()])))?;
    }
    Ok(found)
}

fn strings<'a>(change: &'a Change<'_>, keys: &[StreamKey]) -> Result<Vec<Option<&'a [u8]>>, Rejection> {
    keys.iter().map(|key| string::get(change, key)).collect()
}

fn store(change: &mut Change<'_>, key: &StreamKey, value: Value) -> Outcome {
    let length = value.length();
    if length == 0 {
        keys::remove(change, key);
    } else {
        rename::put(change, key, value);
    }
    integer(length as u64)
}

fn read(change: &Change<'_>, key: &StreamKey, read: ValueRead) -> Result<Outcome, Rejection> {
    queries::value::answer(&change.view(), &ValueQuery { key: key.clone(), read })
}

fn check_type(change: &Change<'_>, key: &StreamKey, kind: ValueType) -> Result<(), Rejection> {
    let fits = change.keyspace.object(key).is_none_or(|object| object.key_type() == KeyType::Value(kind));
    if fits { Ok(()) } else { Err(Rejection::WrongType(key.detached())) }
}
