//! SET, GETDEL, DELEX and INCRBY, with their variants.

use rivermark_commands::command::{Comparison, SetCondition, SetExpiry, SetReply, SetString, StringWrite};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::{StreamKey, UnixMillis};

use crate::commands::Change;
use crate::commands::keys::remove;
use crate::keyspace::object::ObjectRef;
use crate::value::Value;
use crate::value::member::{Text, incremented};
use crate::value::reply::bulk_or_nil;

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

fn holds(comparison: &Comparison, current: Option<&Text>) -> bool {
    let equals = |text: &[u8]| current.is_some_and(|current| current[..] == *text);
    match comparison {
        Comparison::Equal(text) => equals(text),
        Comparison::NotEqual(text) => !equals(text),
    }
}
