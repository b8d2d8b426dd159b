//! The commands that change a string.

use rivermark_commands::command::{Comparison, SetCondition, SetExpiry, SetReply, SetString, StringWrite};
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::limits::STRING_BYTES_MAX;
use rivermark_types::{StreamKey, UnixMillis};

use crate::commands::Change;
use crate::commands::keys::remove;
use crate::keyspace::object::ObjectRef;
use crate::value::member::{Text, incremented};
use crate::value::reply::bulk_or_nil;
use crate::value::{Value, float, substring};

pub(super) fn apply(
    change: &mut Change<'_>,
    key: &StreamKey,
    write: &StringWrite,
) -> Result<Outcome, Rejection> {
    match write {
        StringWrite::Set(arguments) => set(change, key, arguments),
        StringWrite::Take => {
            let outcome = bulk_or_nil(get(change, key)?);
            change.tally.count_lookup(outcome != Outcome::Nil);
            remove(change, key);
            Ok(outcome)
        }
        StringWrite::DeleteIf(comparison) => {
            let current = get(change, key).map_err(|_| Rejection::ComparedNoString)?;
            Ok(Outcome::Integer((holds(comparison, current) && remove(change, key)).into()))
        }
        StringWrite::GetAndExpire(expiry) => get_and_expire(change, key, *expiry),
        StringWrite::Append(text) => {
            let offset = get(change, key)?.map_or(0, |old| old.len());
            overwrite(change, key, offset as u64, text)
        }
        StringWrite::SetRange(_, text) if text.is_empty() => {
            Ok(Outcome::Integer(get(change, key)?.map_or(0, |old| old.len() as i64)))
        }
        StringWrite::SetRange(offset, text) => overwrite(change, key, *offset, text),
        StringWrite::SetBit(offset, bit) => edit(change, key, u64::from(offset / 8 + 1), |text| {
            Outcome::Integer(substring::set_bit(text, *offset as usize, *bit).into())
        }),
        StringWrite::BitFields(fields) => edit(change, key, substring::length_for(fields), |text| {
            let mut results = Vec::new();
            for field in fields {
                results.push(substring::apply_field(text, field));
            }
            ValueOutcome::Mixed(results).into()
        }),
        StringWrite::IncrementFloat(by) => {
            let sum = float::sum(get(change, key)?, by, Rejection::NotAFloat)?;
            store(change, key, &sum, deadline(change, key));
            Ok(bulk_or_nil(Some(&sum)))
        }
        StringWrite::Increment(by) => {
            let sum = incremented(get(change, key)?, *by, Rejection::NotAnInteger)?;
            store(change, key, sum.to_string().as_bytes(), deadline(change, key));
            Ok(Outcome::Integer(sum))
        }
    }
}

/// The string under a key, or `None` if the key is missing.
pub(super) fn get<'a>(change: &'a Change<'_>, key: &StreamKey) -> Result<Option<&'a Text>, Rejection> {
    let as_string = |object: ObjectRef<'a>| {
        object.value().and_then(Value::as_string).ok_or_else(|| Rejection::WrongType(key.detached()))
    };
    change.keyspace.object(key).map(as_string).transpose()
}

/// Replaces whatever the key holds, even a stream.
pub(super) fn store(change: &mut Change<'_>, key: &StreamKey, text: &[u8], deadline: Option<UnixMillis>) {
    let mut value = Value::string(text);
    value.set_deadline(deadline);
    crate::commands::rename::put(change, key, value);
}

pub(super) fn deadline(change: &Change<'_>, key: &StreamKey) -> Option<UnixMillis> {
    change.keyspace.object(key)?.deadline()
}

fn set(change: &mut Change<'_>, key: &StreamKey, arguments: &SetString) -> Result<Outcome, Rejection> {
    let SetString { text, condition, expiry, reply } = arguments;
    let is_set = match condition {
        SetCondition::Always => true,
        SetCondition::IfMissing => !change.keyspace.contains(key),
        SetCondition::IfExists => change.keyspace.contains(key),
        SetCondition::If(comparison) => holds(comparison, get(change, key)?),
    };
    let outcome = match reply {
        SetReply::Previous => bulk_or_nil(get(change, key)?),
        SetReply::Count => Outcome::Integer(is_set.into()),
        SetReply::Status if is_set => Outcome::Done,
        SetReply::Status => Outcome::Nil,
    };
    if is_set {
        let deadline = match expiry {
            SetExpiry::Never => None,
            SetExpiry::Keep => deadline(change, key),
            SetExpiry::At(deadline) => Some(deadline.time(change.stamp)),
        };
        store(change, key, text, deadline);
    }
    Ok(outcome)
}

fn get_and_expire(change: &mut Change<'_>, key: &StreamKey, expiry: SetExpiry) -> Result<Outcome, Rejection> {
    let outcome = bulk_or_nil(get(change, key)?);
    change.tally.count_lookup(outcome != Outcome::Nil);
    match expiry {
        SetExpiry::At(at) if at.time(change.stamp) <= change.stamp => _ = remove(change, key),
        SetExpiry::At(at) => change.keyspace.set_deadline(key, Some(at.time(change.stamp))),
        SetExpiry::Never if deadline(change, key).is_some() => change.keyspace.set_deadline(key, None),
        SetExpiry::Never | SetExpiry::Keep => {}
    }
    Ok(outcome)
}

fn overwrite(
    change: &mut Change<'_>,
    key: &StreamKey,
    offset: u64,
    new: &[u8],
) -> Result<Outcome, Rejection> {
    edit(change, key, offset.saturating_add(new.len() as u64), |text| {
        text[offset as usize..][..new.len()].copy_from_slice(new);
        Outcome::Integer(text.len() as i64)
    })
}

/// Lets `act` change a string in place, once that exists and has at least this length.
fn edit(
    change: &mut Change<'_>,
    key: &StreamKey,
    length: u64,
    act: impl FnOnce(&mut [u8]) -> Outcome,
) -> Result<Outcome, Rejection> {
    let is_missing = get(change, key)?.is_none();
    if length > STRING_BYTES_MAX.saturating_sub(key.name().len()) as u64 {
        return Err(Rejection::StringTooLong);
    }
    if is_missing {
        store(change, key, b"", None);
    }
    let outcome =
        change.keyspace.change_value(key, |value| (act(value.padded_string(length as usize)), true));
    Ok(outcome.expect("the string exists"))
}

/// About how many bytes a write copies besides those that it brings, if the string has this length.
pub(super) fn copied_by(length: usize, write: &StringWrite) -> usize {
    let needed = match write {
        StringWrite::Append(_) => return length,
        StringWrite::SetRange(offset, text) => offset.saturating_add(text.len() as u64),
        StringWrite::SetBit(offset, _) => u64::from(offset / 8 + 1),
        StringWrite::BitFields(fields) => substring::length_for(fields),
        _ => 0,
    };
    if needed > length as u64 { needed.min(STRING_BYTES_MAX as u64) as usize } else { 0 }
}

fn holds(comparison: &Comparison, current: Option<&Text>) -> bool {
    let equals = |text: &[u8]| current.is_some_and(|current| current[..] == *text);
    match comparison {
        Comparison::Equal(text) => equals(text),
        Comparison::NotEqual(text) => !equals(text),
    }
}
