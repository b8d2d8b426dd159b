//! The commands on a hash.

pub(super) mod reads;

use bytes::Bytes;
use rivermark_commands::command::{Deadline, Existing, ExpireCondition, HashWrite, SetExpiry};
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection, dispatch, operations};
use rivermark_types::UnixMillis;
use rivermark_types::limits::FIELD_DEADLINE_MS_MAX;

use super::float;
use super::member::{Item, incremented};
use super::reply::{ReplyBudget, Written, bulk_or_nil, counted};
use super::table::Table;

/// The replies for one field, as in Redis.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;
const NOT_SET: i64 = 0;
const SET: i64 = 1;
const DELETED: i64 = 2;

/// A hash, and the shard's time. None of the fields that the write names has expired.
type Target<'a> = (&'a mut Table, UnixMillis);

pub(super) fn write(table: &mut Table, write: &HashWrite, now: UnixMillis) -> Written {
    operations!(HashWrite => dispatch!(write, (table, now)))
}

/// HMSET replies `+OK` instead of the number of new fields.
fn set((table, now): Target<'_>, pairs: &[(Bytes, Bytes)], &replies_ok: &bool) -> Written {
    let mut added = 0;
    for (field, value) in pairs {
        if table.insert(field, value) {
            added += 1;
        } else if table.deadlines().is_some() {
            change_deadline(table, field, SetExpiry::Never, now);
        }
    }
    Ok((if replies_ok { Outcome::Done } else { Outcome::Integer(added) }, true))
}

fn set_if_missing((table, _): Target<'_>, field: &Bytes, value: &Bytes) -> Written {
    if table.get(field).is_some() {
        return counted(0);
    }
    table.insert(field, value);
    counted(1)
}

fn delete((table, _): Target<'_>, fields: &[Bytes]) -> Written {
    counted(table.remove_all(fields))
}

fn increment((table, _): Target<'_>, field: &Bytes, &by: &i64) -> Written {
    let sum = incremented(table.get(field).as_deref(), by, Rejection::FieldNotAnInteger)?;
    table.insert(field, sum.to_string().as_bytes());
    Ok((Outcome::Integer(sum), true))
}

fn increment_float((table, _): Target<'_>, field: &Bytes, by: &[u8]) -> Written {
    let sum = float::sum(table.get(field).as_deref(), by, Rejection::FieldNotAFloat)?;
    table.insert(field, &sum);
    Ok((bulk_or_nil(Some(Item::Shared(&sum))), true))
}

fn expire(
    (table, now): Target<'_>,
    &deadline: &Deadline,
    condition: &ExpireCondition,
    fields: &[Bytes],
) -> Written {
    let expiry = checked(SetExpiry::At(deadline), now)?;
    let at = deadline.resolve(now);
    Ok(for_each(fields, |field| match table.member(field) {
        None => NO_FIELD,
        Some(member) if !condition.holds(member.deadline.get(), at) => NOT_SET,
        Some(_) => change_deadline(table, field, expiry, now),
    }))
}

fn persist((table, now): Target<'_>, fields: &[Bytes]) -> Written {
    Ok(for_each(fields, |field| change_deadline(table, field, SetExpiry::Never, now)))
}

fn take(target: Target<'_>, fields: &[Bytes]) -> Written {
    get_and_expire(target, &SetExpiry::At(Deadline::AtUnixMs(0)), fields)
}

fn get_and_expire((table, now): Target<'_>, &expiry: &SetExpiry, fields: &[Bytes]) -> Written {
    let expiry = checked(expiry, now)?;
    let mut budget = ReplyBudget::default();
    let values = fields.iter().map(|field| table.get(field).map(|value| budget.take(value)).transpose());
    let mut values: Vec<Option<Bytes>> = values.collect::<Result<_, _>>()?;
    let mut is_changed = false;
    for (field, value) in fields.iter().zip(&mut values) {
        let code = change_deadline(table, field, expiry, now);
        is_changed |= code >= SET;
        // A field that is named twice is gone the second time.
        value.take_if(|_| code == NO_FIELD);
    }
    Ok((ValueOutcome::Array(values).into(), is_changed))
}

fn set_and_expire(
    (table, now): Target<'_>,
    condition: &Existing,
    &expiry: &SetExpiry,
    pairs: &[(Bytes, Bytes)],
) -> Written {
    let expiry = checked(expiry, now)?;
    if !condition.holds(pairs.iter().map(|(field, _)| table.get(field).is_some())) {
        return counted(0);
    }
    for (field, value) in pairs {
        table.insert(field, value);
        change_deadline(table, field, expiry, now);
    }
    counted(1)
}

fn checked(expiry: SetExpiry, now: UnixMillis) -> Result<SetExpiry, Rejection> {
    match expiry {
        SetExpiry::At(deadline) if deadline.resolve(now) > FIELD_DEADLINE_MS_MAX => {
            Err(Rejection::FieldDeadlineTooLate)
        }
        _ => Ok(expiry),
    }
}

/// Returns the reply for the field. A deadline that has passed deletes it.
fn change_deadline(table: &mut Table, field: &Bytes, expiry: SetExpiry, now: UnixMillis) -> i64 {
    let Some((number, current)) = table.member(field).map(|it| (it.number, it.deadline.get())) else {
        return NO_FIELD;
    };
    match expiry {
        SetExpiry::Keep => NOT_SET,
        SetExpiry::Never if current.is_none() => NO_DEADLINE,
        SetExpiry::Never => {
            table.set_deadline(number, None);
            SET
        }
        SetExpiry::At(deadline) if deadline.time(now) <= now => {
            table.remove_all(std::slice::from_ref(field));
            DELETED
        }
        SetExpiry::At(deadline) => {
            table.set_deadline(number, Some(deadline.time(now)));
            // The client relies on it, even if a restore of the hash was abandoned.
            table.deadlines_mut().expect("one was just set").is_suspended = false;
            SET
        }
    }
}

fn for_each(fields: &[Bytes], act: impl FnMut(&Bytes) -> i64) -> (Outcome, bool) {
    let codes: Vec<i64> = fields.iter().map(act).collect();
    let is_changed = codes.iter().any(|code| *code >= SET);
    (ValueOutcome::Mixed(codes.into_iter().map(ValueOutcome::Integer).collect()).into(), is_changed)
}
