//! The queries that read values. Each type of collection has its own in `value/`.

use std::borrow::Cow;

use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{
    CombinationReply, Direction, RandomMembers, SetRead, SortedSetRead, ValueQuery, ValueRead,
};
use rivermark_commands::value::{Combination, Extent, IndexRange, Selection, ValueOutcome, ValueType};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::StreamKey;
use rivermark_types::limits::RANDOM_MEMBERS_MAX;

use crate::queries::integer;
use crate::sizes;
use crate::value::collection::Collection;
use crate::value::combination::combine;
use crate::value::reply::ReplyBudget;
use crate::value::{Value, hyperloglog, substring};
use crate::view::View;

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
        ValueRead::String => Ok(value.shared_string().map_or(Outcome::Nil, Outcome::Bytes)),
        ValueRead::Substring(read) => Ok(substring::read(value.shared_string(), read)),
        ValueRead::Length(_) => Ok(integer((value.length() - value.count_expired_fields(view.now)) as u64)),
        _ => value.collection().and_then(|it| it.read(read, view.now)).expect("the type was checked"),
    }
}

/// MGET, to which keys of other types are missing.
pub(super) fn strings(view: &View<'_>, keys: &[StreamKey]) -> Outcome {
    let mut budget = ReplyBudget::default();
    let texts = keys.iter().map(|key| view.value(key)?.shared_string());
    let items: Result<_, _> =
        texts.map(|text| text.map(|text| budget.take_bytes(text)).transpose()).collect();
    items.map_or_else(Outcome::Rejected, |items| ValueOutcome::Array(items).into())
}

/// PFCOUNT. Unlike in Redis, it stores no count, so it is a read.
pub(super) fn count_distinct(view: &View<'_>, keys: &[StreamKey]) -> Result<Outcome, Rejection> {
    let mut texts = Vec::new();
    for (key, object) in keys.iter().filter_map(|key| Some((key, view.object(key)?))) {
        texts.push(
            object.value().and_then(Value::as_string).ok_or_else(|| Rejection::WrongType(key.detached()))?,
        );
    }
    hyperloglog::count(&texts).map(integer)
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
            return Ok(integer(limit.min(combined(view, combination, limit as usize)?.length() as u64)));
        }
        _ if combination.kind == ValueType::Set => ValueRead::Set(SetRead::Members),
        _ => ValueRead::SortedSet(SortedSetRead::Range(
            Selection::ByRank(IndexRange::ALL),
            Direction::Forward,
            reply == CombinationReply::WithScores,
        )),
    };
    combined(view, combination, usize::MAX)?.read(&read, view.now).expect("the read is for this type")
}

pub(super) fn estimate_combination(view: &View<'_>, combination: &Combination) -> usize {
    combination.keys.iter().filter_map(|key| view.value(key)).map(Value::memory_bytes).sum()
}

pub(super) fn estimate(view: &View<'_>, ValueQuery { key, read }: &ValueQuery) -> usize {
    let Some(value) = view.value(key) else { return 0 };
    let extent = read.properties().extent;
    let expired = value.count_expired_fields(view.now);
    match read {
        // It begins with a copy that lacks those fields.
        ValueRead::Random(RandomMembers { count, .. }) if expired > 0 => {
            let visited =
                expired.saturating_add(count.map_or(1, i64::unsigned_abs).min(RANDOM_MEMBERS_MAX) as usize);
            return visited.saturating_mul(sizes::MEMBER + value.memory_bytes() / value.length());
        }
        ValueRead::Substring(_) => return value.visited(extent),
        // With repeats, even a small value gives a large reply.
        ValueRead::Random(RandomMembers { count: Some(count @ ..0), .. }) => {
            return (count.unsigned_abs() as usize)
                .saturating_mul(sizes::MEMBER + value.memory_bytes() / value.length());
        }
        _ => {}
    }
    let bytes = if value.is_tiny() {
        value.memory_bytes()
    } else {
        value.visited(extent) * (sizes::MEMBER + value.text_bytes() / value.length())
    };
    let pattern = if let Extent::Page(page) = extent { page.pattern.as_deref() } else { None };
    let copies = 1 + pattern.map_or(0, <[u8]>::len) / PATTERN_BYTES_PER_COPY;
    bytes * copies
}

pub(super) fn estimate_strings(view: &View<'_>, keys: &[StreamKey]) -> usize {
    keys.iter()
        .map(|key| sizes::MEMBER + view.value(key).and_then(Value::as_string).map_or(0, <[u8]>::len))
        .sum()
}
