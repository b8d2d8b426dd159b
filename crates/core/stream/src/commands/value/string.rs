//! The commands that change a string.

use bytes::Bytes;
use rivermark_commands::command::{Comparison, SetCondition, SetExpiry, SetReply, SetString, StringWrite};
use rivermark_commands::value::{BitField, ValueOutcome};
use rivermark_commands::{Outcome, Rejection, dispatch, operations};
use rivermark_types::limits::STRING_BYTES_MAX;
use rivermark_types::{StreamKey, UnixMillis};

use super::bounded_increment;
use crate::commands::Change;
use crate::commands::keys::remove;
use crate::keyspace::object::ObjectRef;
use crate::value::member::{Item, incremented};
use crate::value::reply::{Answer, bulk_or_nil};
use crate::value::{Value, float, hyperloglog, substring};

/// The key that a write concerns, within the change that applies the write.
pub(super) type Target<'a, 'b> = (&'a mut Change<'b>, &'a StreamKey);

pub(super) fn apply(change: &mut Change<'_>, key: &StreamKey, write: &StringWrite) -> Answer {
    operations!(StringWrite => dispatch!(write, (change, key)))
}

/// The string under a key, or `None` if the key is missing.
pub(super) fn get<'a>(change: &'a Change<'_>, key: &StreamKey) -> Result<Option<&'a [u8]>, Rejection> {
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

pub(super) fn new_deadline(change: &Change<'_>, key: &StreamKey, expiry: SetExpiry) -> Option<UnixMillis> {
    match expiry {
        SetExpiry::Never => None,
        SetExpiry::Keep => deadline(change, key),
        SetExpiry::At(deadline) => Some(deadline.time(change.stamp)),
    }
}

fn set((change, key): Target<'_, '_>, arguments: &SetString) -> Answer {
    let SetString { text, condition, expiry, reply } = arguments;
    let is_set = match condition {
        SetCondition::Always => true,
        SetCondition::IfMissing => !change.keyspace.contains(key),
        SetCondition::IfExists => change.keyspace.contains(key),
        SetCondition::If(comparison) => holds(comparison, get(change, key)?)?,
    };
    let outcome = match reply {
        SetReply::Previous => current(change, key)?,
        SetReply::Count => Outcome::Integer(is_set.into()),
        SetReply::Status if is_set => Outcome::Done,
        SetReply::Status => Outcome::Nil,
    };
    if is_set {
        store(change, key, text, new_deadline(change, key, *expiry));
    }
    Ok(outcome)
}

fn get_and_expire((change, key): Target<'_, '_>, expiry: &SetExpiry) -> Answer {
    let outcome = current(change, key)?;
    change.tally.count_lookup(outcome != Outcome::Nil);
    match expiry {
        SetExpiry::At(at) if at.time(change.stamp) <= change.stamp => _ = remove(change, key),
        SetExpiry::At(at) => change.keyspace.set_deadline(key, Some(at.time(change.stamp))),
        SetExpiry::Never if deadline(change, key).is_some() => change.keyspace.set_deadline(key, None),
        SetExpiry::Never | SetExpiry::Keep => {}
    }
    Ok(outcome)
}

fn take((change, key): Target<'_, '_>) -> Answer {
    let outcome = current(change, key)?;
    change.tally.count_lookup(outcome != Outcome::Nil);
    remove(change, key);
    Ok(outcome)
}

fn delete_if((change, key): Target<'_, '_>, comparison: &Comparison) -> Answer {
    let current = get(change, key).map_err(|_| Rejection::ComparedNoString)?;
    Ok(Outcome::Integer((holds(comparison, current)? && remove(change, key)).into()))
}

fn increment((change, key): Target<'_, '_>, &by: &i64) -> Answer {
    let sum = incremented(get(change, key)?, by, Rejection::NotAnInteger)?;
    store(change, key, sum.to_string().as_bytes(), deadline(change, key));
    Ok(Outcome::Integer(sum))
}

fn increment_float((change, key): Target<'_, '_>, by: &[u8]) -> Answer {
    let sum = float::sum(get(change, key)?, by, Rejection::NotAFloat)?;
    store(change, key, &sum, deadline(change, key));
    Ok(bulk_or_nil(Some(Item::Shared(&sum))))
}

fn append((change, key): Target<'_, '_>, text: &[u8]) -> Answer {
    let offset = get(change, key)?.map_or(0, <[u8]>::len);
    overwrite(change, key, offset as u64, text)
}

fn set_range((change, key): Target<'_, '_>, &offset: &u64, text: &[u8]) -> Answer {
    if text.is_empty() {
        return Ok(Outcome::Integer(get(change, key)?.map_or(0, |old| old.len() as i64)));
    }
    overwrite(change, key, offset, text)
}

fn set_bit((change, key): Target<'_, '_>, &offset: &u32, &bit: &bool) -> Answer {
    edit(change, key, u64::from(offset / 8 + 1), |text| {
        Outcome::Integer(substring::set_bit(text, offset as usize, bit).into())
    })
}

fn set_bit_fields((change, key): Target<'_, '_>, fields: &[BitField]) -> Answer {
    edit(change, key, BitField::length_for(fields), |text| {
        let mut results = Vec::new();
        for field in fields {
            results.push(substring::apply_field(text, field));
        }
        ValueOutcome::Mixed(results).into()
    })
}

fn add_distinct((change, key): Target<'_, '_>, elements: &[Bytes]) -> Answer {
    let Some(addition) = hyperloglog::add(get(change, key)?, elements)? else {
        return Ok(Outcome::Integer(0));
    };
    match addition {
        hyperloglog::Addition::Replace(text) => store(change, key, &text, deadline(change, key)),
        hyperloglog::Addition::InPlace(raised) => {
            change
                .keyspace
                .change_value(key, |value| (value.edit_string(0, |text| raised.apply(text)), true));
        }
    }
    Ok(Outcome::Integer(1))
}

/// What GET would reply.
fn current(change: &Change<'_>, key: &StreamKey) -> Answer {
    let Some(object) = change.keyspace.object(key) else { return Ok(Outcome::Nil) };
    object
        .value()
        .and_then(Value::shared_string)
        .map(Outcome::Bytes)
        .ok_or_else(|| Rejection::WrongType(key.detached()))
}

fn overwrite(change: &mut Change<'_>, key: &StreamKey, offset: u64, new: &[u8]) -> Answer {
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
) -> Answer {
    let is_missing = get(change, key)?.is_none();
    if length > STRING_BYTES_MAX.saturating_sub(key.name().len()) as u64 {
        return Err(Rejection::StringTooLong);
    }
    if is_missing {
        store(change, key, b"", None);
    }
    let outcome = change.keyspace.change_value(key, |value| (value.edit_string(length as usize, act), true));
    Ok(outcome.expect("the string exists"))
}

fn holds(comparison: &Comparison, current: Option<&[u8]>) -> Result<bool, Rejection> {
    let equals = |text: &[u8]| current.is_some_and(|current| current[..] == *text);
    let has_digest = |digest: &[u8]| match current.map(substring::digest) {
        Some(own) if own.len() != digest.len() => Err(Rejection::InvalidDigest),
        own => Ok(own.is_some_and(|own| own.as_bytes().eq_ignore_ascii_case(digest))),
    };
    Ok(match comparison {
        Comparison::Equal(text) => equals(text),
        Comparison::NotEqual(text) => !equals(text),
        Comparison::DigestEqual(digest) => has_digest(digest)?,
        Comparison::DigestNotEqual(digest) => !has_digest(digest)?,
    })
}
