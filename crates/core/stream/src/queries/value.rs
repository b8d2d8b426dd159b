//! The queries that read values. Each type of collection has its own in `value/`.

use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{HashRead, SetRead, ValueQuery, ValueRead};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::StreamKey;

use super::View;
use crate::commands::integer;
use crate::sizes;
use crate::value::Value;
use crate::value::member::Text;
use crate::value::reply::{array, bulk_or_nil};

/// Matching a member against so many bytes of a pattern costs about as much as returning it.
const PATTERN_BYTES_PER_COPY: usize = 64;

pub(super) fn answer(view: &View<'_>, ValueQuery { key, read }: &ValueQuery) -> Result<Outcome, Rejection> {
    let (object, missing) = (view.object(key), Value::empty(read.value_type()));
    if object.is_some_and(|object| object.key_type() != KeyType::Value(read.value_type())) {
        return Err(Rejection::WrongType(key.detached()));
    }
    let value = object.and_then(|object| object.value()).unwrap_or(&missing);
    match read {
        ValueRead::String => Ok(bulk_or_nil(value.as_string())),
        ValueRead::Length(_) => Ok(integer(value.length() as u64)),
        _ => value.collection().and_then(|it| it.read(read)).expect("the type was checked"),
    }
}

/// MGET, to which keys of other types are missing.
pub(super) fn strings(view: &View<'_>, keys: &[StreamKey]) -> Outcome {
    array(keys.iter().map(|key| string(view, key))).unwrap_or_else(Outcome::Rejected)
}

pub(super) fn estimate(view: &View<'_>, ValueQuery { key, read }: &ValueQuery) -> usize {
    let Some(value) = view.value(key) else { return 0 };
    let of_large =
        value.as_large().map(|it| it.returned_by(read) * (sizes::MEMBER + it.text_bytes() / it.length()));
    let pattern = match read {
        ValueRead::Hash(HashRead::Scan { scan, .. }) | ValueRead::Set(SetRead::Scan(scan)) => {
            scan.pattern.as_deref()
        }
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
