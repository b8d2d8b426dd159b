//! The queries that read values. Each type of collection has its own in `value/`.

use std::borrow::Cow;

use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{
    CombinationReply, Direction, HashRead, RandomMembers, SetRead, SortedSetRead, ValueQuery, ValueRead,
};
use rivermark_commands::value::{Combination, IndexRange, Selection, ValueType};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::StreamKey;

use super::View;
use crate::commands::integer;
use crate::sizes;
use crate::value::collection::Collection;
use crate::value::combination::combine;
use crate::value::member::Text;
use crate::value::reply::{array, bulk_or_nil};
use crate::value::{Value, substring};

/// Matching a member against so many bytes of a pattern costs about as much as returning it.
const PATTERN_BYTES_PER_COPY: usize = 64;

pub(crate) fn answer(view: &View<'_>, ValueQuery { key, read }: &ValueQuery) -> Result<Outcome, Rejection> {
    let object = view.object(key);
    let missing = Value::empty(read.value_type());
    if object.is_some_and(|object| object.key_type() != KeyType::Value(read.value_type())) {
        return Err(Rejection::WrongType(key.detached()));
    }
    let value = object.and_then(|object| object.value()).unwrap_or(&missing);
    match read {
        ValueRead::String => Ok(bulk_or_nil(value.as_string())),
        ValueRead::Substring(read) => Ok(substring::read(value.as_string(), read)),
        ValueRead::Length(_) => Ok(integer(value.length() as u64)),
        _ => value.collection().and_then(|it| it.read(read)).expect("the type was checked"),
    }
}

/// MGET, to which keys of other types are missing.
pub(super) fn strings(view: &View<'_>, keys: &[StreamKey]) -> Outcome {
    array(keys.iter().map(|key| string(view, key))).unwrap_or_else(Outcome::Rejected)
}

pub(crate) fn combined(
    view: &View<'_>,
    combination: &Combination,
    limit: usize,
) -> Result<Collection, Rejection> {
    combine(combination, limit, |key| match view.object(key) {
        Some(object) => object.value()?.collection(),
        None => Collection::new(ValueType::Set).map(Cow::Owned),
    })
}

pub(super) fn answer_combination(
    view: &View<'_>,
    combination: &Combination,
    reply: CombinationReply,
) -> Result<Outcome, Rejection> {
    let read = match reply {
        CombinationReply::Count { limit } => {
            return Ok(integer(combined(view, combination, limit as usize)?.length() as u64));
        }
        _ if combination.kind == ValueType::Set => ValueRead::Set(SetRead::Members),
        _ => ValueRead::SortedSet(SortedSetRead::Range {
            selection: Selection::ByRank(IndexRange::ALL),
            direction: Direction::Forward,
            with_scores: reply == CombinationReply::WithScores,
        }),
    };
    combined(view, combination, usize::MAX)?.read(&read).expect("the read is for this type")
}

pub(super) fn estimate_combination(view: &View<'_>, combination: &Combination) -> usize {
    combination.keys.iter().filter_map(|key| view.value(key)).map(Value::memory_bytes).sum()
}

pub(super) fn estimate(view: &View<'_>, ValueQuery { key, read }: &ValueQuery) -> usize {
    let Some(value) = view.value(key) else { return 0 };
    match read {
        ValueRead::Substring(read) => {
            return substring::visited_by(value.as_string().map_or(0, |text| text.len()), read);
        }
        // With repeats, even a small value gives a large reply.
        ValueRead::Random(RandomMembers { count: Some(count @ ..0), .. }) => {
            return (count.unsigned_abs() as usize)
                .saturating_mul(sizes::MEMBER + value.memory_bytes() / value.length());
        }
        _ => {}
    }
    let of_large =
        value.as_large().map(|it| it.returned_by(read) * (sizes::MEMBER + it.text_bytes() / it.length()));
    let pattern = match read {
        ValueRead::Hash(HashRead::Scan { scan, .. })
        | ValueRead::Set(SetRead::Scan(scan))
        | ValueRead::SortedSet(SortedSetRead::Scan(scan)) => scan.pattern.as_deref(),
        _ => None,
    };
    let copies = 1 + pattern.map_or(0, <[u8]>::len) / PATTERN_BYTES_PER_COPY;
    of_large.unwrap_or_else(|| value.memory_bytes()) * copies
}

pub(super) fn estimate_strings(view: &View<'_>, keys: &[StreamKey]) -> usize {
    keys.iter().map(|key| sizes::MEMBER + string(view, key).map_or(0, |text| text.len())).sum()
}

fn string<'a>(view: &View<'a>, key: &StreamKey) -> Option<&'a Text> {
    view.value(key)?.as_string()
}
